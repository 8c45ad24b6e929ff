//! The facts about a node's disk that its journal and its owner exchange.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A node with a full disk keeps the remaining room for its next checkpoint. So it takes no snapshots, and entries only for groups
/// that need it.
#[derive(Debug, Default)]
pub struct DiskState {
    pub(super) is_full: Arc<AtomicBool>,
    pub(super) is_log_full: AtomicBool,
    pub(super) checkpoint_bytes: AtomicU64,
    spared_groups: Mutex<BTreeSet<u32>>,
}

impl DiskState {
    /// A flag that is set while the disk has no room for more records.
    #[must_use]
    pub fn is_full(&self) -> &Arc<AtomicBool> {
        &self.is_full
    }

    /// Whether it has no room for deletes either.
    #[must_use]
    pub fn is_log_full(&self) -> bool {
        self.is_log_full.load(Relaxed)
    }

    /// Sets an upper bound on the length of the next checkpoint.
    pub fn expect_checkpoint(&self, bytes: u64) {
        self.checkpoint_bytes.store(bytes, Relaxed);
    }

    /// Names the groups that can commit without this node.
    pub fn spare(&self, groups: BTreeSet<u32>) {
        *self.spared_groups() = groups;
    }

    pub(super) fn refuses_entries(&self, group: u32) -> bool {
        self.is_full.load(Relaxed) && self.spared_groups().contains(&group)
    }

    fn spared_groups(&self) -> MutexGuard<'_, BTreeSet<u32>> {
        self.spared_groups
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
