//! The audit of increments. A run resets its counters, adds 1 at a time, and reads all of them when no client writes any more.
//! Here a counter's value is its distance from the value at which it began.
//!
//! 1. The counters add up to at least the acknowledged increments, and to at most the sent ones.
//! 2. If all were acknowledged, a counter that ends at n has answered 1, 2, ... n. A checksum of the answers shows this, so a lost
//!    and a doubled increment do not cancel out.
//!
//! All figures are sums, so workers and clients need no table of counters.

use serde::{Deserialize, Serialize};

use crate::measurement::add_fields;
use crate::text::grouped;

/// The increments from the first to the last request, of a worker, a client or a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncrementAudit {
    /// The counters of the whole run.
    pub counters: u64,
    /// Whether the consistency level allows the loss of acknowledged writes.
    pub may_lose: bool,
    pub sent: u64,
    pub acknowledged: u64,
    /// The counters that were read at the end.
    pub read_back: u64,
    /// The sum of their values.
    pub counted: u64,
    /// The weighted answers minus those that the final values imply; 0 for a correct run. Any reader of JSON keeps 32 bits.
    pub checksum: u32,
}

impl IncrementAudit {
    /// Registers that an increment of `record` was answered with `sum`.
    #[inline]
    pub fn acknowledge(&mut self, record: u64, sum: u64) {
        self.acknowledged += 1;
        self.checksum = self.checksum.wrapping_add(weighted(record, sum as u32));
    }

    /// Registers the final value of a counter.
    pub fn read(&mut self, record: u64, value: u64) {
        self.read_back += 1;
        self.counted = self.counted.saturating_add(value);
        let answers = u128::from(value) * (u128::from(value) + 1) / 2;
        self.checksum = self.checksum.wrapping_sub(weighted(record, answers as u32));
    }

    /// The audit of two parts of a run together.
    #[must_use]
    pub fn plus(mut self, other: Self) -> Self {
        add_fields!(self, other: sent acknowledged read_back);
        self.counted = self.counted.saturating_add(other.counted);
        self.checksum = self.checksum.wrapping_add(other.checksum);
        self
    }

    /// Whether all counters were read. A single client of several reads only its share.
    pub(crate) fn is_complete(&self) -> bool {
        self.read_back == self.counters
    }

    /// The violation in a [complete](Self::is_complete) audit.
    pub(crate) fn fault(&self) -> Option<String> {
        if self.counted > self.sent {
            Some(format!(
                "the counters have {} too many",
                grouped(self.counted - self.sent)
            ))
        } else if self.may_lose {
            None
        } else if self.counted < self.acknowledged {
            Some(format!(
                "the counters lack {}",
                grouped(self.acknowledged - self.counted)
            ))
        } else {
            let is_wrong = self.sent == self.acknowledged && self.checksum != 0;
            is_wrong
                .then(|| "the answers of a counter were not 1, 2, 3 up to its final value".into())
        }
    }

    pub(crate) fn words(&self) -> String {
        format!(
            "{} acknowledged and {} unacknowledged increments; {} counters add up to {}",
            grouped(self.acknowledged),
            grouped(self.sent.saturating_sub(self.acknowledged)),
            grouped(self.read_back),
            grouped(self.counted),
        )
    }
}

/// The weight is odd, so a single wrong number always changes the checksum.
#[inline]
fn weighted(record: u64, number: u32) -> u32 {
    let hash = record.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    ((hash ^ hash >> 32) as u32 | 1).wrapping_mul(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One client increments counter 0, and another one reads counters 0 and 1.
    fn passes(sent: u64, answers: &[u64], values: [u64; 2]) -> bool {
        let [mut writer, mut reader] = [IncrementAudit::default(); 2];
        writer.sent = sent;
        answers.iter().for_each(|sum| writer.acknowledge(0, *sum));
        (0..)
            .zip(values)
            .for_each(|(record, value)| reader.read(record, value));
        reader.plus(writer).fault().is_none()
    }

    #[test]
    fn unknown_increments_widen_the_bound() {
        let passed = |sent| [1, 2, 3, 4].map(|value| passes(sent, &[2, 1], [value, 0]));
        assert_eq!(passed(2), [false, true, false, false]);
        assert_eq!(passed(3), [false, true, true, false]);
    }

    #[test]
    fn faults_of_increments_do_not_cancel_out() {
        assert!(!passes(3, &[1, 1, 3], [3, 0]));
        assert!(!passes(1, &[1], [0, 1]));
    }
}
