//! The times by which a worker's writes had ended, without a time for each write: a watermark now and then has the sequence
//! below which all writes have ended.

use std::time::{Duration, Instant};

/// The least time between two watermarks at first. It doubles when there are too many.
const MARK_TIME: Duration = Duration::from_millis(1);
const MARKS_MAX: usize = 1 << 14;

/// The watermarks of one worker. Sequences and times increase.
#[derive(Debug, Clone)]
pub(crate) struct WriteWatermarks {
    zero: Instant,
    mark_time: Duration,
    marks: Vec<(Instant, u64)>,
}

impl WriteWatermarks {
    /// The watermarks of a worker that wrote nothing before `zero`.
    pub(crate) fn new(zero: Instant) -> Self {
        Self {
            zero,
            mark_time: MARK_TIME,
            // Reserved at once, so that a run copies nothing. Pages that stay unused cost no memory.
            marks: Vec::with_capacity(MARKS_MAX),
        }
    }

    /// Registers that all writes below this sequence have ended by `now`.
    #[inline]
    pub(crate) fn mark(&mut self, now: Instant, below: u64, is_last: bool) {
        let due = |&(last, mark): &(Instant, u64)| {
            below > mark && (is_last || now >= last + self.mark_time)
        };
        if self.marks.last().is_none_or(due) {
            self.push(now, below);
        }
    }

    fn push(&mut self, now: Instant, below: u64) {
        if self.marks.len() >= MARKS_MAX {
            let mut keep = false;
            self.marks.retain(|_| {
                keep = !keep;
                keep
            });
            self.mark_time *= 2;
        }
        self.marks.push((now, below));
    }

    /// The time by which a write had ended; `None`: the outcome is unknown.
    pub(crate) fn over_by(&self, sequence: u64) -> Option<Instant> {
        let next = self.marks.partition_point(|(_, below)| *below <= sequence);
        self.marks.get(next).map(|(at, _)| *at)
    }

    /// A write was sent after this instant if all writes below `sequence` had ended when it was sent, and `sequence` had not.
    pub(crate) fn sent_behind(&self, sequence: u64) -> Instant {
        let next = self.marks.partition_point(|(_, below)| *below < sequence);
        let before = next.checked_sub(1).map(|last| self.marks[last].0);
        before.unwrap_or(self.zero)
    }

    pub(crate) fn zero(&self) -> Instant {
        self.zero
    }

    pub(super) fn marks(&self) -> &[(Instant, u64)] {
        &self.marks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watermarks_are_bounded_and_never_wrong() {
        let zero = Instant::now();
        let mut ends = WriteWatermarks::new(zero);
        let reserved = ends.marks.capacity();
        // Write k is over at k, when write k + 1 is sent.
        let at = |sequence: u64| zero + MARK_TIME * sequence as u32;
        let writes = 5 * MARKS_MAX as u64;
        for sequence in 1..=writes {
            ends.mark(at(sequence), sequence + 1, false);
        }
        ends.mark(at(writes), writes + 1, true);
        assert!(ends.marks().len() <= MARKS_MAX + 1);
        assert_eq!(ends.marks.capacity(), reserved);
        for sequence in 1..=writes {
            let by = ends.over_by(sequence).expect("it is over");
            assert!(by >= at(sequence) && by <= at(sequence) + 16 * MARK_TIME);
            let behind = ends.sent_behind(sequence);
            let sent = at(sequence - 1);
            assert!(behind <= sent && sent <= behind + 16 * MARK_TIME);
        }
        assert_eq!(ends.over_by(writes + 1), None);
    }
}
