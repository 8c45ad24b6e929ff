//! A lower bound on the deadlines of a partition. While it lies in the future, no record needs a look at the clock.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst, fence};

const NONE: u64 = u64::MAX;

/// Writes lower the bound, and only a complete sweep raises it.
#[derive(Debug)]
pub struct EarliestDeadline {
    /// Covers the records that were written since the last sweep began.
    written: AtomicU64,
    /// Covers all others.
    swept: AtomicU64,
}

impl EarliestDeadline {
    /// One bound for each of the partitions.
    pub(crate) fn for_each(partitions: u32, earliest: Option<u64>) -> Box<[Self]> {
        let bound = |_| Self {
            written: NONE.into(),
            swept: earliest.unwrap_or(NONE).into(),
        };
        (0..partitions).map(bound).collect()
    }

    /// The bound; `None` if no record has a deadline.
    #[must_use]
    pub fn get(&self) -> Option<u64> {
        let written = self.written.load(SeqCst);
        Some(written.min(self.swept.load(SeqCst))).filter(|earliest| *earliest != NONE)
    }

    /// Whether a record may be expired at `now`.
    #[must_use]
    pub(crate) fn has_passed(&self, now: u64) -> bool {
        self.get().is_some_and(|earliest| earliest < now)
    }

    /// Covers a record that the caller has just written; 0 = it has no deadline.
    #[inline]
    pub(crate) fn cover(&self, deadline: u64) {
        if deadline != 0 {
            // Either a sweep that begins now sees the record, or this thread sees that it has begun.
            fence(SeqCst);
            if deadline < self.written.load(SeqCst) {
                self.written.fetch_min(deadline, SeqCst);
            }
        }
    }

    pub(crate) fn begin_sweep(&self) {
        self.written.update(SeqCst, SeqCst, |written| {
            self.swept.fetch_min(written, SeqCst);
            NONE
        });
    }

    /// `earliest` covers the records that the sweep has left.
    pub(crate) fn end_sweep(&self, earliest: Option<u64>) {
        self.swept.store(earliest.unwrap_or(NONE), SeqCst);
    }
}
