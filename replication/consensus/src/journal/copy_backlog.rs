//! Slows a group down while a checkpoint copies it. Its writes go into that copy, and wait in memory until they are fetched.

use std::cell::Cell;

/// The bytes of entries by which a group may be ahead of its copy.
const AHEAD_BYTES_MAX: usize = 4 << 20;

/// The bytes by which the group is ahead; `None` while it is not copied.
#[derive(Debug, Default)]
pub(crate) struct CopyBacklog(Cell<Option<usize>>);

/// A copy in progress.
pub(crate) struct ActiveCopy<'a>(&'a CopyBacklog);

impl CopyBacklog {
    pub(crate) fn open(&self) -> ActiveCopy<'_> {
        self.0.set(Some(0));
        ActiveCopy(self)
    }

    pub(super) fn appended(&self, bytes: usize) {
        self.0.set(self.0.get().map(|ahead| ahead + bytes));
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.get() > Some(AHEAD_BYTES_MAX)
    }
}

impl ActiveCopy<'_> {
    /// Stops the group until the copy ends. Short entries may rewrite long records, so a bound on the backlog alone guarantees no end.
    pub(crate) fn stop_group(&self) {
        self.0.appended(usize::MAX / 2);
    }

    /// Half of each chunk is left to records, so that the copy ends. Returns whether the backlog is nearly empty.
    pub(crate) fn copied(&self, bytes: usize) -> bool {
        let CopyBacklog(ahead) = self.0;
        ahead.set(ahead.get().map(|ahead| ahead.saturating_sub(bytes / 2)));
        ahead.get() < Some(AHEAD_BYTES_MAX / 4)
    }
}

impl Drop for ActiveCopy<'_> {
    fn drop(&mut self) {
        self.0.0.set(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_waits_only_while_it_is_far_ahead_of_a_copy() {
        let backlog = CopyBacklog::default();
        backlog.appended(2 * AHEAD_BYTES_MAX);
        let copy = backlog.open();
        assert!(copy.copied(100 * AHEAD_BYTES_MAX));
        backlog.appended(AHEAD_BYTES_MAX + 100);
        assert!(backlog.is_full());
        assert!(!copy.copied(200));
        assert!(!backlog.is_full());
        backlog.appended(1);
        drop(copy);
        assert!(!backlog.is_full());
    }
}
