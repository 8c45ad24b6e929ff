//! Finds stale reads across the workers of a client, in a sample of the window's operations and in the closing part.
//!
//! A read is stale if its value had been read before a write of the record was sent, and that write was acknowledged before the
//! read was sent. This holds for any subset of the operations. All workers sample the same records at the same times.

use std::collections::HashMap;
use std::time::Instant;

use batchkv_report::history::value::ValueId;
use batchkv_report::history::violation::{ShownOperation, Violation};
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
    /// In the closing part every operation is sampled.
    pub(crate) is_closing: bool,
    /// A record is sampled if its hash is at most this.
    hash_max: u64,
    /// The worker's share of [`SAMPLED_MAX`], which is spread over the window's seconds.
    share: u64,
    secs: u64,
}

impl ReadSample {
    pub(crate) fn new(config: &Config) -> Self {
        let batch_bits = config.batch_size.ilog2();
        let thinning_bits = match config.offer {
            Some(_) => 0,
            None => batch_bits.saturating_sub(UNTHINNED_BATCH_BITS),
        };
        let is_checked = config.verify && config.levels.is_linearizable();
        let sampled_max = if is_checked { SAMPLED_MAX } else { 0 };
        Self {
            operations: Vec::new(),
            is_closing: false,
            hash_max: u64::MAX >> thinning_bits.min(THINNING_BITS_MAX),
            share: (sampled_max / config.threads) as u64,
            secs: config.measured_secs.max(1),
        }
    }

    /// Selects the records that are sampled `now`, if any are. `span` is the window.
    pub(crate) fn selection(
        &self,
        now: Instant,
        span: Option<(Instant, Instant)>,
    ) -> Option<impl Fn(u64) -> bool + use<>> {
        let (second, hash_max) = match self.is_closing {
            true => (0, u64::MAX),
            false => (self.sampled_second(now, span?)?, self.hash_max),
        };
        // Multiplicative hashing, with an offset that selects other records in each second. It begins with record 0.
        let offset = second.wrapping_mul(0xA076_1D64_78BD_642F);
        let hash = |record: u64| record.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        Some(move |record| hash(record).wrapping_add(offset) <= hash_max)
    }

    /// The second of the window, if operations are sampled `now`.
    fn sampled_second(&self, now: Instant, (start, end): (Instant, Instant)) -> Option<u64> {
        let elapsed = now.checked_duration_since(start).filter(|_| now < end)?;
        let second = elapsed.as_secs();
        let is_below_share = (self.operations.len() as u64) < self.share * (second + 1) / self.secs;
        (is_below_share && elapsed.subsec_millis() < SAMPLED_MILLIS).then_some(second)
    }
}

/// The three operations that prove a stale read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StaleRead {
    value: ValueId,
    first_read: SampledOperation,
    write: SampledOperation,
    stale_read: SampledOperation,
}

impl StaleRead {
    fn in_words(&self, key: &str) -> String {
        let value = self.value;
        let instants = [self.write.sent, self.write.answered, self.stale_read.sent];
        let [sent, acknowledged, again] =
            instants.map(|at| 1e3 * (at - self.first_read.answered).as_secs_f64());
        format!(
            "key '{key}': at 0 ms a get had returned {value}; another write was sent at {sent:.3} ms and acknowledged at \
             {acknowledged:.3} ms; a get that was sent at {again:.3} ms still returned {value}"
        )
    }

    /// `nanos` converts an instant to the clock of `window_start`.
    pub(crate) fn violation(
        &self,
        key_of: impl Fn(u64) -> String,
        nanos: impl Fn(Instant) -> u64,
        window_start: u64,
    ) -> Violation {
        let shown = |it: SampledOperation| {
            let operation = match it.read {
                Some(value) => ShownOperation::read(format!("read {value}")),
                None => ShownOperation::write("changed it".to_owned()),
            };
            operation.between(Some(nanos(it.sent)), Some(nanos(it.answered)), window_start)
        };
        let operations = [self.first_read, self.write, self.stale_read].map(shown);
        Violation::new("stale-reads", key_of(self.write.record), operations.into())
    }
}

/// Checks the samples of all workers together. Also returns the first stale read.
pub(crate) fn stale_reads(
    mut operations: Vec<SampledOperation>,
    key_of: impl Fn(u64) -> String,
) -> (StaleReads, Option<StaleRead>) {
    operations.sort_unstable_by_key(|it| (it.record, it.answered));
    let mut found = StaleReads::default();
    let mut first = None;
    let mut ages = Vec::new();
    for history in operations.chunk_by(|a, b| a.record == b.record) {
        let mut first_reads = HashMap::new();
        // For each acknowledgement, the write that was sent last of all that were acknowledged by then.
        let mut writes: Vec<(Instant, SampledOperation)> = Vec::new();
        for &it in history {
            let Some(value) = it.read else {
                let later = writes
                    .last()
                    .map(|(_, last)| *last)
                    .filter(|last| last.sent >= it.sent);
                writes.push((it.answered, later.unwrap_or(it)));
                continue;
            };
            let first_read = *first_reads.entry(value.0).or_insert(it);
            let before = writes.partition_point(|(acknowledged, _)| *acknowledged < it.sent);
            let Some(&(_, write)) = writes[..before].last() else {
                continue;
            };
            // Otherwise no sampled value was certainly replaced.
            if history[0].answered < write.sent {
                ages.push(it.answered - write.sent);
            }
            if first_read.answered < write.sent {
                found.stale += 1;
                first.get_or_insert(StaleRead {
                    value,
                    first_read,
                    write,
                    stale_read: it,
                });
            }
        }
    }
    ages.sort_unstable();
    found.compared = ages.len() as u64;
    found.resolution = ages.get(StaleReads::COMPARED_MIN - 1).copied();
    found.example = first.map(|it| it.in_words(&key_of(it.write.record)));
    (found, first)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn stale_reads(operations: Vec<SampledOperation>) -> StaleReads {
        super::stale_reads(operations, |record| format!("user{record}")).0
    }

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

    #[test]
    fn the_resolution_is_the_time_from_a_write_to_enough_reads() {
        let zero = Instant::now();
        let resolution = |reads: u64| {
            let operation = |millis: u64| SampledOperation {
                record: 7,
                read: (millis != 1).then_some(ValueId(millis)),
                sent: zero + Duration::from_millis(millis),
                answered: zero + Duration::from_millis(millis),
            };
            stale_reads((0..reads + 2).map(operation).collect()).resolution
        };
        assert_eq!(resolution(99), None);
        assert_eq!(resolution(500), Some(Duration::from_millis(100)));
    }
}
