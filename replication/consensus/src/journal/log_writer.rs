//! Writes the journal. Groups append records on the consensus thread; a separate thread writes them, and one sync serves all
//! waiting records.
//!
//! With the sync policies `interval` and `none` a sync runs concurrently with writes. Then only records that are [always
//! synced](Record::is_synced) wait for it.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::pending;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use batchkv_journal::{
    CommitRules, CommitSchedule, CommitSignals, DiskBudget, DiskNotices, Durability, GroupCommit,
    Journal, JournalFault, LogMark, ReleaseDecision, SyncPolicy,
};
use openraft::storage::IOFlushed;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

use super::disk::{self, Disk};
use super::disk_state::DiskState;
use super::records::{Record, write_entries};
use crate::types::{Entry, Types};

/// How many records the chunks of an incoming snapshot may be ahead of the durable ones.
const CHUNKS_AHEAD: u64 = 16;
/// Proposals wait while one part in this many of a segment is unwritten: 4 MiB by default.
const WAITING_PART: u64 = 32;

const NOTICES: DiskNotices = DiskNotices {
    full: "there is no space on the disk for another segment of the log beside a checkpoint",
    failed: "this server no longer votes and acknowledges no writes",
};

pub(super) type Log = GroupCommit<Arc<Disk>, Signals>;

pub(super) struct Signals {
    work: Notify,
    /// The committer has the sender, so its end ends all waits.
    progress: Weak<watch::Sender<()>>,
}

impl CommitSignals for Signals {
    fn work(&self) {
        self.work.notify_one();
    }

    fn progress(&self) {
        if let Some(progress) = self.progress.upgrade() {
            progress.send_replace(());
        }
    }
}

/// The origin of entries that a member is about to append.
#[derive(Debug, Clone, Copy)]
pub(crate) enum EntrySource {
    Proposer,
    Leader,
}

/// The consensus thread's end of the journal. Closing it makes the other thread write the remaining records and end.
pub(crate) struct LogWriter {
    pub(super) log: Arc<Log>,
    pub(super) budget: Arc<DiskBudget>,
    pub(super) state: Arc<DiskState>,
    /// The bytes that may wait to be written before proposals wait, too.
    waiting_bytes_max: u64,
    progress: watch::Receiver<()>,
    /// Openraft's callbacks, in the order of their records.
    waiting: RefCell<VecDeque<(LogMark, IOFlushed<Types>)>>,
}

impl LogWriter {
    /// Creates the ends for both threads.
    pub(super) fn new(
        journal: Journal<Arc<Disk>>,
        disk: Arc<Disk>,
        durability: &Durability,
        state: Arc<DiskState>,
    ) -> (Rc<Self>, LogCommitter) {
        let (sender, progress) = watch::channel(());
        let sender = Arc::new(sender);
        let rules = CommitRules {
            policy: durability.sync,
            is_written_by_committer: true,
            sync_after_bytes: u64::MAX,
        };
        let signals = Signals {
            work: Notify::new(),
            progress: Arc::downgrade(&sender),
        };
        let budget = Arc::new(DiskBudget::new(durability, journal.found()));
        let log = Arc::new(GroupCommit::new(journal, rules, signals));
        let writer = Self {
            log: Arc::clone(&log),
            budget: Arc::clone(&budget),
            state: Arc::clone(&state),
            waiting_bytes_max: durability.segment_bytes / WAITING_PART,
            progress,
            waiting: RefCell::default(),
        };
        let committer = LogCommitter {
            log,
            budget,
            disk,
            schedule: CommitSchedule::new(NOTICES, Arc::clone(&durability.notice)),
            state,
            _progress: sender,
        };
        (Rc::new(writer), committer)
    }

    fn write(&self, is_synced: bool, write: impl FnOnce(&mut Vec<u8>)) -> LogMark {
        // After a fault nothing is appended, and no wait for the mark succeeds.
        let written = self.log.append(write).unwrap_or(u64::MAX);
        let synced = if is_synced { written } else { 0 };
        if is_synced {
            self.log.want_synced(written);
        }
        LogMark { written, synced }
    }

    /// Appends a record.
    pub(crate) fn append(&self, group: u32, record: &Record) -> LogMark {
        self.write(record.is_synced(), |out| record.write(group, out))
    }

    /// Appends a record of entries; those below `committed` are committed. `is_synced` tells whether they must be synced
    /// whatever the policy.
    pub(crate) fn entries(
        &self,
        (group, committed): (u32, u64),
        entries: &[Entry],
        is_synced: bool,
    ) -> LogMark {
        self.write(is_synced, |out| {
            write_entries(out, group, committed, entries);
        })
    }

    /// Returns the sequence number of the last appended record.
    pub(crate) fn last(&self) -> u64 {
        self.log.last()
    }

    /// Returns the number of bytes written so far, including those found after the last checkpoint at the start.
    pub(super) fn written_bytes(&self) -> u64 {
        self.log.written_bytes()
    }

    /// Waits until `is_over` holds, which depends on the journal's progress.
    ///
    /// # Errors
    /// When the thread that writes has ended.
    pub(super) async fn wait_until(&self, is_over: impl Fn() -> bool) -> io::Result<()> {
        let mut progress = self.progress.clone();
        let ended = |_| io::Error::other("the journal has ended");
        let waited = progress.wait_for(|()| is_over()).await;
        waited.map(drop).map_err(ended)
    }

    /// Waits until the records of `mark` are durable.
    ///
    /// # Errors
    /// When a fault prevents that.
    pub(crate) async fn wait_durable(&self, mark: LogMark) -> io::Result<()> {
        let decide = || self.log.progress().decide(mark);
        self.wait_until(|| decide() != ReleaseDecision::Later)
            .await?;
        self.outcome(decide())
    }

    fn outcome(&self, decision: ReleaseDecision) -> io::Result<()> {
        match (decision, self.log.fault()) {
            (ReleaseDecision::Never, Some(fault)) => Err(io::Error::other(fault.to_string())),
            _ => Ok(()),
        }
    }

    /// Delays the sender of a snapshot while its chunks are far ahead of the disk.
    ///
    /// # Errors
    /// As [`Self::wait_durable`].
    pub(crate) async fn wait_for_capacity(&self, mark: LogMark) -> io::Result<()> {
        let written = mark.written.saturating_sub(CHUNKS_AHEAD);
        self.wait_durable(LogMark { written, synced: 0 }).await
    }

    /// Waits for a permanent fault, and returns its cause.
    pub(super) async fn fault(&self) -> String {
        let fault = || self.log.fault();
        let _ended = self.wait_until(|| fault().is_some()).await;
        match fault() {
            Some(fault) => fault.to_string(),
            None => pending().await,
        }
    }

    /// Notifies openraft once the records of `mark` are durable. Within a group no later mark may become durable before an
    /// earlier one.
    pub(crate) fn when_durable(&self, mark: LogMark, callback: IOFlushed<Types>) {
        self.waiting.borrow_mut().push_back((mark, callback));
    }

    /// Notifies the waiting callbacks, as long as the writer lives.
    pub(super) async fn notify(self: Rc<Self>) {
        let mut progress = self.progress.clone();
        while progress.changed().await.is_ok() {
            // One state for all of them, so that they end in order.
            let now = self.log.progress();
            let is_over = |(mark, _): &(LogMark, _)| now.decide(*mark) != ReleaseDecision::Later;
            let waiting = self.waiting.take().into_iter();
            let (over, waiting): (VecDeque<_>, VecDeque<_>) = waiting.partition(is_over);
            self.waiting.replace(waiting);
            for (mark, callback) in over {
                callback.io_completed(self.outcome(now.decide(mark)));
            }
        }
    }

    /// Whether more entries must wait for the disk or for a checkpoint. Those of other leaders have a higher limit than a member's own
    /// proposals: a follower that falls behind would need a snapshot.
    pub(crate) fn is_behind(&self, source: EntrySource) -> bool {
        let grace_bytes = match source {
            EntrySource::Proposer => 0,
            EntrySource::Leader if self.state.is_newly_full() => return true,
            EntrySource::Leader => 2 * self.waiting_bytes_max,
        };
        let waiting_bytes = self.log.waiting_bytes() as u64;
        let log_bytes = self.written_bytes() + waiting_bytes;
        let is_writing = !self.log.is_full() && self.log.fault().is_none();
        // There is no grace for the disk space that the checkpoint needs.
        let waits_for_checkpoint = self.budget.must_wait(log_bytes)
            && (self.budget.must_wait(log_bytes.saturating_sub(grace_bytes))
                || self.budget.lacks_space());
        is_writing && (waits_for_checkpoint || waiting_bytes > self.waiting_bytes_max + grace_bytes)
    }

    /// Whether a checkpoint is so far ahead of the log that it may pause.
    pub(crate) fn may_pause(&self) -> bool {
        self.budget.may_pause(self.written_bytes())
    }

    /// See [`DiskBudget::excuse`].
    pub(crate) fn excuse_checkpoint(&self) {
        self.budget.excuse(self.written_bytes());
    }

    pub(super) fn end_checkpoint(&self, is_saved: bool) {
        self.budget.end(is_saved);
        self.log.signals.work();
    }

    pub(super) fn close(&self) {
        self.log.close();
    }
}

/// The writing thread's end of the journal.
pub(super) struct LogCommitter {
    log: Arc<Log>,
    budget: Arc<DiskBudget>,
    disk: Arc<Disk>,
    schedule: CommitSchedule,
    state: Arc<DiskState>,
    _progress: Arc<watch::Sender<()>>,
}

impl LogCommitter {
    /// Runs until the other end is closed. All appended records are then synced, or there is a permanent fault.
    pub(super) async fn run(mut self) {
        let log = Arc::clone(&self.log);
        loop {
            let (is_closed, now) = (log.is_closed(), Instant::now().into_std());
            let is_always = log.policy() == SyncPolicy::Always;
            let fits = is_always || log.write_if_fits(log.last());
            if is_closed || !fits || self.schedule.is_sync_due(&log, now) {
                // The log's state reports a fault.
                let _fault = self.sync(!is_always).await;
            }
            self.maintain(now);
            if is_closed || log.fault().is_some() {
                return;
            }
            let work = log.signals.work.notified();
            let latest = Instant::now() + DiskBudget::MEASURE_PAUSE;
            let due = self
                .schedule
                .due()
                .map_or(latest, |due| latest.min(due.into()));
            let _elapsed = timeout_at(due, work).await;
        }
    }

    /// Measures the disk, prepares the next segment, and publishes the state.
    fn maintain(&mut self, now: std::time::Instant) {
        let snapshot_bytes = self.state.snapshot_bytes.load(Ordering::Relaxed);
        let checkpoint_bytes = self.state.checkpoint_bytes.load(Ordering::Relaxed);
        self.budget.expect_snapshot(snapshot_bytes);
        if self.state.take_checkpoint_request() {
            self.budget.request_checkpoint();
        }
        self.budget.measure(&self.disk, &self.log, checkpoint_bytes);
        // `snapshot_bytes` is 0 until the node's owner reports its records. Until then `checkpoint_bytes` is the last checkpoint's length.
        if snapshot_bytes > 0 {
            self.budget.check_found_records(checkpoint_bytes);
        }
        let space = self.budget.space();
        self.state.publish(space, self.budget.has_request());
        self.schedule.set_space(space);
        if self.budget.is_due() {
            self.log.signals.progress();
        }
        let is_exhausted = self.budget.is_exhausted();
        self.schedule.set_exhausted(is_exhausted);
        self.schedule.maintain(&self.log, &self.disk, true, now);
        self.state
            .is_log_full
            .store(self.log.is_full(), Ordering::Relaxed);
        self.state.set_full(self.log.is_full() || is_exhausted);
    }

    /// Writes the appended records and syncs them. With `is_beside` later records are written meanwhile.
    async fn sync(&self, is_beside: bool) -> Result<(), JournalFault> {
        let log = &self.log;
        let Some(syncing) = log.begin_sync()? else {
            return Ok(());
        };
        let syncing = Arc::new(syncing);
        let mut running = pin!(disk::sync(Arc::clone(&syncing), is_beside));
        let synced = loop {
            tokio::select! {
                biased;
                synced = &mut running => break synced,
                () = log.signals.work.notified(), if is_beside => {
                    let _fits = log.write_if_fits(log.last());
                }
            }
        };
        if is_beside {
            // A record that was written meanwhile may need another sync.
            log.signals.work();
        }
        log.end_sync(&syncing, synced)
    }
}
