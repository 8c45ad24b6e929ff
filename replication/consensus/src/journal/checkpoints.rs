//! Writes checkpoints of all groups of a node while the groups run. The journal's older records are then removed.
//!
//! A checkpoint has a part for each group: chunks of the state, then the state's position, the vote and the later entries.
//! All of them show the group at the same moment. The last record before this moment identifies it.

use std::future::ready;
use std::io;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use batchkv_journal::{CheckpointTrigger, CheckpointWriter, Durability};
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::disk::Disk;
use super::group_journal::GroupJournal;
use super::log_writer::LogWriter;
use super::records::{Record, SnapshotPosition};
use crate::dyn_state_machine::DynSnapshot;
use crate::limits::APPEND_BYTES;
use crate::node_groups::NodeGroups;
use crate::raft_log::SharedLog;
use crate::state_machine::{Raft, StateMachineAdapter};
use crate::thread::Thread;
use crate::types::{Entry, Vote, entry_bytes};

/// The pause after each chunk of a checkpoint, which limits the use of the processor and the disk.
const CHUNK_PAUSE: Duration = Duration::from_millis(2);
/// While a group receives a snapshot, its part of a checkpoint waits. It checks again after this time.
const ARRIVAL_PAUSE: Duration = Duration::from_millis(50);
/// Most attempts to copy a state that changes faster than it is copied. The last attempt has no pauses.
const COPY_TRIES_MAX: u32 = 3;
/// The delay after a checkpoint that could not be written.
const CHECKPOINT_PAUSE: Duration = Duration::from_secs(60);

/// Writes checkpoints of one node.
pub(super) struct Checkpoints {
    pub(super) writer: Rc<LogWriter>,
    pub(super) disk: Arc<Disk>,
    pub(super) store: [u8; 16],
    pub(super) durability: Durability,
    /// The length of the checkpoint found at the start.
    pub(super) found_bytes: u64,
}

/// Passes the blocks of a checkpoint to the thread that writes them.
#[derive(Clone)]
pub(crate) struct CheckpointBlocks(mpsc::Sender<Option<Vec<u8>>>);

impl CheckpointBlocks {
    async fn write(&self, group: u32, record: &Record) -> Result<(), String> {
        let mut block = Vec::new();
        record.write(group, &mut block);
        self.send(Some(block)).await
    }

    /// `None` ends the checkpoint.
    async fn send(&self, block: Option<Vec<u8>>) -> Result<(), String> {
        let sent = self.0.send(block).await;
        sent.map_err(|_| "writing it to the disk failed".to_owned())
    }
}

impl Checkpoints {
    /// Writes a checkpoint whenever the journal has grown enough, until the node ends.
    pub(super) async fn run(self, host: Weak<NodeGroups>) {
        let after_bytes = self.durability.checkpoint_after_bytes;
        let mut trigger = CheckpointTrigger::new(after_bytes, self.found_bytes);
        loop {
            let is_due = || trigger.is_due(self.writer.written_bytes());
            if self.writer.wait_until(is_due).await.is_err() {
                return;
            }
            let written_bytes = self.writer.written_bytes();
            let Some(host) = host.upgrade() else { return };
            while host.is_starting() {
                sleep(CHUNK_PAUSE).await;
            }
            match self.save(&host).await {
                Ok(bytes) => trigger.saved(written_bytes, bytes),
                Err(reason) => {
                    (self.durability.notice)(format!(
                        "no checkpoint was written, so the log grows and the next start takes longer: {reason}; the server will retry"
                    ));
                    drop(host);
                    sleep(CHECKPOINT_PAUSE).await;
                }
            }
        }
    }

    /// Writes a checkpoint, and returns its length in bytes.
    async fn save(&self, host: &Rc<NodeGroups>) -> Result<u64, String> {
        let sequence = self.writer.last();
        let (blocks, queue) = mpsc::channel(1);
        let (done, written) = oneshot::channel();
        let (disk, store) = (Arc::clone(&self.disk), self.store);
        let write = move || {
            Ok(async move {
                let _given_up = done.send(write(&disk, store, sequence, queue).await);
            })
        };
        let thread = Thread::start("image".to_owned(), 0, write);
        let _writing = CheckpointThread(thread.map_err(|error| error.to_string())?);
        let copied = self.copy(host, &CheckpointBlocks(blocks)).await;
        let written = written.await;
        let written = written.map_err(|_| "its thread ended in a panic".to_owned())?;
        let bytes = written.map_err(|error| error.to_string());
        let bytes = copied.and(bytes)?;
        self.writer.purge_through(sequence);
        Ok(bytes)
    }

    /// Copies the node's metadata and all its groups.
    async fn copy(&self, host: &Rc<NodeGroups>, blocks: &CheckpointBlocks) -> Result<(), String> {
        blocks.write(0, &Record::Metadata(host.metadata())).await?;
        for (group, left) in host.left() {
            blocks.write(group, &Record::Left(left)).await?;
        }
        for group in host.groups() {
            // If a group has ended meanwhile, a later record says so.
            if let Some(copying) = host.copy(group, blocks.clone())
                && let Err(reason) = copying.await
                && host.groups().contains(&group)
            {
                return Err(format!("group {group}: {reason}"));
            }
        }
        // A checkpoint must not be newer than the log. This record is synced whatever the policy, and so are all before it.
        let last = self.writer.append(0, &Record::Metadata(host.metadata()));
        let safe = self.writer.safe(last).await;
        safe.map_err(|error| error.to_string())?;
        blocks.send(None).await
    }
}

/// Waits for the thread when dropped, because the thread uses the directory.
struct CheckpointThread(Thread);

impl Drop for CheckpointThread {
    fn drop(&mut self) {
        self.0.join();
    }
}

async fn write(
    disk: &Disk,
    store: [u8; 16],
    sequence: u64,
    mut blocks: mpsc::Receiver<Option<Vec<u8>>>,
) -> io::Result<u64> {
    let mut checkpoint = CheckpointWriter::begin(disk, store, sequence)?;
    while let Some(block) = blocks.recv().await {
        match block {
            Some(block) => checkpoint.block(&block)?,
            None => return checkpoint.finish(),
        }
    }
    Err(io::Error::other("the checkpoint was aborted"))
}

/// Writes a group's part of a checkpoint.
pub(crate) async fn copy(
    raft: Raft,
    log: SharedLog,
    blocks: CheckpointBlocks,
) -> Result<(), String> {
    let Some(place) = log.journal().cloned() else {
        return Err("it is not kept on disk".to_owned());
    };
    for tries in 1..=COPY_TRIES_MAX {
        let (moment, mut snapshot) = begin(&raft, &log, &place).await?;
        let pause = (tries < COPY_TRIES_MAX).then_some(CHUNK_PAUSE);
        if !copy_state(place.group, &mut *snapshot, &blocks, pause).await? {
            continue;
        }
        for record in moment.records() {
            blocks.write(place.group, &record).await?;
        }
        if let Some(intact) = place.intact() {
            blocks.write(place.group, &Record::Intact(intact)).await?;
        }
        return Ok(());
    }
    Err("it changes faster than it can be copied".to_owned())
}

/// Waits until the group receives no snapshot, and then returns its position and its state. Recovery reads the later journal
/// records after the checkpoint. If a snapshot had already begun, they would have its end without its beginning.
async fn begin(
    raft: &Raft,
    log: &SharedLog,
    place: &GroupJournal,
) -> Result<(GroupCheckpoint, Box<dyn DynSnapshot>), String> {
    loop {
        let (log, place) = (log.clone(), place.clone());
        let begun = raft.with_state_machine(move |adapter| {
            let is_calm = !place.has_arriving();
            let begin = || {
                (
                    GroupCheckpoint::of(adapter, &log, &place.writer),
                    adapter.snapshot(),
                )
            };
            Box::pin(ready(is_calm.then(begin)))
        });
        match begun.await.map_err(|error| error.to_string())? {
            Some(begun) => return Ok(begun),
            None => sleep(ARRIVAL_PAUSE).await,
        }
    }
}

/// A group at one moment, without the state itself.
struct GroupCheckpoint {
    state: SnapshotPosition,
    vote: Option<Vote>,
    /// Entries below this index are committed.
    committed: u64,
    /// The entries after the state.
    entries: Vec<Entry>,
}

impl GroupCheckpoint {
    fn of(adapter: &StateMachineAdapter, log: &SharedLog, writer: &LogWriter) -> Self {
        let (time_millis, meta) = adapter.standing();
        let (vote, committed, entries) = log.behind(meta.last_log_id);
        let state = SnapshotPosition {
            through: writer.last(),
            time_millis,
            meta,
        };
        Self {
            state,
            vote,
            committed,
            entries,
        }
    }

    fn records(self) -> impl Iterator<Item = Record> {
        let committed = self.committed;
        let entries = in_pieces(self.entries).into_iter();
        { [Record::State(Box::new(self.state))].into_iter() }
            .chain(self.vote.map(Record::Vote))
            .chain(entries.map(move |entries| Record::Entries { committed, entries }))
    }
}

/// Copies the chunks of a state. Returns `false` if the copy was aborted because the state changed too fast.
async fn copy_state(
    group: u32,
    snapshot: &mut dyn DynSnapshot,
    blocks: &CheckpointBlocks,
    pause: Option<Duration>,
) -> Result<bool, String> {
    blocks.write(group, &Record::Begin).await?;
    while let Some(chunk) = snapshot.next().await {
        if chunk.is_empty() {
            return Ok(false);
        }
        blocks.write(group, &Record::Chunk(chunk)).await?;
        if let Some(pause) = pause {
            sleep(pause).await;
        }
    }
    Ok(true)
}

/// Splits entries into parts of about [`APPEND_BYTES`].
fn in_pieces(entries: Vec<Entry>) -> Vec<Vec<Entry>> {
    let mut pieces = vec![Vec::new()];
    let mut bytes = 0;
    for entry in entries {
        bytes += entry_bytes(&entry);
        if bytes > APPEND_BYTES {
            pieces.push(Vec::new());
            bytes = 0;
        }
        if let Some(piece) = pieces.last_mut() {
            piece.push(entry);
        }
    }
    pieces
}
