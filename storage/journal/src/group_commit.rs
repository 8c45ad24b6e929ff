//! Group commit: threads append records, and one write and one sync serve all that wait.
//!
//! ```text
//!  append -> tail -> write ------------------> sync
//!                      '- safe with the other    '- safe with the policy `always`
//!                         policies
//! ```
//!
//! One thread, the committer, syncs the log when its [`CommitSchedule`](crate::CommitSchedule) says so. It also writes the
//! records, unless threads that wait for them [do so](GroupCommit::write_if_fits).
//!
//! [`LogProgress::decide`] is the one place that decides when an answer may leave.

use crate::directory::Directory;
use crate::durability::SyncPolicy;
use crate::error::{JournalFault, is_no_space};
use crate::format::FileKind;
use crate::write_buffer::WriteBuffer;
use crate::writer::{Journal, PendingSync, Spare};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// Wakes the threads that use a log.
pub trait CommitSignals {
    /// The committer has work.
    fn work(&self);

    /// More records are safe, or the log has failed.
    fn progress(&self);
}

/// The rules of a log.
#[derive(Debug, Clone, Copy)]
pub struct CommitRules {
    /// When a write is acknowledged.
    pub policy: SyncPolicy,
    /// Whether an append wakes the committer, which then writes the records. Otherwise the threads that wait for the records
    /// write them, or wake the committer.
    pub is_written_by_committer: bool,
    /// After this many written bytes a sync is due even if nothing waits for it, because a sync of many bytes takes long.
    pub sync_after_bytes: u64,
}

/// The records on which an answer depends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogMark {
    /// The last record that must be as safe as the policy demands.
    pub written: u64,
    /// The last record that must be synced, whatever the policy.
    pub synced: u64,
}

impl LogMark {
    /// Returns a mark that covers both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            written: self.written.max(other.written),
            synced: self.synced.max(other.synced),
        }
    }
}

/// Whether answers may be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReleaseDecision {
    /// They may be sent now.
    Now,
    /// Ask again after the next notification.
    Later,
    /// The writes that they show may be lost.
    Never,
}

/// The state of a log at one moment.
#[derive(Debug, Clone, Copy)]
pub struct LogProgress {
    has_failed: bool,
    /// The last record that is as safe as the policy demands.
    safe: u64,
    /// The last synced record.
    durable: u64,
}

impl LogProgress {
    /// Decides about answers that depend on the records of `mark`.
    #[inline]
    #[must_use]
    pub fn decide(&self, mark: LogMark) -> ReleaseDecision {
        match mark.written <= self.safe && mark.synced <= self.durable {
            true => ReleaseDecision::Now,
            false if self.has_failed => ReleaseDecision::Never,
            false => ReleaseDecision::Later,
        }
    }
}

/// A log that many threads append to. Lock order: `files`, then `tail`. The lock of `tail` is held for a shorter time, and
/// never during a call of the system.
pub struct GroupCommit<D: Directory, S> {
    rules: CommitRules,
    /// Wakes the committer and the threads that wait.
    pub signals: S,
    files: Mutex<LogFiles<D>>,
    tail: Mutex<WriteBuffer>,
    /// The last appended record.
    last: AtomicU64,
    /// See [`LogProgress`].
    safe: AtomicU64,
    durable: AtomicU64,
    /// The last record that must be synced, whatever the policy.
    wanted: AtomicU64,
    /// Bytes written so far, including those found after the last checkpoint at the start.
    written_bytes: AtomicU64,
    is_full: AtomicBool,
    is_closed: AtomicBool,
    failure: OnceLock<LogFailure>,
}

/// The files of the log and their state.
struct LogFiles<D: Directory> {
    journal: Journal<D>,
    /// Records that are being written, or wait for space.
    taken: WriteBuffer,
    /// With [`SyncPolicy::Always`], written records that are not synced.
    unsynced: WriteBuffer,
    /// Bytes written since the last sync began.
    unsynced_bytes: u64,
}

struct LogFailure {
    fault: JournalFault,
    /// The records that may be lost.
    records: WriteBuffer,
}

impl<D: Directory, S: CommitSignals> GroupCommit<D, S> {
    /// Continues `journal`.
    pub fn new(journal: Journal<D>, rules: CommitRules, signals: S) -> Self {
        let last = journal.written();
        Self {
            rules,
            signals,
            tail: Mutex::new(journal.tail()),
            last: AtomicU64::new(last),
            safe: AtomicU64::new(last),
            durable: AtomicU64::new(last),
            wanted: AtomicU64::new(0),
            written_bytes: AtomicU64::new(journal.found().record_bytes),
            is_full: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            failure: OnceLock::new(),
            files: Mutex::new(LogFiles {
                taken: journal.tail(),
                unsynced: journal.tail(),
                journal,
                unsynced_bytes: 0,
            }),
        }
    }

    fn files(&self) -> MutexGuard<'_, LogFiles<D>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn tail(&self) -> MutexGuard<'_, WriteBuffer> {
        self.tail.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns when a write is acknowledged.
    pub fn policy(&self) -> SyncPolicy {
        self.rules.policy
    }

    /// Appends a record, whose body `write` appends, and returns its sequence number; `None` after a failure of the log.
    #[inline]
    pub fn append(&self, write: impl FnOnce(&mut Vec<u8>)) -> Option<u64> {
        let mut tail = self.tail();
        // A failure is recorded under the same lock, so nothing is appended after it.
        if self.fault().is_some() {
            return None;
        }
        let is_first = tail.bytes().is_empty();
        let last = tail.append(self.durable.load(Ordering::Relaxed), write);
        self.last.store(last, Ordering::Release);
        drop(tail);
        if is_first && self.rules.is_written_by_committer {
            self.signals.work();
        }
        Some(last)
    }

    /// Returns the sequence number of the last appended record.
    #[inline]
    pub fn last(&self) -> u64 {
        self.last.load(Ordering::Acquire)
    }

    /// Returns the number of appended bytes that no thread has begun to write.
    pub fn waiting_bytes(&self) -> usize {
        self.tail().bytes().len()
    }

    /// Returns the number of bytes written so far, including those found after the last checkpoint at the start.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    /// Returns the present state.
    #[inline]
    pub fn progress(&self) -> LogProgress {
        LogProgress {
            // Read first: after a failure the numbers do not change.
            has_failed: self.fault().is_some(),
            safe: self.safe.load(Ordering::Acquire),
            durable: self.durable.load(Ordering::Acquire),
        }
    }

    /// Whether there is no space for another segment. Only writes that have begun are completed.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Acquire)
    }

    /// Returns the fault that ended the log, if there is one.
    #[inline]
    pub fn fault(&self) -> Option<&JournalFault> {
        self.failure.get().map(|failure| &failure.fault)
    }

    /// Returns the bodies of the records that the failure of the log may have lost.
    pub fn lost(&self) -> impl Iterator<Item = &[u8]> {
        let failure = self.failure.get().into_iter();
        failure.flat_map(|failure| failure.records.bodies())
    }

    /// Makes the committer sync the records up to `sequence`, whatever the policy.
    pub fn want_synced(&self, sequence: u64) {
        self.wanted.fetch_max(sequence, Ordering::AcqRel);
        self.signals.work();
    }

    /// Whether records wait for a sync that does not depend on the policy.
    pub fn is_sync_wanted(&self) -> bool {
        self.wanted.load(Ordering::Acquire) > self.durable.load(Ordering::Acquire)
    }

    /// Returns the number of bytes written since the last sync began, and whether they are enough for a sync.
    pub(crate) fn unsynced_bytes(&self) -> (u64, bool) {
        let bytes = self.files().unsynced_bytes;
        (bytes, bytes >= self.rules.sync_after_bytes)
    }

    pub(crate) fn bytes_until_spare(&self) -> u64 {
        self.files().journal.bytes_until_spare()
    }

    /// Makes new segments so short that `bytes` stay free for the next checkpoint.
    pub(crate) fn keep_free(&self, bytes: u64) {
        self.files().journal.kept_bytes = bytes;
    }

    /// Removes the segments whose records are all at most `through`. No lock is held meanwhile, because each takes up to 0.1 s.
    pub(crate) fn remove_segments(&self, directory: &D, through: u64) -> io::Result<()> {
        loop {
            // A file system may free blocks during any sync, also the log's. So it gets one file at a time.
            directory.sync()?;
            let Some(first) = self.files().journal.replaced_segment(through) else {
                return Ok(());
            };
            match directory.remove(&FileKind::Segment.name(first)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => self.files().journal.forget_segment(first),
            }
        }
    }

    /// Makes the committer end once all appended records are durable. Nothing may be appended afterwards.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.signals.work();
    }

    /// Whether the log is [closed](Self::close).
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Writes the appended records, unless those up to `through` are written. Returns `false` if that needs another segment,
    /// and thus a sync: only the committer syncs.
    pub fn write_if_fits(&self, through: u64) -> bool {
        let mut files = self.files();
        // Another thread may have written the record while this one waited for the lock.
        if through <= self.safe.load(Ordering::Acquire) {
            return true;
        }
        let waiting = files.taken.bytes().len() + self.waiting_bytes();
        let fits = waiting as u64 <= files.journal.writable_bytes();
        if fits {
            // The log's state reports a fault.
            let _fault = self.write(&mut files);
        }
        fits
    }

    /// Writes the appended records, and updates the state accordingly.
    fn write(&self, files: &mut LogFiles<D>) -> Result<(), JournalFault> {
        self.fault().map_or(Ok(()), |fault| Err(fault.clone()))?;
        self.tail().move_to(&mut files.taken);
        let written = files.journal.write(&files.taken);
        // A change of segments syncs the records before it.
        let durable = files.journal.durable();
        self.durable.store(durable, Ordering::Release);
        match written {
            Ok(()) => {}
            Err(JournalFault::Full) => {
                if !self.is_full.swap(true, Ordering::AcqRel) {
                    self.signals.work();
                }
                return Err(JournalFault::Full);
            }
            Err(fault) => return Err(self.fail(files, fault)),
        }
        let bytes = files.taken.bytes().len() as u64;
        if bytes == 0 {
            return Ok(());
        }
        self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
        let before = files.unsynced_bytes;
        files.unsynced_bytes += bytes;
        if self.rules.policy == SyncPolicy::Always {
            files.taken.move_to(&mut files.unsynced);
            return Ok(());
        }
        files.taken.clear();
        self.safe.store(files.journal.written(), Ordering::Release);
        self.signals.progress();
        let enough = self.rules.sync_after_bytes;
        let is_first = before == 0 && self.rules.policy != SyncPolicy::None;
        if is_first || (before < enough && files.unsynced_bytes >= enough) {
            self.signals.work();
        }
        Ok(())
    }

    /// Makes all records durable that were appended before the call. Other threads meanwhile append more.
    ///
    /// # Errors
    /// As [`begin_sync`](Self::begin_sync).
    pub fn make_durable(&self) -> Result<(), JournalFault> {
        match self.begin_sync()? {
            Some(syncing) => self.end_sync(&syncing, syncing.run()),
            None => Ok(()),
        }
    }

    /// Makes the written records durable, and writes no others.
    ///
    /// # Errors
    /// The log's permanent fault.
    pub fn sync_written(&self) -> Result<(), JournalFault> {
        let mut files = self.files();
        files.unsynced_bytes = 0;
        let syncing = files.journal.begin_sync()?;
        drop(files);
        syncing.map_or(Ok(()), |syncing| self.end_sync(&syncing, syncing.run()))
    }

    /// Writes the appended records, and returns the sync that makes them durable; `None` if they are. Only the committer
    /// syncs, and only once at a time.
    ///
    /// # Errors
    /// [`JournalFault::Full`] if there is no space; the appended records then wait. Otherwise the log's permanent fault.
    pub fn begin_sync(&self) -> Result<Option<PendingSync<D::File>>, JournalFault> {
        let mut files = self.files();
        self.write(&mut files)?;
        files.unsynced_bytes = 0;
        files.journal.begin_sync()
    }

    /// Records the result of a sync.
    ///
    /// # Errors
    /// The log's permanent fault.
    pub fn end_sync(
        &self,
        syncing: &PendingSync<D::File>,
        synced: io::Result<()>,
    ) -> Result<(), JournalFault> {
        let mut files = self.files();
        let ended = files.journal.end_sync(syncing, synced);
        let durable = files.journal.durable();
        self.durable.store(durable, Ordering::Release);
        if self.rules.policy == SyncPolicy::Always {
            self.safe.store(durable, Ordering::Release);
        }
        match ended {
            Ok(()) => {
                files.unsynced.clear();
                self.signals.progress();
                Ok(())
            }
            Err(fault) => Err(self.fail(&mut files, fault)),
        }
    }

    /// Ends the log, and returns its fault.
    fn fail(&self, files: &mut LogFiles<D>, fault: JournalFault) -> JournalFault {
        let mut tail = self.tail();
        let mut records = std::mem::replace(&mut files.unsynced, files.journal.tail());
        files.taken.move_to(&mut records);
        tail.move_to(&mut records);
        // The first fault is kept.
        let _known = self.failure.set(LogFailure {
            fault: fault.clone(),
            records,
        });
        drop(tail);
        self.signals.progress();
        self.signals.work();
        fault
    }

    /// Begins the next segment if the current one is nearly full. Other threads write meanwhile.
    ///
    /// # Errors
    /// The log's permanent fault.
    pub fn rotate(&self, directory: &D) -> Result<(), JournalFault> {
        let Some(rotation) = self.files().journal.begin_rotation()? else {
            return Ok(());
        };
        let run = rotation.run(directory);
        let mut files = self.files();
        if let Err(fault) = files.journal.end_rotation(&rotation, run) {
            return Err(self.fail(&mut files, fault));
        }
        drop(files);
        rotation.cut();
        Ok(())
    }

    /// Reserves space for the next segment if it is time for that. Then updates the state: there is space if waiting records can
    /// be written, and if the store has enough, too (`has_space`).
    ///
    /// # Errors
    /// The system's error. The caller tries again.
    pub fn prepare(&self, directory: &D, has_space: bool) -> io::Result<()> {
        if self.fault().is_some() {
            return Ok(());
        }
        let was_full = self.is_full();
        let wanted = self.files().journal.spare_bytes_wanted();
        let mut is_full = !has_space;
        match wanted.map(|bytes| Spare::make(directory, bytes)) {
            None => {}
            Some(Ok(spare)) => self.files().journal.give_spare(spare),
            Some(Err(error)) if is_no_space(&error) => is_full = true,
            Some(Err(error)) => return Err(error),
        }
        let has_space_again = was_full && !is_full;
        // Some file systems reserve nothing, so only a write tells.
        if has_space_again && self.write(&mut self.files()).is_err() {
            return Ok(());
        }
        let (success, failure) = (Ordering::AcqRel, Ordering::Acquire);
        // Another thread may have found the disk full meanwhile.
        let _changed = self
            .is_full
            .compare_exchange(was_full, is_full, success, failure);
        if has_space_again {
            // Answers wait for the records that had no space.
            self.want_synced(self.last());
        }
        Ok(())
    }
}
