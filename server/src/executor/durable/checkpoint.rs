//! Writes a checkpoint of the whole store while the server serves.
//!
//! The copied records, followed by the log records since the checkpoint's begin, give the store's content, in spite of
//! concurrent writes. If the engine has files of its own, the checkpoint only states that the records are in those
//! files.
//!
//! The copy takes a twentieth of a thread's time, and more if it must keep pace with the log.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::thread::{Builder, JoinHandle, sleep};
use std::time::{Duration, Instant};

use batchkv_journal::notice;
use batchkv_journal::{
    CheckpointWriter, CommitSignals as _, Directory as _, Disk, DiskBudget, IN_FILES, LastVersion,
    LogMark, ReleaseDecision,
};
use batchkv_store::{DiskEngine, ExportCursor, Exportable};

use super::DurableShared;
use super::log_record;

/// Length of a block.
const BLOCK_BYTES: usize = 256 << 10;
/// After each block the thread pauses for this many times the block's duration, at most [`PAUSE_MAX`]. A checkpoint
/// thus uses little of a core and of the disk.
const PAUSE_FACTOR: u32 = 19;
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// The least time between two measurements while the log is far from its bound. Each delays the next sync.
const MEASURE_PAUSE_MIN: Duration = Duration::from_millis(10);
/// Time between two looks whether the log is synced.
const SYNC_PAUSE: Duration = Duration::from_millis(5);
/// How long a checkpoint waits for a log that has no disk space. The checkpoint itself takes disk space.
const FULL_TIME_MAX: Duration = Duration::from_secs(3);

/// Writes checkpoints of one store, one after the other.
pub(super) struct Checkpointer<E: Exportable> {
    store: Arc<DurableStore<E>>,
    notice: Arc<dyn Fn(String) + Send + Sync>,
    /// The checkpoint that is being written.
    saving: Option<Saving>,
    /// The earliest time for the next one.
    from: Instant,
    /// The time of the last measurement of the disk, unless a checkpoint has ended since.
    measured: Option<Instant>,
    /// Whether the last one could be written.
    is_saved: bool,
    /// The thread that writes a checkpoint, or has written the last one.
    thread: Option<JoinHandle<()>>,
}

/// A store, and the directory that keeps it.
pub(super) struct DurableStore<E: Exportable> {
    pub(super) shared: Arc<DurableShared<E, Arc<Disk>>>,
    pub(super) partitions: u32,
    pub(super) disk: Arc<Disk>,
    /// The store's id.
    pub(super) id: [u8; 16],
    /// Set when no more checkpoints are needed.
    pub(super) stop: AtomicBool,
}

/// A checkpoint that is being written.
struct Saving {
    began: Instant,
    saved: Receiver<io::Result<()>>,
}

impl<E: Exportable> Checkpointer<E> {
    pub(super) fn new(
        store: Arc<DurableStore<E>>,
        notice: Arc<dyn Fn(String) + Send + Sync>,
    ) -> Self {
        Self {
            store,
            notice,
            saving: None,
            from: Instant::now(),
            measured: None,
            is_saved: true,
            thread: None,
        }
    }

    /// Whether the last checkpoint could be written.
    pub(super) fn is_saved(&self) -> bool {
        self.is_saved
    }

    /// Takes the result of a checkpoint that has ended, measures the disk, and begins the next checkpoint if it is time.
    pub(super) fn advance(&mut self) {
        self.take_result();
        let DurableShared { log, engine, .. } = &*self.store.shared;
        let files = engine.on_disk();
        let is_recent = self
            .measured
            .is_some_and(|at| at.elapsed() < MEASURE_PAUSE_MIN);
        if is_recent && files.is_none() && log.budget.may_pause(log.written_bytes()) {
            return;
        }
        self.measured = Some(Instant::now());
        let garbage_bytes =
            files.map_or(0, |files| files.garbage_bytes(self.store.disk.free_bytes()));
        log.budget.expect_garbage(garbage_bytes);
        let needed_bytes = files.map_or_else(|| engine.live_bytes(), DiskEngine::scratch_bytes);
        log.budget
            .expect_compaction(files.is_some_and(DiskEngine::is_compacting));
        log.budget.measure(&self.store.disk, log, needed_bytes);
        log.budget.check_found_records(needed_bytes);
        if let Some(evictor) = &self.store.shared.eviction.evictor {
            evictor.limit_by_disk(log.budget.space().cache_bytes_max);
        }
        let is_due = log.budget.is_due() || files.is_some_and(DiskEngine::is_due);
        let may_begin = self.saving.is_none() && log.fault().is_none() && !log.is_closed();
        let is_pausing = Instant::now() < self.from && log.budget.keeps_failing();
        if is_due && may_begin && !is_pausing {
            self.begin(garbage_bytes > 0 && log.budget.is_due_early());
        }
    }

    fn take_result(&mut self) {
        let Some(saving) = &self.saving else {
            return;
        };
        let saved = match saving.saved.try_recv() {
            Ok(saved) => saved,
            Err(TryRecvError::Empty) => return,
            Err(TryRecvError::Disconnected) => Err(io::Error::other("its thread ended in a panic")),
        };
        let duration = saving.began.elapsed();
        self.saving = None;
        self.measured = None;
        if let Err(error) = saved {
            return self.not_saved(&error, duration);
        }
        self.is_saved = true;
        self.store.shared.log.budget.end(true);
    }

    /// Starts a thread that writes a checkpoint. A restart reads the checkpoint and then the records after those that
    /// are executed now. `compacts` tells whether an engine also rewrites its files.
    fn begin(&mut self, compacts: bool) {
        let shared = &self.store.shared;
        shared.log.budget.begin(shared.log.written_bytes());
        let sequence = shared.log.last();
        shared.key_locks.pass_all();
        let (sender, saved) = channel();
        let store = Arc::clone(&self.store);
        let save = move || {
            // The receiver is gone if the server has ended.
            let _gone = sender.send(store.save(sequence, compacts));
            store.shared.log.signals.work();
        };
        match Builder::new().name("image".to_owned()).spawn(save) {
            Ok(thread) => {
                self.thread = Some(thread);
                self.saving = Some(Saving {
                    began: Instant::now(),
                    saved,
                });
            }
            Err(error) => self.not_saved(&error, Duration::ZERO),
        }
    }

    fn not_saved(&mut self, reason: &io::Error, duration: Duration) {
        self.store.shared.log.budget.end(false);
        // Reported once, because the attempt may be repeated every second.
        if std::mem::replace(&mut self.is_saved, false) {
            notice!(ERROR, self.notice, "{}", DiskBudget::failure_notice(reason));
        }
        self.from = Instant::now() + self.store.shared.log.budget.retry_pause(duration);
    }
}

impl<E: Exportable> Drop for Checkpointer<E> {
    /// Aborts a checkpoint that is being written, so that its thread does not keep the directory locked.
    fn drop(&mut self) {
        self.store.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _panicked = thread.join();
        }
    }
}

impl<E: Exportable> DurableStore<E> {
    /// Writes a checkpoint, and removes older files. An engine with files flushes all writes up to `sequence` to them.
    fn save(&self, sequence: u64, compacts: bool) -> io::Result<()> {
        let mut checkpoint = CheckpointWriter::begin(&self.disk, self.id, sequence)?;
        checkpoint.block(&LastVersion(self.shared.versions.last()).encode())?;
        match self.shared.engine.on_disk() {
            Some(files) => {
                files.flush(sequence)?;
                checkpoint.block(&IN_FILES)?;
            }
            None => self.copy(&mut checkpoint)?,
        }
        let log = &self.shared.log;
        log.budget.finishing();
        self.sync_log()?;
        log.budget.finish(checkpoint, log)?;
        let files = self.shared.engine.on_disk().filter(|_| compacts);
        files.map_or(Ok(()), DiskEngine::compact)
    }

    /// Copies all records.
    fn copy(&self, checkpoint: &mut CheckpointWriter<'_, Arc<Disk>>) -> io::Result<()> {
        let log = &self.shared.log;
        let mut block = Vec::with_capacity(BLOCK_BYTES);
        let mut began = Instant::now();
        for partition in 0..self.partitions {
            let mut cursor = Some(ExportCursor::default());
            while let Some(from) = cursor {
                let engine = &self.shared.engine;
                cursor = engine.export(partition, &from, BLOCK_BYTES, &mut |key, record| {
                    log_record::row(key, record).write(&mut block);
                });
                if self.stop.load(Ordering::Relaxed) {
                    return Err(io::Error::other("the server is stopping"));
                }
                if block.len() >= BLOCK_BYTES {
                    checkpoint.block(&block)?;
                    log.budget.copied(block.len());
                    block.clear();
                    if log.budget.may_pause(log.written_bytes()) {
                        sleep((began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX));
                    }
                    checkpoint.sync_if_due()?;
                    began = Instant::now();
                }
            }
        }
        match block.is_empty() {
            true => Ok(()),
            false => checkpoint.block(&block),
        }
    }

    /// Waits until the log has on disk what the checkpoint may contain: a checkpoint must not have writes that the log
    /// can still lose.
    fn sync_log(&self) -> io::Result<()> {
        let log = &self.shared.log;
        let (began, synced) = (Instant::now(), log.last());
        log.want_synced(synced);
        loop {
            let is_over = self.stop.load(Ordering::Relaxed)
                || log.is_full() && began.elapsed() > FULL_TIME_MAX;
            match log.progress().decide(LogMark { written: 0, synced }) {
                ReleaseDecision::Now => return Ok(()),
                ReleaseDecision::Later if !is_over => sleep(SYNC_PAUSE),
                _ => return Err(io::Error::other("the log cannot be synced")),
            }
        }
    }
}
