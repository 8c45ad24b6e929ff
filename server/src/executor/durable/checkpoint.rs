//! Writes a checkpoint of the whole store while the server serves.
//!
//! The copied records, followed by the log records since the checkpoint's begin, give the store's content, in spite of
//! concurrent writes. If the engine has files of its own, the checkpoint only states that the records are in those
//! files.
//!
//! The copy takes a twentieth of a thread's time.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::thread::{Builder, JoinHandle, sleep};
use std::time::{Duration, Instant};

use batchkv_journal::notice;
use batchkv_journal::{
    CheckpointTrigger, CheckpointWriter, CommitSignals as _, Disk, IN_FILES, LastVersion, LogMark,
    ReleaseDecision,
};
use batchkv_store::{ExportCursor, Exportable};

use super::DurableShared;
use super::log_record;

/// Length of a block.
const BLOCK_BYTES: usize = 256 << 10;
/// After each block the thread pauses for this many times the block's duration, at most [`PAUSE_MAX`]. A checkpoint
/// thus uses little of a core and of the disk.
const PAUSE_FACTOR: u32 = 19;
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Time until the next attempt after an engine with files could not flush. Meanwhile further writes must fit into memory.
const FLUSH_PAUSE: Duration = Duration::from_secs(1);
/// Time between two looks whether the log is synced.
const SYNC_PAUSE: Duration = Duration::from_millis(5);
/// How long a checkpoint waits for a log that has no room. The checkpoint itself takes room.
const FULL_TIME_MAX: Duration = Duration::from_secs(3);

/// Writes checkpoints of one store, one after the other.
pub(super) struct Checkpointer<E: Exportable> {
    store: Arc<DurableStore<E>>,
    trigger: CheckpointTrigger,
    notice: Arc<dyn Fn(String) + Send + Sync>,
    /// The checkpoint that is being written.
    saving: Option<Saving>,
    /// The earliest time for the next one.
    from: Instant,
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
    /// The last log record before it.
    sequence: u64,
    /// The length of the log when it began.
    written_bytes: u64,
    /// Its length in the end.
    saved: Receiver<io::Result<u64>>,
}

impl<E: Exportable> Checkpointer<E> {
    pub(super) fn new(
        store: Arc<DurableStore<E>>,
        trigger: CheckpointTrigger,
        notice: Arc<dyn Fn(String) + Send + Sync>,
    ) -> Self {
        Self {
            store,
            trigger,
            notice,
            saving: None,
            from: Instant::now(),
            is_saved: true,
            thread: None,
        }
    }

    /// Whether the last checkpoint could be written.
    pub(super) fn is_saved(&self) -> bool {
        self.is_saved
    }

    /// Takes the result of a checkpoint that has ended, and begins the next one if it is time.
    pub(super) fn advance(&mut self) {
        let store = Arc::clone(&self.store);
        let log = &store.shared.log;
        if let Some(saving) = self.saving.take() {
            match saving.saved.try_recv() {
                Ok(Ok(bytes)) => {
                    self.is_saved = true;
                    self.trigger.saved(saving.written_bytes, bytes);
                    log.purge_through(saving.sequence);
                }
                Ok(Err(error)) => self.not_saved(&error),
                Err(_) => {
                    self.saving = Some(saving);
                    return;
                }
            }
        }
        let is_due = match store.shared.engine.on_disk() {
            Some(files) => files.is_due(),
            None => self.trigger.is_due(log.written_bytes()),
        };
        if is_due && Instant::now() >= self.from && log.fault().is_none() {
            self.begin();
        }
    }

    /// Starts a thread that writes a checkpoint. A restart reads the checkpoint and then the records after those that
    /// are executed now.
    fn begin(&mut self) {
        let shared = &self.store.shared;
        let (sequence, written_bytes) = (shared.log.last(), shared.log.written_bytes());
        shared.key_locks.pass_all();
        let (sender, saved) = channel();
        let store = Arc::clone(&self.store);
        let save = move || {
            // The receiver is gone if the server has ended.
            let _gone = sender.send(store.save(sequence));
            store.shared.log.signals.work();
        };
        match Builder::new().name("image".to_owned()).spawn(save) {
            Ok(thread) => {
                self.thread = Some(thread);
                self.saving = Some(Saving {
                    sequence,
                    written_bytes,
                    saved,
                });
            }
            Err(error) => self.not_saved(&error),
        }
    }

    fn not_saved(&mut self, reason: &io::Error) {
        // Reported once, because the attempt may be repeated every second.
        if std::mem::replace(&mut self.is_saved, false) {
            notice!(
                ERROR,
                self.notice,
                "{}",
                CheckpointTrigger::failure_notice(reason)
            );
        }
        let has_files = self.store.shared.engine.on_disk().is_some();
        let pause = if has_files {
            FLUSH_PAUSE
        } else {
            CheckpointTrigger::RETRY_PAUSE
        };
        self.from = Instant::now() + pause;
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
    /// Writes a checkpoint, and returns its length. An engine with files flushes all writes up to `sequence` to them.
    fn save(&self, sequence: u64) -> io::Result<u64> {
        let mut checkpoint = CheckpointWriter::begin(&self.disk, self.id, sequence)?;
        checkpoint.block(&LastVersion(self.shared.versions.last()).encode())?;
        match self.shared.engine.on_disk() {
            Some(files) => {
                files.flush(sequence)?;
                checkpoint.block(&IN_FILES)?;
            }
            None => self.copy(&mut checkpoint)?,
        }
        self.sync_log()?;
        checkpoint.finish()
    }

    /// Copies all records.
    fn copy(&self, checkpoint: &mut CheckpointWriter<'_, Arc<Disk>>) -> io::Result<()> {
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
                    block.clear();
                    sleep((began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX));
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
