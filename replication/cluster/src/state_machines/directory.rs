//! The directory as a state machine of its Raft group.

use crate::directory::{Command, CommandRefusal, CommandResult, Directory};
use batchkv_consensus::limits::CHUNK_BYTES;
use batchkv_consensus::{CommittedEntry, SnapshotImport, SnapshotStream, StateMachine};
use bytes::Bytes;
use std::sync::{Arc, Weak};
use tokio::sync::watch;

/// Maximum size of a received directory, in bytes: more than the maximum number of servers and partitions takes.
const DIRECTORY_BYTES_MAX: usize = 4 << 20;

/// One member of the directory's group. The directory is so small that commands are applied directly on the calling
/// thread.
#[derive(Debug)]
pub struct DirectoryMachine {
    directory: Arc<watch::Sender<Arc<Directory>>>,
}

/// A handle to a machine's directory, for the machine that replaces it.
#[derive(Debug)]
pub(crate) struct DirectoryReceiver(Weak<watch::Sender<Arc<Directory>>>);

impl DirectoryMachine {
    /// Creates a machine and a receiver for its changes. `directory` is empty except at a restart.
    #[must_use]
    pub fn new(directory: Directory) -> (Self, watch::Receiver<Arc<Directory>>) {
        let (directory, changes) = watch::channel(Arc::new(directory));
        let directory = Arc::new(directory);
        (Self { directory }, changes)
    }

    /// See [`DirectoryReceiver`].
    #[must_use]
    pub(crate) fn place(&self) -> DirectoryReceiver {
        DirectoryReceiver(Arc::downgrade(&self.directory))
    }

    fn apply_one(&mut self, bytes: &[u8]) -> Result<CommandResult, CommandRefusal> {
        let mut reply = Err(CommandRefusal::Malformed);
        self.directory.send_if_modified(|directory| {
            let before = directory.version();
            reply = directory_after(Arc::make_mut(directory), bytes);
            directory.version() != before
        });
        reply
    }
}

impl DirectoryReceiver {
    /// Creates a machine with the same directory, for another group; `None` if the group on this server has ended.
    pub(crate) fn machine(&self) -> Option<DirectoryMachine> {
        let directory = self.0.upgrade()?;
        Some(DirectoryMachine { directory })
    }

    /// Creates the machine of the directory's next incarnation. It starts with this content and the `last` entries of
    /// this incarnation, which were not applied yet.
    pub(crate) fn reincarnate(&self, last: Vec<CommittedEntry<()>>) -> Option<DirectoryMachine> {
        let mut machine = self.machine()?;
        for proposal in last.iter().flat_map(|entry| &entry.proposals) {
            // The proposers no longer wait for an answer.
            let _reply = machine.apply_one(&proposal.bytes);
        }
        machine
            .directory
            .send_modify(|directory| *directory = Arc::new(directory.reincarnated()));
        Some(machine)
    }
}

/// Executes a committed command.
pub(crate) fn directory_after(
    directory: &mut Directory,
    bytes: &[u8],
) -> Result<CommandResult, CommandRefusal> {
    let command = Command::decode(bytes).map_err(|_| CommandRefusal::Malformed)?;
    directory.apply(command)
}

impl StateMachine for DirectoryMachine {
    type Context = ();
    type Answer = Result<CommandResult, CommandRefusal>;
    type Snapshot = DirectorySnapshot;
    type Import = DirectoryImport;

    const IS_SYNCED: bool = true;

    async fn apply(
        &mut self,
        entries: Vec<CommittedEntry<()>>,
    ) -> Result<Vec<Self::Answer>, String> {
        let mut answers = Vec::new();
        for proposal in entries.into_iter().flat_map(|entry| entry.proposals) {
            let reply = self.apply_one(&proposal.bytes);
            answers.extend(proposal.context.map(|()| reply));
        }
        Ok(answers)
    }

    fn snapshot(&mut self) -> DirectorySnapshot {
        DirectorySnapshot(self.directory.borrow().encode().into())
    }

    fn import(&mut self) -> DirectoryImport {
        DirectoryImport(Vec::new())
    }

    async fn install(&mut self, import: DirectoryImport) -> Result<(), String> {
        let directory = Directory::decode(&import.0).map_err(|error| error.to_string())?;
        self.directory.send_replace(Arc::new(directory));
        Ok(())
    }
}

/// The part of a snapshot that was not sent yet.
#[derive(Debug)]
pub struct DirectorySnapshot(Bytes);

impl SnapshotStream for DirectorySnapshot {
    async fn next(&mut self) -> Option<Bytes> {
        let chunk = self.0.split_to(self.0.len().min(CHUNK_BYTES));
        (!chunk.is_empty()).then_some(chunk)
    }
}

/// The part of a snapshot that was received so far.
#[derive(Debug)]
pub struct DirectoryImport(Vec<u8>);

impl SnapshotImport for DirectoryImport {
    async fn take(&mut self, chunk: Bytes) -> Result<(), String> {
        if self.0.len() + chunk.len() > DIRECTORY_BYTES_MAX {
            return Err(format!(
                "a directory has at most {DIRECTORY_BYTES_MAX} bytes"
            ));
        }
        self.0.extend_from_slice(&chunk);
        Ok(())
    }
}
