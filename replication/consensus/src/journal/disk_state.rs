//! The facts about a node's disk that its journal and its owner exchange.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A node with a full disk keeps the remaining room for its next checkpoint. So it takes entries only for groups that need it.
/// A group whose records were deleted meanwhile catches up, also by a snapshot.
#[derive(Debug, Default)]
pub struct DiskState {
    pub(super) is_full: Arc<AtomicBool>,
    pub(super) is_log_full: AtomicBool,
    pub(super) checkpoint_bytes: AtomicU64,
    groups: Mutex<GroupNeeds>,
}

#[derive(Debug, Default)]
struct GroupNeeds {
    dispensable: BTreeSet<u32>,
    shrunk: Option<u32>,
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

    /// Names the groups that can commit without this node, and one whose leader has far fewer records than this node.
    pub fn set_groups(&self, dispensable: BTreeSet<u32>, shrunk: Option<u32>) {
        *self.groups() = GroupNeeds {
            dispensable,
            shrunk,
        };
    }

    pub(super) fn is_dispensable(&self, group: u32) -> bool {
        self.groups().dispensable.contains(&group)
    }

    /// Whether the group's catch-up would make room.
    pub(super) fn gains_room_from(&self, group: u32) -> bool {
        !self.is_log_full() && self.groups().shrunk == Some(group)
    }

    fn groups(&self) -> MutexGuard<'_, GroupNeeds> {
        self.groups.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
