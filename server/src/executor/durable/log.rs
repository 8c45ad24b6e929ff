//! The log as sessions see it: their writes go into it, and their answers wait for it.

use std::collections::HashSet;
use std::ops::Deref;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::Thread;

use batchkv_journal::{
    CommitRules, CommitSignals, Directory, DiskBudget, Durability, GroupCommit, Journal, LogMark,
    LogRow, SyncPolicy,
};
use batchkv_protocol::Refusal;
use tokio::sync::Notify;

use super::log_record;
use crate::executor::commit_wait::{CommitWait, LogPosition, ReleaseDecision};

/// Upper bound on the bytes of unwritten records while sessions execute more.
const WAITING_BYTES_MAX: usize = 8 << 20;
/// The same while answers are held back. Those records are then written at once, and the next hold lasts accordingly.
const HELD_BYTES_MAX: usize = 1 << 20;
/// The committer syncs after this many written bytes even if no answer waits for it.
const UNSYNCED_BYTES: u64 = 16 << 20;

/// The [`LogPosition`] of executions after the log has failed. Their answers show no write that may be lost.
const ENTERED_FAILED: LogPosition = LogPosition(1);

/// A log, and what only sessions need of it.
pub(super) struct Log<D: Directory> {
    commits: GroupCommit<D, Signals>,
    pub(super) budget: DiskBudget,
    /// Whether records wait for another segment. The committer begins it.
    waits_for_segment: AtomicBool,
    /// Whether the log holds back answers for a while, so that writers wait.
    held: AtomicBool,
    /// Keys whose last write may not survive, once the log has failed.
    lost: OnceLock<HashSet<Box<[u8]>>>,
}

#[derive(Default)]
pub(super) struct Signals {
    /// The committer's thread, once it runs.
    pub(super) committer: OnceLock<Thread>,
    /// Notified when more records are safe.
    notify: Notify,
}

impl CommitSignals for Signals {
    fn work(&self) {
        self.committer.get().map(Thread::unpark);
    }

    fn progress(&self) {
        self.notify.notify_waiters();
    }
}

impl<D: Directory> Deref for Log<D> {
    type Target = GroupCommit<D, Signals>;

    fn deref(&self) -> &Self::Target {
        &self.commits
    }
}

impl<D: Directory> Log<D> {
    pub(super) fn new(journal: Journal<D>, durability: &Durability) -> Self {
        let policy = durability.sync;
        let rules = CommitRules {
            policy,
            // No append wakes the committer. With `always`, `pass` wakes it, and it then writes the records.
            is_written_by_committer: false,
            sync_after_bytes: UNSYNCED_BYTES.min(durability.segment_bytes / 4),
        };
        Self {
            budget: DiskBudget::new(durability, journal.found()),
            commits: GroupCommit::new(journal, rules, Signals::default()),
            waits_for_segment: AtomicBool::new(false),
            held: AtomicBool::new(false),
            lost: OnceLock::new(),
        }
    }

    /// The reason why the log accepts no writes at present, if there is one.
    #[inline]
    pub(super) fn refusal(&self) -> Option<Refusal> {
        match self.fault() {
            Some(_) => Some(Refusal::DiskFailed),
            None => self.is_full().then_some(Refusal::DiskFull),
        }
    }

    /// Whether the store's value of `key` may be lost, because the log has failed.
    pub(super) fn is_lost(&self, key: &[u8]) -> bool {
        let keys = || self.commits.lost().flat_map(log_record::keys);
        let lost = || keys().map(Box::from).collect();
        self.fault().is_some() && self.lost.get_or_init(lost).contains(key)
    }

    /// Appends `rows`, of which there is at least one. The caller executes their operations after
    /// that, and before any later write of their keys is appended.
    ///
    /// # Errors
    /// If the log has failed. The operations must not be executed then.
    pub(super) fn append<'a>(&self, rows: impl Iterator<Item = LogRow<'a>>) -> Result<(), Refusal> {
        let write = |body: &mut Vec<u8>| rows.for_each(|row| row.write(body));
        let appended = self.commits.append(write);
        appended.map(|_| ()).ok_or(Refusal::DiskFailed)
    }

    /// Whether the log may not grow before the checkpoint has advanced.
    pub(super) fn waits_for_checkpoint(&self) -> bool {
        self.budget.must_wait(self.written_bytes())
    }

    /// Starts or ends the delay of answers to writes.
    pub(super) fn hold(&self, held: bool) {
        let was_held = self.held.swap(held, Ordering::AcqRel);
        if was_held && !held {
            self.signals.progress();
        }
    }

    /// Whether records waited for another segment since the last call.
    pub(super) fn needs_segment(&self) -> bool {
        self.waits_for_segment.swap(false, Ordering::AcqRel)
    }
}

impl<D> CommitWait for Log<D>
where
    D: Directory<File: Send + Sync> + Send + Sync,
{
    fn enter(&self) -> LogPosition {
        match self.fault() {
            Some(_) => ENTERED_FAILED,
            None => LogPosition::default(),
        }
    }

    fn mark(&self, entry: LogPosition) -> u64 {
        match entry {
            ENTERED_FAILED => 0,
            _ => self.last(),
        }
    }

    fn pass(&self, written: u64) -> ReleaseDecision {
        let mark = LogMark { written, synced: 0 };
        let decision = self.progress().decide(mark);
        if decision != ReleaseDecision::Later {
            return decision;
        }
        if self.policy() == SyncPolicy::Always {
            // If no record is unwritten, the committer is already syncing those of this mark.
            if self.waiting_bytes() > 0 {
                self.signals.work();
            }
            return decision;
        }
        if self.held.load(Ordering::Acquire) {
            return decision;
        }
        if self.waits_for_checkpoint() {
            self.hold(true);
            self.signals.work();
        } else if !self.write_if_fits(written) {
            self.waits_for_segment.store(true, Ordering::Release);
            self.signals.work();
        }
        self.progress().decide(mark)
    }

    fn notify(&self) -> &Notify {
        &self.signals.notify
    }

    fn has_capacity(&self) -> bool {
        let is_held = self.held.load(Ordering::Relaxed);
        self.waiting_bytes()
            < if is_held {
                HELD_BYTES_MAX
            } else {
                WAITING_BYTES_MAX
            }
    }
}
