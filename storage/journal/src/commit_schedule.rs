//! When a log is synced, and when it gets its next segment.

use crate::directory::Directory;
use crate::disk_space::DiskSpace;
use crate::durability::SyncPolicy;
use crate::group_commit::{CommitSignals, GroupCommit};
use crate::notice;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time between two attempts to find space for another segment.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(1);

/// What a server tells its operator about a disk.
#[derive(Debug, Clone, Copy)]
pub struct DiskNotices {
    /// There is no space for another segment.
    pub full: &'static str,
    /// How the server goes on after a fault, which precedes this text.
    pub failed: &'static str,
}

/// The schedule of the thread that syncs a log. The thread itself waits, syncs, and tells the time.
pub struct CommitSchedule {
    notices: DiskNotices,
    notice: Arc<dyn Fn(String) + Send + Sync>,
    /// The time by which written records must be synced, if the policy sets an interval.
    sync_due: Option<Instant>,
    /// The time of the next attempt to reserve space for a segment.
    retry_due: Option<Instant>,
    /// The states of the log that were reported last.
    is_full: bool,
    has_failed: bool,
    is_exhausted: bool,
    space: Option<DiskSpace>,
}

impl CommitSchedule {
    /// Passes messages for the operator to `notice`.
    pub fn new(notices: DiskNotices, notice: Arc<dyn Fn(String) + Send + Sync>) -> Self {
        Self {
            notices,
            notice,
            sync_due: None,
            retry_due: None,
            is_full: false,
            has_failed: false,
            is_exhausted: false,
            space: None,
        }
    }

    /// An [exhausted budget](crate::DiskBudget::is_exhausted) is reported and watched like a full disk.
    pub fn set_exhausted(&mut self, is_exhausted: bool) {
        self.is_exhausted = is_exhausted;
    }

    /// Sets the figures for the report of a full disk.
    pub fn set_space(&mut self, space: DiskSpace) {
        self.space = Some(space);
    }

    /// Returns when there will be work without a signal.
    pub fn due(&self) -> Option<Instant> {
        self.sync_due.into_iter().chain(self.retry_due).min()
    }

    /// Whether the log must be synced now.
    pub fn is_sync_due<D: Directory>(
        &mut self,
        log: &GroupCommit<D, impl CommitSignals>,
        now: Instant,
    ) -> bool {
        let (unsynced_bytes, is_enough) = log.unsynced_bytes();
        let due = match log.policy() {
            SyncPolicy::Always => Some(now),
            SyncPolicy::Interval(time) if unsynced_bytes > 0 => {
                Some(self.sync_due.unwrap_or(now + time))
            }
            SyncPolicy::Interval(_) | SyncPolicy::None => None,
        };
        let is_due = is_enough || log.is_sync_wanted() || due.is_some_and(|due| due <= now);
        self.sync_due = due.filter(|_| !is_due);
        is_due
    }

    /// Reserves disk space for the next segment before the current one is full, and reports changes.
    /// `has_space` tells whether the store itself has space.
    pub fn maintain<D: Directory>(
        &mut self,
        log: &GroupCommit<D, impl CommitSignals>,
        directory: &D,
        has_space: bool,
        now: Instant,
    ) {
        if let Some(fault) = log.fault()
            && !std::mem::replace(&mut self.has_failed, true)
        {
            notice!(ERROR, self.notice, "{fault}; {}", self.notices.failed);
        }
        if self.retry_due.is_some_and(|due| now < due) {
            return;
        }
        let prepared = log.prepare(directory, has_space);
        let is_full = (log.is_full() || self.is_exhausted) && log.fault().is_none();
        self.retry_due = (is_full || prepared.is_err()).then(|| now + FULL_DISK_PAUSE);
        if let Err(error) = prepared {
            notice!(ERROR, self.notice, "the next segment is not ready: {error}");
        }
        if std::mem::replace(&mut self.is_full, is_full) != is_full && !self.has_failed {
            if is_full {
                let figures = self.space.map(|it| format!("; {}", it.shortage()));
                let figures = figures.unwrap_or_default();
                notice!(ERROR, self.notice, "{}{figures}", self.notices.full);
            } else {
                notice!(INFO, self.notice, "there is space on the disk again");
            }
        }
    }
}
