//! The memory for the values that a connection awaits from leaders.
//!
//! Each forwarded batch tells the leaders the longest value that its operations may return. So the connection knows in advance what
//! it may have to hold. It chooses that limit by the last values, and takes the memory without waiting: from its own allowance for
//! short answers, or from the buffers while they are not under high pressure. Only an operation that has exceeded the limit for short
//! values waits for a reservation.

use std::sync::Arc;

use batchkv_client::Answers;
use batchkv_protocol::Answer;
use batchkv_protocol::limits::FRAME_BYTES_MAX;

use crate::budget::limits::SHORT_BYTES_MAX;
use crate::budget::{Budget, Charge, Pressure};

/// The limits that batches use. There are few, because only batches with the same limit share a group.
const LIMITS: [usize; 6] = [
    1280,
    5 << 10,
    SHORT_BYTES_MAX,
    80 << 10,
    320 << 10,
    LONGEST_BYTES,
];
/// The limit that every answer keeps.
pub(super) const LONGEST_BYTES: usize = FRAME_BYTES_MAX;
/// Most operations that return values in one batch.
const VALUES_MAX: usize = 512;

pub(super) struct ValueAllowance {
    budget: Arc<Budget>,
    /// The index in [`LIMITS`] that suits the last values.
    level: usize,
    /// The part of the awaited and held values that counts among the buffers.
    charge: Charge,
}

impl ValueAllowance {
    pub(super) fn new(budget: &Arc<Budget>) -> Self {
        Self {
            budget: Arc::clone(budget),
            level: 0,
            charge: budget.charge(),
        }
    }

    pub(super) fn charged_bytes(&self) -> usize {
        self.charge.bytes()
    }

    /// How many operations of the next batch may return values, if the connection has `free_bytes` of its own.
    pub(super) fn values_max(&self, free_bytes: usize) -> usize {
        let bytes = if self.has_spare_buffers() {
            LONGEST_BYTES
        } else {
            free_bytes.min(LONGEST_BYTES)
        };
        (bytes / LIMITS[self.level]).clamp(1, VALUES_MAX)
    }

    /// Takes the memory for at most [`values_max`](Self::values_max) values, and returns the limit for each. A single value may
    /// always be short.
    pub(super) fn take(&mut self, count: usize, free_bytes: usize) -> usize {
        let free_bytes = free_bytes.clamp(SHORT_BYTES_MAX, LONGEST_BYTES);
        let free_level = LIMITS.iter().rposition(|limit| count * limit <= free_bytes);
        match free_level {
            Some(level) if level >= self.level || count == 1 && !self.has_spare_buffers() => {
                LIMITS[level]
            }
            _ => {
                let limit = LIMITS[self.level];
                self.charge.set(self.charge.bytes() + count * limit);
                limit
            }
        }
    }

    fn has_spare_buffers(&self) -> bool {
        self.budget.pressure() < Pressure::High
    }

    /// Adapts the limit to the values of a response. It rises at once, and falls by one step.
    pub(super) fn observe(&mut self, answers: &Answers) {
        if self.level == 0 && answers.value_bytes() <= LIMITS[0] {
            return;
        }
        let length = |index| match answers.to_answer(index) {
            Answer::Value(bytes) | Answer::Updated(bytes) => bytes.len(),
            _ => 0,
        };
        let longest_bytes = (0..answers.len()).map(length).max().unwrap_or(0);
        let level = LIMITS.partition_point(|limit| *limit < longest_bytes);
        self.level = level.clamp(self.level.saturating_sub(1), LIMITS.len() - 1);
    }

    /// Gives back the memory beyond the values that the connection still holds.
    pub(super) fn shrink(&mut self, held_bytes: usize) {
        self.charge.set(self.charge.bytes().min(held_bytes));
    }
}

#[cfg(test)]
mod tests {
    use batchkv_protocol::{AnswerSink as _, Position};

    use super::*;

    fn observe(allowance: &mut ValueAllowance, value_bytes: usize) {
        let mut answers = Answers::default();
        let position = Position {
            group: 0,
            operation: 0,
        };
        answers.answer(position, Answer::Value(&vec![0; value_bytes]));
        allowance.observe(&answers);
    }

    #[test]
    fn a_short_command_takes_no_shared_memory() {
        let mut allowance = ValueAllowance::new(&Arc::new(Budget::new(64 << 20)));
        assert_eq!(allowance.take(1, SHORT_BYTES_MAX), SHORT_BYTES_MAX);
        assert_eq!(allowance.take(16, SHORT_BYTES_MAX), 1280);
        assert_eq!(allowance.charged_bytes(), 0);
    }

    #[test]
    fn long_values_take_the_buffers_only_while_these_have_memory_to_spare() {
        let budget = Arc::new(Budget::new(64 << 20));
        let mut allowance = ValueAllowance::new(&budget);
        observe(&mut allowance, 50_000);
        assert_eq!(allowance.values_max(SHORT_BYTES_MAX), 13);
        assert_eq!(allowance.take(13, SHORT_BYTES_MAX), 80 << 10);
        assert_eq!(allowance.charged_bytes(), 13 * (80 << 10));
        allowance.shrink(0);
        let mut others = budget.charge();
        others.set(14 << 20);
        assert_eq!(allowance.values_max(SHORT_BYTES_MAX), 1);
        assert_eq!(allowance.take(1, SHORT_BYTES_MAX), SHORT_BYTES_MAX);
        (0..3).for_each(|_| observe(&mut allowance, 100));
        assert_eq!(allowance.values_max(SHORT_BYTES_MAX), 16);
        assert_eq!(allowance.charged_bytes(), 0);
    }
}
