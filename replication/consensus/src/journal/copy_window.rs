//! Slows a group down while a checkpoint copies it. Its writes go into that copy, and wait in memory until they are fetched.

use std::cell::Cell;

/// The bytes of entries by which a group may be ahead of its copy.
const AHEAD_BYTES_MAX: usize = 4 << 20;

/// The bytes by which the group is ahead; `None` while it is not copied.
#[derive(Debug, Default)]
pub(crate) struct CopyWindow(Cell<Option<usize>>);

/// A copy in progress.
pub(crate) struct OpenWindow<'a>(&'a CopyWindow);

impl CopyWindow {
    pub(crate) fn open(&self) -> OpenWindow<'_> {
        self.0.set(Some(0));
        OpenWindow(self)
    }

    pub(super) fn appended(&self, bytes: usize) {
        self.0.set(self.0.get().map(|ahead| ahead + bytes));
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.get() > Some(AHEAD_BYTES_MAX)
    }
}

impl OpenWindow<'_> {
    /// Stops the group until the copy ends. Short entries may rewrite long records, so a window alone guarantees no end.
    pub(crate) fn stop_group(&self) {
        self.0.appended(usize::MAX / 2);
    }

    /// Half of each chunk is left to records, so that the copy ends. Returns whether the window is nearly empty.
    pub(crate) fn copied(&self, bytes: usize) -> bool {
        let CopyWindow(ahead) = self.0;
        ahead.set(ahead.get().map(|ahead| ahead.saturating_sub(bytes / 2)));
        ahead.get() < Some(AHEAD_BYTES_MAX / 4)
    }
}

impl Drop for OpenWindow<'_> {
    fn drop(&mut self) {
        self.0.0.set(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_waits_only_while_it_is_far_ahead_of_a_copy() {
        let window = CopyWindow::default();
        window.appended(2 * AHEAD_BYTES_MAX);
        let copy = window.open();
        assert!(copy.copied(100 * AHEAD_BYTES_MAX));
        window.appended(AHEAD_BYTES_MAX + 100);
        assert!(window.is_full());
        assert!(!copy.copied(200));
        assert!(!window.is_full());
        window.appended(1);
        drop(copy);
        assert!(!window.is_full());
    }
}
