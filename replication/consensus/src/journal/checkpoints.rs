//! Writes checkpoints of all groups of a node while the groups run. The journal's older records are then removed.
//!
//! A checkpoint has a snapshot of each group, with the writes made during its copy. The copy pauses only while it keeps up with them,
//! and with the [budget](DiskBudget) of the log.
//! It is synced once 8 MiB are unsynced, because one long fsync would delay the log's.
//! A copy that falls behind its group is not synced: a slow disk would otherwise keep it from catching up.

use std::collections::BTreeMap;
use std::io;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use batchkv_journal::notice;
use batchkv_journal::{CheckpointWriter, CommitSignals as _, DiskBudget, Durability};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::disk::Disk;
use super::log_writer::{Log, LogWriter};
use super::records::Record;
use crate::monotonic_clock;
use crate::thread::Thread;
use crate::types::FormerState;

/// The pause after a chunk of a checkpoint, which limits the use of the processor and the disk.
pub(crate) const CHUNK_PAUSE: Duration = Duration::from_millis(2);

/// The content of a checkpoint: the groups of a node, which the journal does not know.
pub(crate) trait CheckpointSource: 'static {
    /// Whether some group is not running yet.
    fn is_starting(&self) -> bool;

    /// Returns the metadata that the node's owner stored.
    fn metadata(&self) -> Bytes;

    /// Returns the former states of the groups that the node has left.
    fn left(&self) -> BTreeMap<u32, FormerState>;

    fn groups(&self) -> Vec<u32>;

    /// Writes a group's part of the checkpoint, if the group runs.
    fn copy(&self, group: u32, blocks: CheckpointBlocks) -> Option<GroupCopy>;
}

/// Writes one group's part of a checkpoint.
pub(crate) type GroupCopy = LocalBoxFuture<'static, Result<(), String>>;

/// Writes checkpoints of one node.
pub(super) struct Checkpoints {
    pub(super) writer: Rc<LogWriter>,
    pub(super) disk: Arc<Disk>,
    pub(super) store: [u8; 16],
    pub(super) durability: Durability,
}

/// Passes the blocks of a checkpoint to the thread that writes them.
#[derive(Clone)]
pub(crate) struct CheckpointBlocks(mpsc::Sender<CheckpointStep>);

/// A job of the thread that writes a checkpoint.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CheckpointStep {
    Block(Vec<u8>),
    SyncIfDue,
    Finish,
}

impl CheckpointBlocks {
    /// Creates the ends for both threads.
    pub(crate) fn channel() -> (Self, mpsc::Receiver<CheckpointStep>) {
        let (blocks, queue) = mpsc::channel(1);
        (Self(blocks), queue)
    }

    pub(crate) async fn write(&self, group: u32, record: &Record) -> Result<(), String> {
        let mut block = Vec::new();
        record.write(group, &mut block);
        self.send(CheckpointStep::Block(block)).await
    }

    /// Lets the thread [sync a part](CheckpointWriter::sync_if_due) of the checkpoint. Later blocks wait for that.
    pub(crate) async fn sync_if_due(&self) -> Result<(), String> {
        self.send(CheckpointStep::SyncIfDue).await
    }

    async fn send(&self, step: CheckpointStep) -> Result<(), String> {
        let sent = self.0.send(step).await;
        sent.map_err(|_| "writing it to the disk failed".to_owned())
    }
}

impl Checkpoints {
    /// Writes a checkpoint whenever the journal has grown enough, until the node ends.
    pub(super) async fn run(self, source: Weak<impl CheckpointSource>) {
        let mut was_saved = true;
        while self
            .writer
            .wait_until(|| self.writer.budget.is_due())
            .await
            .is_ok()
        {
            let Some(source) = source.upgrade() else {
                return;
            };
            while source.is_starting() {
                self.writer.excuse_checkpoint();
                sleep(CHUNK_PAUSE).await;
            }
            let began = monotonic_clock::now();
            let saved = self.save(&*source).await;
            drop(source);
            self.writer.end_checkpoint(saved.is_ok());
            if let Err(reason) = &saved {
                // Reported once, because the attempt may be repeated every second.
                if was_saved {
                    notice!(
                        ERROR,
                        self.durability.notice,
                        "{}",
                        DiskBudget::failure_notice(reason)
                    );
                }
                let budget = &self.writer.budget;
                let pause = budget.retry_pause(monotonic_clock::now() - began);
                let recovery = self.writer.wait_until(|| !budget.keeps_failing());
                let _recovery_or_end_of_pause = timeout(pause, recovery).await;
            }
            was_saved = saved.is_ok();
        }
    }

    /// Writes a checkpoint, and removes older files.
    async fn save(&self, source: &impl CheckpointSource) -> Result<(), String> {
        self.writer.budget.begin(self.writer.written_bytes());
        let sequence = self.writer.last();
        let (blocks, queue) = CheckpointBlocks::channel();
        let (done, written) = oneshot::channel();
        let (disk, store) = (Arc::clone(&self.disk), self.store);
        let log = Arc::clone(&self.writer.log);
        let budget = Arc::clone(&self.writer.budget);
        let write = move || {
            Ok(async move {
                let written = match CheckpointWriter::begin(&disk, store, sequence) {
                    Ok(checkpoint) => write(checkpoint, queue, &log, &budget).await,
                    Err(error) => Err(error),
                };
                let _given_up = done.send(written);
            })
        };
        let thread = Thread::start("image".to_owned(), 0, write);
        let _writing = CheckpointThread(thread.map_err(|error| error.to_string())?);
        // The copy owns `blocks`, so cancelling it ends the thread before `_writing` joins that thread.
        let copied = self.copy(source, blocks).await;
        let written = written.await;
        let written = written.map_err(|_| "its thread ended in a panic".to_owned())?;
        // An error of the disk also fails the copy, which does not know the cause.
        written.map_err(|error| error.to_string())?;
        copied
    }

    /// Copies the node's metadata and all its groups.
    async fn copy(
        &self,
        source: &impl CheckpointSource,
        blocks: CheckpointBlocks,
    ) -> Result<(), String> {
        blocks
            .write(0, &Record::Metadata(source.metadata()))
            .await?;
        for (group, left) in source.left() {
            blocks.write(group, &Record::Left(left)).await?;
        }
        for group in source.groups() {
            // If a group has ended meanwhile, a later record says so.
            if let Some(copying) = source.copy(group, blocks.clone())
                && let Err(reason) = copying.await
                && source.groups().contains(&group)
            {
                return Err(format!("group {group}: {reason}"));
            }
        }
        self.writer.budget.finishing();
        // A checkpoint must not be newer than the log. This record is synced whatever the policy, and so are all before it.
        let last = self.writer.append(0, &Record::Metadata(source.metadata()));
        let durable = self.writer.wait_durable(last).await;
        durable.map_err(|error| error.to_string())?;
        blocks.send(CheckpointStep::Finish).await
    }
}

/// Waits for the thread when dropped, because the thread uses the directory.
struct CheckpointThread(Thread);

impl Drop for CheckpointThread {
    fn drop(&mut self) {
        self.0.join();
    }
}

/// Executes the steps. The checkpoint is dropped if they end early.
async fn write(
    mut checkpoint: CheckpointWriter<'_, Arc<Disk>>,
    mut steps: mpsc::Receiver<CheckpointStep>,
    log: &Log,
    budget: &DiskBudget,
) -> io::Result<()> {
    while let Some(step) = steps.recv().await {
        match step {
            CheckpointStep::Block(block) => {
                checkpoint.block(&block)?;
                budget.copied(block.len());
                if budget.must_wait(log.written_bytes()) {
                    // Only a measurement releases disk space.
                    log.signals.work();
                }
            }
            CheckpointStep::SyncIfDue => checkpoint.sync_if_due()?,
            CheckpointStep::Finish => return budget.finish(checkpoint, log),
        }
    }
    Ok(())
}

// The simulation has no threads to wait for.
#[cfg(test)]
#[cfg(not(feature = "simulation"))]
#[path = "checkpoints_tests.rs"]
mod tests;
