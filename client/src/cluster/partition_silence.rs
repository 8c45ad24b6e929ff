//! Notices partitions that answer no writes, so that no [wave](super::waves) of other partitions waits for them.
//!
//! Until a silent partition answers, its batches gather apart from all others. Before it counts as silent, others wait for its callers
//! only until their wave is overdue.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

/// A partition that has answered no write for this long is silent. A leader's replacement takes several times as long.
const SILENCE_TIME: Duration = Duration::from_millis(100);

/// In place of a time: the partition has answered since the last sending.
const ANSWERED: u64 = u64::MAX;

/// Since when each partition owes an answer.
#[derive(Debug)]
pub(super) struct PartitionSilence {
    began: Instant,
    /// The first sending after the partition's last answer, in milliseconds since `began`.
    sent_millis: Box<[AtomicU64]>,
}

impl PartitionSilence {
    pub(super) fn new(now: Instant, partitions: u32) -> Self {
        Self {
            began: now,
            sent_millis: (0..partitions).map(|_| ANSWERED.into()).collect(),
        }
    }

    pub(super) fn note_sending(&self, now: Instant, partition: u32) {
        self.sent_millis[partition as usize].fetch_min(self.millis(now), Relaxed);
    }

    pub(super) fn note_answer(&self, partition: u32) {
        self.sent_millis[partition as usize].store(ANSWERED, Relaxed);
    }

    /// Whether one of these partitions is silent.
    pub(super) fn has_any(&self, now: Instant, mut partitions: impl Iterator<Item = u32>) -> bool {
        let now_millis = self.millis(now);
        partitions.any(|partition| {
            let sent_millis = self.sent_millis[partition as usize].load(Relaxed);
            Duration::from_millis(now_millis.saturating_sub(sent_millis)) >= SILENCE_TIME
        })
    }

    fn millis(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.began).as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_silent_from_its_first_unanswered_sending_until_any_answer() {
        let began = Instant::now();
        let silence = PartitionSilence::new(began, 3);
        let late = began + SILENCE_TIME;
        silence.note_sending(began, 1);
        silence.note_sending(late, 1);
        silence.note_sending(late, 2);
        assert!(!silence.has_any(began + SILENCE_TIME / 2, 0..3));
        assert!(silence.has_any(late, 0..3));
        assert!(!silence.has_any(late, [0, 2].into_iter()));
        silence.note_answer(1);
        assert!(!silence.has_any(late, 0..3));
    }
}
