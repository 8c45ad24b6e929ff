//! How long a log may grow, and when a checkpoint is due. All lengths of the log are [written bytes](crate::GroupCommit::written_bytes).
//!
//! A *step* is half a segment, 64 MiB by default. So is the least log between two checkpoints.
//!
//! 1. A checkpoint is due when the log since the last one has a step and 1.5 times that one's length.
//! 2. While it is written, the log may grow by a step and by half of what the checkpoint has written. Beyond that, writers wait.
//!    Two checkpoints and the log thus take at most four times the records, 2.5 steps and 2.5 segments.
//! 3. The log leaves space on the disk for the next checkpoint. That one is due early when the log has taken half of the rest.
//!    It leaves an eighth more, which the checkpoint releases as it advances. So writers on a small disk wait often, but briefly.
//! 4. If the log may not grow and no checkpoint can help, the plan is *exhausted*: puts are refused, and deletes go on.
//! 5. A member also leaves space for its largest partition's snapshot. Snapshots use that space, so they do not exhaust the plan.
//!    A member that catches up may take more: all but the next checkpoint's space and a margin for deletes.

use crate::disk_space::DiskSpace;
use crate::durability::{Durability, next_segment_bytes};
use crate::replay::RecoveryReport;

/// An early checkpoint must free one part in this many of a step, and of its own length.
const WORTHWHILE_PART: u64 = 16;
const RELEASED_PART: u64 = 8;
/// A cache leaves this many times the needed bytes free: for the checkpoint, the two margins above, the segments and the log.
const CACHE_FACTOR: f64 = 1.6;

#[derive(Debug)]
pub(crate) struct DiskPlan {
    after_bytes: u64,
    segment_bytes: u64,
    /// The length of the newest checkpoint, and that of the log when it began.
    checkpoint_bytes: u64,
    checkpoint_began_at: u64,
    due_at: u64,
    /// The log's bound by rule 2.
    pace_end: u64,
    running: Option<RunningCheckpoint>,
    /// The checkpoints that have failed in a row.
    failures: u32,
    /// Whether the last measurement found no space, and no checkpoint in progress.
    awaits_space: bool,
    /// The log's length at the last measurement.
    measured_at: u64,
    /// The space that the next checkpoint and a snapshot need, and the free bytes beyond that space and a margin.
    needed_bytes: u64,
    spare_bytes: u64,
    /// The free bytes that remain after the next checkpoint and the next segment, without a margin.
    unneeded_bytes: u64,
    pub(crate) space: DiskSpace,
    /// The space for a snapshot, by rule 5.
    pub(crate) expected_snapshot_bytes: u64,
    /// The bytes of snapshots in the log since the newest checkpoint began.
    snapshot_bytes: u64,
    /// Whether a checkpoint must begin, however short the log is.
    is_requested: bool,
    /// Whether an engine is merging its files, which takes space and then frees it.
    pub(crate) is_compacting: bool,
    /// `needed_bytes` at the time when the spare bytes ran out.
    needed_without_space: Option<u64>,
    /// The space that an early checkpoint would also free in an engine's files.
    pub(crate) garbage_bytes: u64,
    /// The bytes that the log can take before it needs another segment.
    pub(crate) reserved_bytes: u64,
}

#[derive(Debug, Clone, Copy)]
struct RunningCheckpoint {
    began_at: u64,
    bytes: u64,
    /// The bytes of snapshots in the log since it began.
    snapshot_bytes: u64,
    is_requested: bool,
    /// Whether it is valid, and the files that it replaces are being removed.
    is_saved: bool,
}

impl DiskPlan {
    pub(crate) fn new(durability: &Durability, found: RecoveryReport) -> Self {
        let mut plan = Self {
            after_bytes: durability.checkpoint_after_bytes,
            segment_bytes: durability.segment_bytes,
            checkpoint_bytes: found.checkpoint_bytes,
            checkpoint_began_at: 0,
            due_at: 0,
            pace_end: 0,
            running: None,
            failures: 0,
            awaits_space: false,
            needed_without_space: None,
            measured_at: found.record_bytes,
            needed_bytes: 0,
            garbage_bytes: 0,
            reserved_bytes: 0,
            unneeded_bytes: u64::MAX,
            spare_bytes: u64::MAX,
            space: DiskSpace::default(),
            expected_snapshot_bytes: 0,
            snapshot_bytes: 0,
            is_requested: false,
            is_compacting: false,
        };
        plan.schedule();
        // A log that is found too long must not stop all writers for a whole checkpoint.
        plan.excuse(found.record_bytes);
        plan
    }

    pub(crate) fn step_bytes(&self) -> u64 {
        self.segment_bytes / 2
    }

    fn schedule(&mut self) {
        let covered_until = self.checkpoint_began_at + self.checkpoint_bytes / 2 * 3;
        self.due_at = covered_until.saturating_add(self.after_bytes);
        self.pace_end = self.due_at.saturating_add(self.step_bytes());
    }

    /// `record_bytes` bounds the length of the next checkpoint.
    pub(crate) fn measure(&mut self, written_bytes: u64, free_bytes: u64, record_bytes: u64) {
        let certain_space_bytes = self.snapshot_space_during_removal(written_bytes);
        self.measured_at = written_bytes;
        let needed_bytes = record_bytes
            + self
                .expected_snapshot_bytes
                .saturating_sub(self.snapshot_bytes);
        self.needed_bytes = needed_bytes;
        let next_segment_bytes = self.next_segment_bytes(free_bytes);
        // The log takes its space a segment at a time.
        let segment_bytes = next_segment_bytes.saturating_sub(self.reserved_bytes);
        let checkpoint_need_bytes =
            self.uncopied_bytes(record_bytes) + self.grown_bytes(record_bytes);
        self.unneeded_bytes = free_bytes.saturating_sub(checkpoint_need_bytes + segment_bytes);
        // Writers need as much space during the next copy as they take during this one.
        let snapshot_bytes = self.running.map_or(0, |running| running.snapshot_bytes);
        let later_bytes = self
            .log_during_copy()
            .saturating_sub(snapshot_bytes)
            .max(self.grown_bytes(record_bytes));
        // Admitted writes still reach the log, and so do deletes until a checkpoint is due.
        let uncopied_bytes = self.uncopied_bytes(needed_bytes);
        let margin =
            self.step_bytes() / 2 + needed_bytes / WORTHWHILE_PART + uncopied_bytes / RELEASED_PART;
        let puts_stop_at = uncopied_bytes + later_bytes + segment_bytes + margin;
        self.spare_bytes = free_bytes.saturating_sub(puts_stop_at);
        let delete_margin = self.step_bytes() / 4 + record_bytes / WORTHWHILE_PART;
        let mut snapshots_leave_bytes = checkpoint_need_bytes + segment_bytes + delete_margin;
        if let Some(space_bytes) = certain_space_bytes {
            snapshots_leave_bytes =
                snapshots_leave_bytes.min(free_bytes.saturating_sub(space_bytes));
        }
        self.space = DiskSpace {
            free_bytes,
            puts_need_bytes: puts_stop_at
                + next_segment_bytes
                + self.worthwhile_bytes(needed_bytes),
            snapshots_leave_bytes,
            cache_bytes_max: self.cache_bytes_max(free_bytes, record_bytes),
        };
        self.needed_without_space = self
            .lacks_space()
            .then(|| self.needed_without_space.unwrap_or(needed_bytes));
        if self.awaits_space && !self.lacks_space() {
            // The likely cause of the failures is gone.
            self.failures = 0;
        }
        self.awaits_space = self.lacks_space() && self.running.is_none();
    }

    /// The snapshot space of the last measurement, minus the log written since. `None` unless a saved checkpoint removes old files.
    /// During the removal the disk seems to lack space for the next checkpoint, which must not abort a snapshot.
    fn snapshot_space_during_removal(&self, written_bytes: u64) -> Option<u64> {
        if !self.running?.is_saved {
            return None;
        }
        let logged_bytes = written_bytes.saturating_sub(self.measured_at);
        Some(
            self.space
                .snapshot_space_bytes()
                .saturating_sub(logged_bytes),
        )
    }

    fn next_segment_bytes(&self, free_bytes: u64) -> u64 {
        let free_bytes = free_bytes.saturating_sub(self.kept_bytes());
        next_segment_bytes(self.segment_bytes, free_bytes)
    }

    /// The free bytes that do not count for the length of a new segment.
    pub(crate) fn kept_bytes(&self) -> u64 {
        self.uncopied_bytes(self.needed_bytes)
    }

    fn copied_bytes(&self) -> u64 {
        self.running.map_or(0, |running| running.bytes)
    }

    /// The part of a checkpoint of `bytes` that is not on the disk yet.
    fn uncopied_bytes(&self, bytes: u64) -> u64 {
        bytes.saturating_sub(self.copied_bytes())
    }

    fn log_during_copy(&self) -> u64 {
        self.running
            .map_or(0, |it| self.measured_at.saturating_sub(it.began_at))
    }

    /// New records stay in the part of the log that a checkpoint of `bytes` does not free. The one after it needs space for them, too.
    fn grown_bytes(&self, bytes: u64) -> u64 {
        let growth_bytes = bytes.saturating_sub(self.checkpoint_bytes);
        growth_bytes.min(self.log_during_copy() + self.segment_bytes)
    }

    /// The most bytes of records that a cache should keep. The log between two checkpoints then has a quarter of a checkpoint's space.
    /// `None` if even a checkpoint of that size would not fit, because other files have filled the disk.
    fn cache_bytes_max(&self, free_bytes: u64, record_bytes: u64) -> Option<u64> {
        if self.running.is_some() {
            // The files that a saved checkpoint has replaced count nowhere until they are removed.
            return self.space.cache_bytes_max;
        }
        let all_bytes = free_bytes.saturating_add(self.checkpoint_bytes + self.log_bytes());
        let needed_per_record =
            1.0 + self.expected_snapshot_bytes as f64 / record_bytes.max(1) as f64;
        let usable_bytes = all_bytes.saturating_sub(self.step_bytes() / 4 * 3);
        let bytes = (usable_bytes as f64 / (1.0 + CACHE_FACTOR * needed_per_record)) as u64;
        (bytes > 0 && bytes < free_bytes).then_some(bytes)
    }

    /// The space after a checkpoint of `record_bytes` has replaced the log and the newest checkpoint.
    pub(crate) fn space_after_checkpoint(&self, record_bytes: u64) -> DiskSpace {
        let taken_bytes = self.checkpoint_bytes + self.log_bytes() + self.copied_bytes();
        let freed_bytes = taken_bytes.saturating_sub(record_bytes);
        let free_bytes = self.space.free_bytes.saturating_add(freed_bytes);
        let mut later = Self {
            checkpoint_bytes: record_bytes,
            running: None,
            ..*self
        };
        later.measure(self.measured_at, free_bytes, record_bytes);
        later.space
    }

    /// The log since the newest checkpoint began.
    fn log_bytes(&self) -> u64 {
        self.measured_at.saturating_sub(self.checkpoint_began_at)
    }

    pub(crate) fn is_due(&self) -> bool {
        self.measured_at >= self.due_at || self.is_request_due() || self.is_due_early()
    }

    pub(crate) fn request_checkpoint(&mut self) {
        self.is_requested = true;
    }

    /// A requested checkpoint is not due until it fits on the disk.
    fn is_request_due(&self) -> bool {
        self.is_requested && (self.unneeded_bytes > 0 || self.running.is_some())
    }

    /// Whether a requested checkpoint is due or running, and will probably succeed.
    pub(crate) fn has_request(&self) -> bool {
        let is_running = self.running.is_some_and(|running| running.is_requested);
        (self.is_request_due() || is_running) && !self.keeps_failing()
    }

    /// The least that an early checkpoint must free.
    fn worthwhile_bytes(&self, needed_bytes: u64) -> u64 {
        self.step_bytes().max(needed_bytes) / WORTHWHILE_PART
    }

    pub(crate) fn is_due_early(&self) -> bool {
        let changed_bytes = self.log_bytes() + self.garbage_bytes;
        let freed_bytes = changed_bytes + self.checkpoint_bytes.saturating_sub(self.needed_bytes);
        let worthwhile_bytes = self.worthwhile_bytes(self.needed_bytes);
        changed_bytes > 0 && freed_bytes >= self.spare_bytes.max(worthwhile_bytes)
    }

    /// The length from which on writers wait. A new record needs space three times: in the log and in two checkpoints.
    pub(crate) fn log_end(&self) -> u64 {
        self.pace_end.min(self.measured_at + self.spare_bytes / 3)
    }

    pub(crate) fn lacks_space(&self) -> bool {
        self.spare_bytes == 0
    }

    pub(crate) fn is_overdrawn(&self) -> bool {
        self.needed_without_space
            .is_some_and(|bytes| self.needed_bytes > bytes + self.step_bytes() / 4)
    }

    pub(crate) fn has_spent_margin(&self) -> bool {
        self.is_overdrawn() && self.unneeded_bytes < self.step_bytes() / 8
    }

    /// A single failure on a disk with space only makes writers wait for the next attempt.
    pub(crate) fn keeps_failing(&self) -> bool {
        self.failures > u32::from(!self.lacks_space())
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        let frees_space = self.running.is_some() || self.is_due() || self.is_compacting;
        let gets_space = frees_space && !self.keeps_failing();
        self.measured_at >= self.log_end() && !gets_space
    }

    pub(crate) fn begin(&mut self, written_bytes: u64) {
        self.running = Some(RunningCheckpoint {
            began_at: written_bytes,
            bytes: 0,
            snapshot_bytes: 0,
            is_requested: std::mem::take(&mut self.is_requested),
            is_saved: false,
        });
    }

    pub(crate) fn copied(&mut self, bytes: u64) {
        if let Some(running) = &mut self.running {
            running.bytes += bytes;
        }
        self.extend(bytes / 2);
    }

    /// Gives writers half a step for the time of the checkpoint's last syncs.
    pub(crate) fn finishing(&mut self) {
        self.extend(self.step_bytes() / 2);
    }

    /// A series of failing checkpoints earns the log nothing.
    fn extend(&mut self, bytes: u64) {
        if !self.keeps_failing() {
            self.pace_end = self.pace_end.saturating_add(bytes);
        }
    }

    /// Counts bytes of a snapshot. Before a checkpoint is due, they only bring it nearer.
    pub(crate) fn exempt(&mut self, bytes: u64) {
        self.snapshot_bytes += bytes;
        if let Some(running) = &mut self.running {
            running.snapshot_bytes += bytes;
        }
        if self.measured_at >= self.due_at {
            self.extend(bytes);
        }
    }

    pub(crate) fn is_overdue(&self) -> bool {
        let late_bytes = self.measured_at.saturating_sub(self.due_at);
        late_bytes > self.step_bytes() + self.checkpoint_bytes / 2 && !self.keeps_failing()
    }

    pub(crate) fn excuse(&mut self, written_bytes: u64) {
        self.pace_end = self.pace_end.max(written_bytes + self.step_bytes());
    }

    pub(crate) fn saved(&mut self, bytes: u64) {
        if let Some(running) = &mut self.running {
            self.checkpoint_began_at = running.began_at;
            self.snapshot_bytes = running.snapshot_bytes;
            running.bytes = 0;
            running.is_saved = true;
        }
        self.checkpoint_bytes = bytes;
        self.failures = 0;
        self.schedule();
        self.pace_end = self.pace_end.max(self.measured_at + self.step_bytes() / 2);
    }

    pub(crate) fn end(&mut self, is_saved: bool) {
        let was_requested = self.running.take().is_some_and(|it| it.is_requested);
        self.is_requested |= was_requested && !is_saved;
        self.failures = if is_saved {
            0
        } else {
            self.failures.saturating_add(1)
        };
    }
}

#[cfg(test)]
#[path = "disk_plan_tests.rs"]
mod tests;
