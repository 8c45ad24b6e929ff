//! The part of a node's journal that belongs to one group.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use batchkv_journal::LogMark;
use bytes::Bytes;

use super::copy_backlog::CopyBacklog;
use super::log_writer::{EntrySource, LogWriter};
use super::records::{self, Boot, Record, SnapshotPosition};
use crate::dyn_state_machine::{DynSnapshot, DynSnapshotImport};
use crate::types::{Entry, entry_bytes};

/// Appends the records of one group.
#[derive(Clone)]
pub(crate) struct GroupJournal {
    pub(crate) writer: Rc<LogWriter>,
    pub(crate) group: u32,
    pub(crate) copy_backlog: Rc<CopyBacklog>,
    /// Number of snapshots that the group is receiving.
    arriving: Rc<Cell<u32>>,
    /// Whether the last entries that were offered to the full disk were refused.
    has_refused: Rc<Cell<bool>>,
    /// The position of the group's last record.
    last: Rc<Cell<LogMark>>,
    /// Whether all entries of the group are synced, whatever the policy.
    is_synced: bool,
    /// The current boot, if a power loss can take entries that the group has acknowledged.
    since: Option<Boot>,
    /// The last such record of the member in the journal: see [`Record::Intact`].
    intact: Rc<Cell<Option<Option<Boot>>>>,
}

impl GroupJournal {
    /// The parameters are as in the fields.
    pub(super) fn new(
        (writer, group): (Rc<LogWriter>, u32),
        (since, intact): (Option<Boot>, Option<Option<Boot>>),
        is_synced: bool,
    ) -> Self {
        Self {
            intact: Rc::new(Cell::new(intact)),
            writer,
            group,
            copy_backlog: Rc::default(),
            arriving: Rc::default(),
            has_refused: Rc::default(),
            last: Rc::default(),
            is_synced,
            since,
        }
    }

    /// Whether the group is receiving a snapshot, of which the journal has the beginning but not the end.
    pub(crate) fn has_arriving(&self) -> bool {
        self.arriving.get() > 0
    }

    /// See [`LogWriter::is_behind`]. A group whose entries are always synced has few, and never waits.
    pub(crate) fn is_behind(&self, source: EntrySource) -> bool {
        !self.is_synced && (self.copy_backlog.is_full() || self.writer.is_behind(source))
    }

    /// The number of [cancellations](super::DiskState::cancel_proposals) so far.
    pub(crate) fn cancellations(&self) -> u64 {
        if self.is_synced {
            0
        } else {
            self.writer.state.cancellations()
        }
    }

    /// See [`DiskState`](super::DiskState). `are_committed` tells whether the group has committed entries without this member.
    pub(crate) fn refuses_entries(&self, are_committed: bool) -> bool {
        let state = &self.writer.state;
        if self.is_synced || !state.is_full.load(Ordering::Relaxed) {
            return false;
        }
        let budget = &self.writer.budget;
        let is_dispensable = state.is_dispensable(self.group);
        let is_harmful = if are_committed {
            // A backlog may have puts that only the others had space for. If they go on, this member will need a snapshot.
            let space_bytes = budget.space().snapshot_space_bytes();
            let snapshot_bytes = state.snapshot_bytes.load(Ordering::Relaxed);
            space_bytes == 0 || is_dispensable && space_bytes <= snapshot_bytes
        } else {
            // Beyond the margin, one refusal lets the group show that it commits without this member. If it cannot, this member
            // must take the entries, because all later deletes wait for them.
            is_dispensable || budget.has_spent_margin() && !self.has_refused.get()
        };
        let refuses = is_harmful && !state.gains_space_from(self.group);
        self.has_refused.set(refuses);
        refuses
    }

    /// Whether a new snapshot must wait for a checkpoint. On a full disk, the checkpoint may need that snapshot first.
    pub(crate) fn delays_snapshots(&self) -> bool {
        let is_full = self.writer.state.is_full.load(Ordering::Relaxed);
        !self.is_synced && !is_full && self.writer.budget.is_overdue()
    }

    /// Appends a record. Once the returned mark is durable, all earlier records of the group are, too.
    pub(crate) fn append(&self, record: &Record) -> LogMark {
        self.follow(self.writer.append(self.group, record))
    }

    /// Appends entries, of which those below `committed` are committed.
    pub(crate) fn entries(&self, committed: u64, entries: &[Entry]) -> LogMark {
        let is_synced = self.is_synced || entries.iter().any(records::is_synced);
        self.copy_backlog
            .appended(entries.iter().map(entry_bytes).sum());
        let group = (self.group, committed);
        self.follow(self.writer.entries(group, entries, is_synced))
    }

    fn follow(&self, mark: LogMark) -> LogMark {
        self.last.set(self.last.get().and(mark));
        self.last.get()
    }

    /// See [`Record::Intact`].
    pub(super) fn note_intact(&self, since: Option<Boot>) {
        self.intact.set(Some(since));
        self.append(&Record::Intact(since));
    }

    /// Returns the last [`Record::Intact`] in the journal, if there is one.
    pub(crate) fn intact(&self) -> Option<Option<Boot>> {
        self.intact.get()
    }

    /// Records that the member has again every entry that it may have acknowledged.
    pub(crate) fn recovered(&self) {
        self.note_intact(self.since);
    }

    /// Ends the group's records: from now on the group acknowledges nothing.
    pub(super) fn end(&self) {
        if self.since.is_some() && self.intact.get() == Some(self.since) {
            self.note_intact(None);
        }
    }

    /// Replaces the group's state in the journal by a complete snapshot. Returns when it is durable.
    pub(crate) async fn save_snapshot(
        &self,
        mut snapshot: Box<dyn DynSnapshot>,
        state: &SnapshotPosition,
    ) -> io::Result<()> {
        self.append(&Record::Begin);
        while let Some(chunk) = snapshot.next().await {
            if chunk.is_empty() {
                return Err(io::Error::other(
                    "the state was written to while it was copied",
                ));
            }
            let mark = self.append(&Record::Chunk(chunk));
            self.writer.wait_for_capacity(mark).await?;
        }
        let whole = Record::State(Box::new(state.clone()));
        self.writer.wait_durable(self.append(&whole)).await
    }
}

/// A snapshot that is being received, whose chunks are also written to the journal.
pub(crate) struct SnapshotReceiver {
    pub(crate) import: Box<dyn DynSnapshotImport>,
    arriving: Option<IncomingSnapshot>,
}

/// Counts a snapshot as incoming until it is installed or aborted.
struct IncomingSnapshot(GroupJournal);

impl IncomingSnapshot {
    fn begin(journal: &GroupJournal) -> Self {
        journal.arriving.set(journal.arriving.get() + 1);
        journal.append(&Record::Begin);
        Self(journal.clone())
    }
}

impl Drop for IncomingSnapshot {
    fn drop(&mut self) {
        self.0.arriving.set(self.0.arriving.get() - 1);
    }
}

impl SnapshotReceiver {
    /// Begins an empty snapshot. Chunks of an earlier, incomplete one are dropped.
    pub(crate) fn begin(
        import: Box<dyn DynSnapshotImport>,
        journal: Option<&GroupJournal>,
    ) -> Self {
        let arriving = journal.map(IncomingSnapshot::begin);
        Self { import, arriving }
    }

    /// Takes the next chunk; see [`SnapshotImport::take`](crate::SnapshotImport::take).
    pub(crate) async fn take(&mut self, chunk: Bytes) -> Result<(), String> {
        self.import.check_capacity(chunk.len())?;
        // The record is appended before the first await, because another snapshot may begin meanwhile.
        let record = Record::Chunk(chunk.clone());
        let bytes = chunk.len();
        let journal = self.arriving.as_ref().map(|arriving| &arriving.0);
        let appended = journal.map(|journal| (journal, journal.append(&record)));
        self.import.take(chunk).await?;
        if let Some((journal, mark)) = appended {
            // Chunks cannot wait for a checkpoint, which waits for them. So they must not use up the space of entries.
            journal.writer.budget.exempt(bytes);
            let capacity = journal.writer.wait_for_capacity(mark).await;
            capacity.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}
