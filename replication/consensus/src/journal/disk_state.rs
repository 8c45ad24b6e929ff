//! The facts about a node's disk that its journal and its owner exchange.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use batchkv_journal::DiskSpace;
#[cfg(feature = "simulation")]
use batchkv_simulation::budget_mutant::{self, BudgetMutant};
use tokio::time::Instant;

use crate::limits::ANNOUNCEMENT_TIME;

/// A node with a full disk keeps the remaining space for its next checkpoint. So it helps to commit only in groups that need it.
/// A group whose records were deleted meanwhile catches up, also by a snapshot.
#[derive(Debug, Default)]
pub struct DiskState {
    pub(super) is_full: Arc<AtomicBool>,
    pub(super) is_log_full: AtomicBool,
    pub(super) checkpoint_bytes: AtomicU64,
    pub(super) snapshot_bytes: AtomicU64,
    measurement: Mutex<Measurement>,
    full_since: Mutex<Option<Instant>>,
    cancellations: AtomicU64,
    groups: Mutex<GroupNeeds>,
}

#[derive(Debug, Default)]
struct Measurement {
    space: DiskSpace,
    /// Whether a checkpoint was requested after the measurement.
    has_new_request: bool,
    /// Whether a requested checkpoint had not ended at the measurement.
    has_open_request: bool,
}

#[derive(Debug, Default)]
struct GroupNeeds {
    dispensable: BTreeSet<u32>,
    shrunk: Option<u32>,
}

impl DiskState {
    /// A flag that is set while the disk has no space for more records.
    #[must_use]
    pub fn is_full(&self) -> &Arc<AtomicBool> {
        &self.is_full
    }

    /// Whether it has no space for deletes either.
    #[must_use]
    pub fn is_log_full(&self) -> bool {
        self.is_log_full.load(Relaxed)
    }

    /// Sets an upper bound on the length of the next checkpoint.
    pub fn expect_checkpoint(&self, bytes: u64) {
        #[cfg(feature = "simulation")]
        if budget_mutant::is(BudgetMutant::NoSpaceForCheckpoint) {
            return;
        }
        self.checkpoint_bytes.store(bytes, Relaxed);
    }

    /// Sets the space that the log leaves for one group's snapshot, beside that of the checkpoint.
    pub fn expect_snapshot(&self, bytes: u64) {
        #[cfg(feature = "simulation")]
        if budget_mutant::is(BudgetMutant::NoSpaceForCheckpoint) {
            return;
        }
        self.snapshot_bytes.store(bytes, Relaxed);
    }

    /// The result of the last measurement. A node without a disk has unlimited space.
    #[must_use]
    pub fn space(&self) -> DiskSpace {
        self.measurement().space
    }

    /// Asks for a checkpoint, which frees the space of the present log.
    pub fn request_checkpoint(&self) {
        self.measurement().has_new_request = true;
    }

    /// Whether [`space`](Self::space) does not show the effect of that checkpoint yet.
    #[must_use]
    pub fn awaits_checkpoint(&self) -> bool {
        let measurement = self.measurement();
        measurement.has_new_request || measurement.has_open_request
    }

    pub(super) fn take_checkpoint_request(&self) -> bool {
        let mut measurement = self.measurement();
        let is_new = std::mem::take(&mut measurement.has_new_request);
        measurement.has_open_request |= is_new;
        is_new
    }

    pub(super) fn publish(&self, space: DiskSpace, has_open_request: bool) {
        let mut measurement = self.measurement();
        measurement.space = space;
        measurement.has_open_request = has_open_request;
    }

    fn measurement(&self) -> MutexGuard<'_, Measurement> {
        self.measurement
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Names the groups that can commit without this node, and one whose leader has far fewer records than this node.
    pub fn set_groups(&self, dispensable: BTreeSet<u32>, shrunk: Option<u32>) {
        *self.groups() = GroupNeeds {
            dispensable,
            shrunk,
        };
    }

    /// Makes all groups refuse their waiting proposals as busy. They were admitted when disks had more free space.
    pub fn cancel_proposals(&self) {
        self.cancellations.fetch_add(1, Relaxed);
    }

    pub(super) fn cancellations(&self) -> u64 {
        self.cancellations.load(Relaxed)
    }

    pub(super) fn set_full(&self, is_full: bool) {
        let was_full = self.is_full.swap(is_full, Relaxed);
        if is_full && !was_full {
            *self.full_since() = Some(Instant::now());
            self.cancel_proposals();
        }
    }

    /// Whether the disk is full, and leaders may still admit puts for it.
    pub(super) fn is_newly_full(&self) -> bool {
        self.is_full.load(Relaxed)
            && self
                .full_since()
                .is_some_and(|since| since.elapsed() < ANNOUNCEMENT_TIME)
    }

    fn full_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.full_since
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_dispensable(&self, group: u32) -> bool {
        self.groups().dispensable.contains(&group)
    }

    /// Whether the group's catch-up would free disk space.
    pub(super) fn gains_space_from(&self, group: u32) -> bool {
        !self.is_log_full() && self.groups().shrunk == Some(group)
    }

    fn groups(&self) -> MutexGuard<'_, GroupNeeds> {
        self.groups.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
