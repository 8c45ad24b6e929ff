//! The persistent state of a node: one journal on disk for all its groups.
//!
//! ```text
//!  consensus thread                                  its own thread
//!  vote, entries, truncation of a group  --.
//!  a snapshot from a leader              --+--> buffer --> write, sync: one for all waiting records  [log_writer]
//!  the node's metadata                   --'                 |
//!  openraft is notified, the vote sent   <--- durable up to -'
//!
//!  periodically a checkpoint of all groups, in the same records; older records are then removed     [checkpoints]
//!  at the start: the checkpoint, then the records after it                                          [restore]
//! ```
//!
//! 1. A vote is sent, an entry counted and a received snapshot used only once its record is durable. A restarted node
//!    therefore keeps its identity.
//! 2. Records of a group are in the order in which its log changed. Each part of a checkpoint names the last record that it
//!    includes. Recovery skips the records up to that one, so none is applied twice.
//! 3. Entries carry the commit index known when they were written. Recovery applies entries up to it while it reads the
//!    journal. A start therefore needs no more memory than a running node.
//! 4. With the sync policies `interval` and `none` a power loss may take the newest entries, and nothing else. All other
//!    records are always synced, together with all records before them. A member detects by the machine's boot id that it may
//!    have lost entries. It does not vote until it has them again (`group`, `eligibility`).
//! 5. If a record cannot be made durable, the groups stop. Nothing is acknowledged that may not survive.
//!
//! Entries stay in memory, as they do without a disk ([`crate::raft_log`]). The journal is only read at the start.

mod checkpoints;
mod copy_backlog;
#[cfg_attr(feature = "simulation", path = "disk_simulation.rs")]
mod disk;
mod disk_state;
mod group_journal;
mod log_writer;
mod records;
mod restore;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinHandle;

use crate::error::StartError;
use crate::monotonic_clock;
use crate::task;
use crate::thread::Thread;
use crate::types::FormerState;

pub use disk_state::DiskState;
pub use restore::{RecoveredJournal, Restore, restore};

#[cfg(test)]
pub(crate) use checkpoints::CheckpointStep;
pub(crate) use checkpoints::{CHUNK_PAUSE, CheckpointBlocks, CheckpointSource, GroupCopy};
pub(crate) use group_journal::{GroupJournal, SnapshotReceiver};
pub(crate) use log_writer::EntrySource;
pub(crate) use records::{Boot, Record, SnapshotPosition};
pub(crate) use restore::PersistentState;

use batchkv_journal::SyncPolicy;
use checkpoints::Checkpoints;
use log_writer::LogWriter;

/// The journal of a running node. Dropping it writes all waiting records.
pub(crate) struct NodeJournal {
    writer: Rc<LogWriter>,
    metadata: RefCell<Bytes>,
    sync: SyncPolicy,
    sync_time: Cell<Option<Duration>>,
    boot: Boot,
    /// Recovered groups that have not been started yet.
    persistent_states: RefCell<BTreeMap<u32, PersistentState>>,
    /// The journals of started groups.
    group_journals: RefCell<BTreeMap<u32, GroupJournal>>,
    tasks: [JoinHandle<()>; 2],
    committing: Thread,
}

impl NodeJournal {
    /// Continues a recovered journal.
    pub(crate) fn start(
        recovered: RecoveredJournal,
        source: &Rc<impl CheckpointSource>,
    ) -> Result<Self, StartError> {
        let store = recovered.journal.store();
        let (writer, committer) = LogWriter::new(
            recovered.journal,
            std::sync::Arc::clone(&recovered.disk),
            &recovered.durability,
            recovered.disk_state,
        );
        let written = writer.last();
        if recovered
            .groups
            .values()
            .any(|persistent| persistent.through > written)
        {
            writer.append(0, &Record::Renewed);
        }
        let sync = recovered.durability.sync;
        let checkpoints = Checkpoints {
            writer: Rc::clone(&writer),
            disk: recovered.disk,
            store,
            durability: recovered.durability,
        };
        for group in recovered.ended {
            writer.append(group, &Record::Forget);
        }
        let committing = Thread::start("commit".to_owned(), 0, || Ok(committer.run()))?;
        let notifying = task::spawn(Rc::clone(&writer).notify());
        let checkpointing = task::spawn(checkpoints.run(Rc::downgrade(source)));
        Ok(Self {
            writer,
            metadata: RefCell::new(recovered.metadata),
            sync,
            sync_time: Cell::default(),
            boot: recovered.boot,
            persistent_states: RefCell::new(recovered.groups),
            group_journals: RefCell::default(),
            tasks: [notifying, checkpointing],
            committing,
        })
    }

    /// Returns the metadata that the node's owner stored.
    pub(crate) fn metadata(&self) -> Bytes {
        self.metadata.borrow().clone()
    }

    /// Replaces the metadata; returns when it is durable.
    pub(crate) async fn save_metadata(&self, metadata: Bytes) -> io::Result<()> {
        self.metadata.replace(metadata.clone());
        let began = monotonic_clock::now();
        let durable = self
            .writer
            .wait_durable(self.writer.append(0, &Record::Metadata(metadata)));
        durable.await?;
        let took = monotonic_clock::now() - began;
        self.sync_time.set(Some(
            self.sync_time.get().map_or(took, |least| least.min(took)),
        ));
        Ok(())
    }

    /// Returns the shortest time that a metadata write took so far, as an estimate of a sync; zero before the first. A single
    /// slow sync does not raise it.
    pub(crate) fn sync_time(&self) -> Duration {
        self.sync_time.get().unwrap_or_default()
    }

    /// Waits for a permanent fault of the journal, and returns its cause.
    pub(crate) async fn fault(&self) -> String {
        self.writer.fault().await
    }

    /// Whether some recovered groups have not been started yet.
    pub(crate) fn is_starting(&self) -> bool {
        !self.persistent_states.borrow().is_empty()
    }

    /// Starts a group: returns its recovered state and its journal. `is_synced` means that all entries of the group are
    /// synced, whatever the policy.
    pub(crate) fn begin(&self, group: u32, is_synced: bool) -> (PersistentState, GroupJournal) {
        let is_weak = self.sync != SyncPolicy::Always;
        let since = (is_weak && !is_synced).then_some(self.boot);
        let persistent = self.persistent_states.borrow_mut().remove(&group);
        let is_new = persistent.is_none();
        let mut persistent = persistent.unwrap_or_default();
        let writer = Rc::clone(&self.writer);
        let journal = GroupJournal::new((writer, group), (since, persistent.intact), is_synced);
        if is_new {
            journal.append(&Record::Start);
        }
        persistent.has_forgotten = match persistent.intact {
            Some(since) => since.is_some_and(|boot| boot != self.boot),
            // An older version wrote the journal; it did not record boot ids.
            None => is_weak && !is_new,
        };
        // A directory that was only used with the policy `always` has lost nothing, and so needs no such record.
        let is_known = persistent.intact == Some(since) || !is_weak && persistent.intact.is_none();
        match persistent.has_forgotten {
            false if !is_known => journal.note_intact(since),
            // Stored for the case that the next start uses another policy.
            true if persistent.intact.is_none() => journal.note_intact(Some(0)),
            _ => {}
        }
        self.group_journals
            .borrow_mut()
            .insert(group, journal.clone());
        (persistent, journal)
    }

    /// Records that a group has ended on this node for good, and that its state is dropped.
    pub(crate) fn forget(&self, group: u32) {
        self.persistent_states.borrow_mut().remove(&group);
        self.group_journals.borrow_mut().remove(&group);
        self.writer.append(group, &Record::Forget);
    }

    /// Records that the node has left a group, and that its state is dropped.
    pub(crate) fn leave(&self, group: u32, left: FormerState) {
        self.group_journals.borrow_mut().remove(&group);
        self.writer.append(group, &Record::Left(left));
    }
}

impl Drop for NodeJournal {
    /// Syncs all appended records, so the next start finds them even after a crash of the machine.
    fn drop(&mut self) {
        self.group_journals
            .take()
            .values()
            .for_each(GroupJournal::end);
        self.tasks.iter().for_each(JoinHandle::abort);
        self.writer.close();
        self.committing.join();
    }
}
