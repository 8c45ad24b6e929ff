//! The [plan](crate::disk_plan) of a directory, shared by its writers, its committer and its checkpoints.

use crate::checkpoint::{CheckpointWriter, remove_older};
use crate::directory::Directory;
use crate::disk_plan::DiskPlan;
use crate::disk_space::DiskSpace;
use crate::durability::Durability;
use crate::group_commit::{CommitSignals, GroupCommit};
use crate::replay::RecoveryReport;
use std::fmt::Display;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Bounds a log by the progress of its checkpoints, and by the free space on its disk. Lengths of the log are
/// [written bytes](GroupCommit::written_bytes).
#[derive(Debug)]
pub struct DiskBudget {
    plan: Mutex<DiskPlan>,
    step_bytes: u64,
    /// Copies from the plan, so that writers take no lock.
    log_end: AtomicU64,
    is_exhausted: AtomicBool,
    is_due: AtomicBool,
    /// Whether recovery found records, and `check_found_records` has not run yet.
    needs_start_check: AtomicBool,
}

impl DiskBudget {
    /// The time between two measurements of an idle log, whose disk others may fill.
    pub const MEASURE_PAUSE: Duration = Duration::from_secs(1);

    /// The budget of a journal that a start has `found`.
    #[must_use]
    pub fn new(durability: &Durability, found: RecoveryReport) -> Self {
        let plan = DiskPlan::new(durability, found);
        Self {
            step_bytes: plan.step_bytes(),
            log_end: plan.log_end().into(),
            is_exhausted: false.into(),
            is_due: plan.is_due().into(),
            needs_start_check: (found.checkpoint_bytes + found.record_bytes > 0).into(),
            plan: Mutex::new(plan),
        }
    }

    fn plan(&self) -> MutexGuard<'_, DiskPlan> {
        self.plan.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut DiskPlan)) {
        let mut plan = self.plan();
        change(&mut plan);
        self.log_end.store(plan.log_end(), Relaxed);
    }

    /// Reads the free space on the disk, and decides anew. `needed_bytes` bounds the next checkpoint.
    pub fn measure<D: Directory>(
        &self,
        directory: &D,
        log: &GroupCommit<D, impl CommitSignals>,
        needed_bytes: u64,
    ) {
        let reserved_bytes = log.bytes_until_spare();
        self.change(|plan| {
            plan.reserved_bytes = reserved_bytes;
            plan.measure(log.written_bytes(), directory.free_bytes(), needed_bytes);
            self.is_exhausted.store(plan.is_exhausted(), Relaxed);
            self.is_due.store(plan.is_due(), Relaxed);
        });
        let kept_bytes = self.plan().kept_bytes();
        log.keep_free(kept_bytes);
    }

    /// Warns of a disk that is too small for the records, before a checkpoint replaces any file.
    /// Call it after a measurement, once the size of the records is known. Only the first call after a start has an effect.
    pub fn check_found_records(&self, record_bytes: u64) {
        if !self.needs_start_check.swap(false, Relaxed) {
            return;
        }
        let space = self.plan().space_after_checkpoint(record_bytes);
        let free_mib = space.free_bytes >> 20;
        let needed_mib = space.puts_need_bytes >> 20;
        if free_mib < needed_mib {
            tracing::warn!(
                "the disk is too small for the records of this directory: a checkpoint will leave about {free_mib} MiB free, and puts \
                 need {needed_mib} MiB. So the server will probably refuse puts. Enlarge the disk, or delete records"
            );
        }
    }

    /// The result of the last measurement.
    pub fn space(&self) -> DiskSpace {
        self.plan().space
    }

    /// Sets the space that a member leaves for the snapshot of a partition.
    pub fn expect_snapshot(&self, bytes: u64) {
        self.plan().expected_snapshot_bytes = bytes;
    }

    /// Tells whether an engine is merging its files. Writers without space then wait for that, and are not refused.
    pub fn expect_compaction(&self, is_compacting: bool) {
        self.plan().is_compacting = is_compacting;
    }

    /// Makes a checkpoint due at the first measurement that finds space for it. It frees the present log.
    pub fn request_checkpoint(&self) {
        self.plan().request_checkpoint();
    }

    /// Whether a requested checkpoint is due or running, and will probably succeed.
    pub fn has_request(&self) -> bool {
        self.plan().has_request()
    }

    /// Whether a checkpoint was due at the last measurement, and none has ended since.
    pub fn is_due(&self) -> bool {
        self.is_due.load(Relaxed)
    }

    /// Whether a checkpoint is due because the disk has little space.
    pub fn is_due_early(&self) -> bool {
        self.plan().is_due_early()
    }

    /// Sets the space that such a checkpoint would also free in an engine's files.
    pub fn expect_garbage(&self, bytes: u64) {
        self.plan().garbage_bytes = bytes;
    }

    /// Whether puts must be refused, because no checkpoint can free space for them.
    #[inline]
    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted.load(Relaxed)
    }

    /// Whether the log has reached the space that the next checkpoint needs.
    pub fn lacks_space(&self) -> bool {
        self.plan().lacks_space()
    }

    /// Whether the records have grown so far that further puts would leave no space for a checkpoint.
    pub fn has_spent_margin(&self) -> bool {
        self.plan().has_spent_margin()
    }

    /// Whether the log is as long as writers could have made it by a checkpoint's end. No more should be [exempt](Self::exempt).
    pub fn is_overdue(&self) -> bool {
        self.plan().is_overdue()
    }

    /// Whether writers must wait for a checkpoint's progress, or for the next measurement.
    #[inline]
    pub fn must_wait(&self, written_bytes: u64) -> bool {
        written_bytes >= self.log_end.load(Relaxed) && !self.is_exhausted()
    }

    /// Whether a checkpoint is so far ahead of the writers that it may pause.
    pub fn may_pause(&self, written_bytes: u64) -> bool {
        written_bytes + self.step_bytes / 4 * 3 < self.log_end.load(Relaxed)
    }

    /// A checkpoint begins.
    pub fn begin(&self, written_bytes: u64) {
        self.change(|plan| plan.begin(written_bytes));
    }

    /// The checkpoint has written `bytes` more.
    pub fn copied(&self, bytes: usize) {
        self.change(|plan| plan.copied(bytes as u64));
    }

    /// The log has got `bytes` of a snapshot, for which no writer should wait.
    pub fn exempt(&self, bytes: usize) {
        self.change(|plan| plan.exempt(bytes as u64));
    }

    /// The checkpoint waits for something else, so only the free space on the disk may stop writers.
    pub fn excuse(&self, written_bytes: u64) {
        self.change(|plan| plan.excuse(written_bytes));
    }

    /// The checkpoint has all records, and only its syncs remain.
    pub fn finishing(&self) {
        self.change(DiskPlan::finishing);
    }

    /// Makes the checkpoint valid, and removes the files that it replaces. Writers do not wait for the removal.
    ///
    /// # Errors
    /// As [`CheckpointWriter::finish`].
    pub fn finish<D: Directory>(
        &self,
        checkpoint: CheckpointWriter<'_, D>,
        log: &GroupCommit<D, impl CommitSignals>,
    ) -> io::Result<()> {
        let directory = checkpoint.directory;
        let sequence = checkpoint.sequence();
        let bytes = checkpoint.make_valid()?;
        self.change(|plan| plan.saved(bytes));
        let removed =
            remove_older(directory, sequence).and(log.remove_segments(directory, sequence));
        if let Err(error) = removed {
            tracing::warn!("an old checkpoint or segment could not be removed: {error}");
        }
        Ok(())
    }

    /// The checkpoint has ended. A measurement must follow.
    pub fn end(&self, is_saved: bool) {
        self.change(|plan| {
            plan.end(is_saved);
            self.is_due.store(false, Relaxed);
        });
    }

    /// Whether the next attempt would probably fail, too. Otherwise its [pause](Self::retry_pause) may end.
    pub fn keeps_failing(&self) -> bool {
        self.plan().keeps_failing()
    }

    /// The pause after a checkpoint that has failed after `duration`. Attempts thus take a small part of the disk's time.
    pub fn retry_pause(&self, duration: Duration) -> Duration {
        if !self.keeps_failing() {
            return Duration::ZERO;
        }
        (10 * duration).clamp(Duration::from_secs(1), Duration::from_secs(60))
    }

    /// The message for the operator about a checkpoint that has failed.
    #[must_use]
    pub fn failure_notice(reason: &impl Display) -> String {
        format!(
            "no checkpoint was written: {reason}; the server will retry, and its disk counts as full once the log is at its limit \
             (the manual has cures under \"Disk full, disk broken\")"
        )
    }
}
