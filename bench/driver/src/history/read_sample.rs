//! Finds stale reads across the workers of a client, in a sample of the window's operations.
//!
//! A read is stale if its value had been read before a write of the record was sent, and that write was acknowledged before the
//! read was sent. This holds for any subset of the operations. All workers sample the same records at the same times.

use std::collections::HashMap;
use std::time::Instant;

use batchkv_report::history::value::ValueId;
use batchkv_report::verdict::StaleReads;

use crate::command::config::Config;

/// The operations that a client samples at most.
const SAMPLED_MAX: usize = 1 << 17;
/// Operations are sampled in the first part of each second.
const SAMPLED_MILLIS: u32 = 125;
/// Large batches have few instructions per operation, so one record in up to 2^6 is sampled.
const THINNING_BITS_MAX: u32 = 6;
const UNTHINNED_BATCH_BITS: u32 = 7;

/// A sampled read with its value, or an acknowledged write or delete.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SampledOperation {
    pub(crate) record: u64,
    pub(crate) read: Option<ValueId>,
    pub(crate) sent: Instant,
    pub(crate) answered: Instant,
}

/// One worker's sample.
#[derive(Debug)]
pub(crate) struct ReadSample {
    pub(crate) operations: Vec<SampledOperation>,
    hash_max: u64,
    /// The worker's share of [`SAMPLED_MAX`], which is spread over the window's seconds.
    share: u64,
    secs: u64,
}

impl ReadSample {
    pub(crate) fn new(config: &Config) -> Self {
        let bits = config
            .batch_size
            .ilog2()
            .saturating_sub(UNTHINNED_BATCH_BITS);
        let is_checked = config.verify && config.levels.is_linearizable();
        Self {
            operations: Vec::new(),
            hash_max: u64::MAX
                >> if config.offer.is_some() {
                    0
                } else {
                    bits.min(THINNING_BITS_MAX)
                },
            share: if is_checked {
                (SAMPLED_MAX / config.threads) as u64
            } else {
                0
            },
            secs: config.measured_secs.max(1),
        }
    }

    /// Selects the records that are sampled `now`, if any are.
    pub(crate) fn selection(
        &self,
        now: Instant,
        span: Option<(Instant, Instant)>,
    ) -> Option<impl Fn(u64) -> bool + use<>> {
        let (start, _) = span.filter(|(start, end)| (*start..*end).contains(&now))?;
        let (elapsed, hash_max) = (now - start, self.hash_max);
        let second = elapsed.as_secs() + 1;
        let has_room = (self.operations.len() as u64) < self.share * second / self.secs;
        // Multiplicative hashing, with an offset that selects other records in each second. It begins with record 0.
        let offset = (second - 1).wrapping_mul(0xA076_1D64_78BD_642F);
        let is_selected = move |record: u64| {
            record
                .wrapping_mul(0x9E37_79B9_7F4A_7C15)
                .wrapping_add(offset)
                <= hash_max
        };
        (has_room && elapsed.subsec_millis() < SAMPLED_MILLIS).then_some(is_selected)
    }
}

/// Checks the samples of all workers together.
pub(crate) fn stale_reads(mut operations: Vec<SampledOperation>) -> StaleReads {
    operations.sort_unstable_by_key(|it| (it.record, it.answered));
    let mut found = StaleReads::default();
    for history in operations.chunk_by(|a, b| a.record == b.record) {
        let mut first_read = HashMap::new();
        // For each acknowledgement, the latest sending of any write that was acknowledged by then.
        let mut writes: Vec<(Instant, Instant)> = Vec::new();
        for it in history {
            let Some(value) = it.read else {
                let sent = writes.last().map_or(it.sent, |last| last.1.max(it.sent));
                writes.push((it.answered, sent));
                continue;
            };
            let value_read = *first_read.entry(value.0).or_insert(it.answered);
            let before = writes.partition_point(|(acknowledged, _)| *acknowledged < it.sent);
            let Some(&(_, write_sent)) = writes[..before].last() else {
                continue;
            };
            // Otherwise no sampled value was certainly replaced.
            found.compared += u64::from(history[0].answered < write_sent);
            if value_read < write_sent {
                found.stale += 1;
                found
                    .example
                    .get_or_insert_with(|| format!("record {} returned {value}", it.record));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_read_is_stale_only_after_a_write_that_overlaps_neither_read() {
        let zero = Instant::now();
        let operation = |read: Option<u64>, sent, answered| SampledOperation {
            record: 7,
            read: read.map(ValueId),
            sent: zero + Duration::from_millis(sent),
            answered: zero + Duration::from_millis(answered),
        };
        for (sent, acknowledged, value, expected) in [
            (3, 4, 1, (1, 1)),
            (3, 4, 2, (1, 0)),
            (1, 4, 1, (0, 0)),
            (3, 6, 1, (0, 0)),
        ] {
            let found = stale_reads(vec![
                operation(Some(value), 5, 7),
                operation(None, sent, acknowledged),
                operation(Some(1), 0, 2),
            ]);
            assert_eq!(
                (found.compared, found.stale),
                expected,
                "{sent} {acknowledged} {value}"
            );
        }
    }
}
