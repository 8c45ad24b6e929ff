//! Restores a node from its journal when it starts again.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::Arc;

use batchkv_journal::{Durability, Journal, MEMBER, OpenError, Options, Progress, Replay, open};
use bytes::Bytes;
use openraft::EntryPayload;

use super::disk::{self, Disk};
use super::disk_state::DiskState;
use super::records::{Boot, Record, SnapshotPosition};
use crate::limits::APPEND_BYTES;
use crate::memory_log::MemoryLog;
use crate::state_machine::{CommittedEntry, Proposal};
use crate::types::{Entry, FormerState, LogId, SnapshotMeta, StoredMembership, Vote};

/// All groups together keep one part in this many of a segment of applied entries, for followers that lack them: 16 MiB by default.
const APPLIED_PART: u64 = 8;

/// Receives the groups' states while a journal is read. Each error ends the start, and gives the reason.
pub trait Restore {
    /// The last metadata that the node's owner stored: see [`Node::save_metadata`](crate::Node::save_metadata).
    fn metadata(&mut self, metadata: &[u8]) -> Result<(), String>;

    /// A snapshot of `group` begins. Its chunks follow as a [`SnapshotStream`](crate::SnapshotStream) returned them. The
    /// present state stays until [`install`](Self::install).
    fn begin(&mut self, group: u32) -> Result<(), String>;

    /// The next chunk of the snapshot.
    fn chunk(&mut self, group: u32, chunk: Bytes) -> Result<(), String>;

    /// The snapshot is complete, and replaces the present state.
    fn install(&mut self, group: u32) -> Result<(), String>;

    /// A committed entry. The state may already include it.
    fn apply(&mut self, group: u32, entry: CommittedEntry<()>) -> Result<(), String>;

    /// The group no longer has a state.
    fn forget(&mut self, group: u32);
}

/// A recovered journal, with which a node continues.
pub struct RecoveredJournal {
    pub(super) journal: Journal<Arc<Disk>>,
    pub(super) disk: Arc<Disk>,
    pub(super) durability: Durability,
    pub(super) metadata: Bytes,
    pub(super) groups: BTreeMap<u32, PersistentState>,
    /// The former states of groups that the node has left.
    pub(crate) left: BTreeMap<u32, FormerState>,
    /// Groups that have ended, although the journal does not say so yet.
    pub(super) ended: Vec<u32>,
    /// The machine's current boot.
    pub(super) boot: Boot,
    pub(super) disk_state: Arc<DiskState>,
}

impl RecoveredJournal {
    /// Returns the groups that the node had, and whether each had members yet.
    pub fn groups(&self) -> impl Iterator<Item = (u32, bool)> + '_ {
        let is_founded = |persistent: &PersistentState| persistent.log.last().is_some();
        let groups = self.groups.iter();
        groups.map(move |(group, persistent)| (*group, is_founded(persistent)))
    }

    /// Returns the state of the disk, which the running journal keeps current.
    #[must_use]
    pub fn disk_state(&self) -> Arc<DiskState> {
        Arc::clone(&self.disk_state)
    }

    /// Drops all groups, so that the node starts like a new one.
    pub fn forget(&mut self) {
        let groups = std::mem::take(&mut self.groups).into_keys();
        let left = std::mem::take(&mut self.left).into_keys();
        self.ended.extend(groups.chain(left));
    }
}

/// The persistent state of a member in its group.
#[derive(Debug, Default)]
pub(crate) struct PersistentState {
    pub(crate) vote: Option<Vote>,
    /// Its last entry when it left the group before: see [`FormerState`].
    pub(crate) had: Option<LogId>,
    pub(crate) log: MemoryLog,
    /// The last entry and the membership that the state includes.
    pub(crate) meta: SnapshotMeta,
    pub(crate) time_millis: u64,
    /// The last record that tells whether the member has lost entries: see [`Record::Intact`].
    pub(super) intact: Option<Option<Boot>>,
    /// Whether the member may have lost entries that it had acknowledged.
    pub(crate) has_forgotten: bool,
    /// The last record that the group's part of the checkpoint includes.
    pub(super) through: u64,
}

/// Locks the directory of a node and reads its content into `restore`. A directory without a journal belongs to a new node.
///
/// # Errors
/// When the directory cannot be locked or used. Nothing was changed then.
pub fn restore(
    durability: Durability,
    restore: &mut impl Restore,
) -> Result<RecoveredJournal, OpenError> {
    let system = |cause: io::Error| match cause.kind() {
        io::ErrorKind::WouldBlock => OpenError::Another {
            reason: "another process uses it".to_owned(),
        },
        io::ErrorKind::InvalidInput => OpenError::Another {
            reason: cause.to_string(),
        },
        _ => OpenError::System {
            file: "the directory".to_owned(),
            cause,
        },
    };
    let disk = Arc::new(Disk::take(&durability.directory).map_err(system)?);
    let mut store = [0; 16];
    store[..8].copy_from_slice(&RandomState::new().hash_one("store").to_le_bytes());
    store[8..].copy_from_slice(&MEMBER);
    let options = Options {
        store,
        segment_bytes: durability.segment_bytes,
        zeros_bytes: durability.sync.zeros_bytes(),
    };
    let mut reading = JournalReplay {
        restore,
        groups: BTreeMap::new(),
        left: BTreeMap::new(),
        headless: BTreeSet::new(),
        metadata: Bytes::new(),
        applied_bytes_max: (durability.segment_bytes / APPLIED_PART) as usize,
        progress: Progress::new(Arc::clone(&durability.notice)),
    };
    let (journal, _) = open(Arc::clone(&disk), options, &mut reading)?;
    if let Some(group) = reading.headless.first() {
        return Err(OpenError::Refused {
            file: "the log".to_owned(),
            reason: format!("the first record of group {group} is missing"),
        });
    }
    let disk_state = DiskState::default();
    disk_state.expect_checkpoint(journal.found().checkpoint_bytes);
    Ok(RecoveredJournal {
        boot: disk::boot(&disk),
        disk_state: Arc::new(disk_state),
        journal,
        disk,
        durability,
        metadata: reading.metadata,
        groups: reading.groups,
        left: reading.left,
        ended: Vec::new(),
    })
}

struct JournalReplay<'a, R> {
    restore: &'a mut R,
    groups: BTreeMap<u32, PersistentState>,
    left: BTreeMap<u32, FormerState>,
    /// Groups that are missing in the checkpoint, although they began before it. They ended while it was written, so a later
    /// record must say so.
    headless: BTreeSet<u32>,
    metadata: Bytes,
    applied_bytes_max: usize,
    progress: Progress,
}

impl<R: Restore> Replay for JournalReplay<'_, R> {
    fn begin(&mut self, store: [u8; 16], bytes: u64) -> Result<(), String> {
        self.progress.begin(bytes);
        match store.ends_with(&MEMBER) {
            true => Ok(()),
            false => Err("it belongs to a server outside a cluster: omit --cluster, or start with an empty --data-dir and load \
                          this one with `batchkv-admin --hosts HOST:PORT restore DIR`".to_owned()),
        }
    }

    fn block(&mut self, body: &[u8]) -> Result<(), String> {
        self.take(0, body)
    }

    fn record(&mut self, sequence: u64, body: &[u8]) -> Result<(), String> {
        self.take(sequence, body)
    }

    fn progress(&mut self, bytes: u64) {
        self.progress.add(bytes);
    }

    /// Each part of a checkpoint is a consistent state of one group. Earlier versions could finish a checkpoint before the
    /// log was synced.
    fn is_whole_without_log(&self) -> bool {
        true
    }
}

impl<R: Restore> JournalReplay<'_, R> {
    /// Handles a record, or, with sequence number 0, a block of the checkpoint.
    fn take(&mut self, sequence: u64, body: &[u8]) -> Result<(), String> {
        let read = Record::read(Bytes::copy_from_slice(body));
        let (group, record) = read.map_err(|error| error.to_string())?;
        // These two kinds belong to no group.
        if let Record::Metadata(metadata) = record {
            self.restore.metadata(&metadata)?;
            self.metadata = metadata;
            return Ok(());
        }
        if record == Record::Renewed {
            let groups = self.groups.values_mut();
            groups.for_each(|persistent| persistent.through = 0);
            return Ok(());
        }
        let persistent = self.groups.get_mut(&group);
        if sequence > 0 && persistent.is_some_and(|persistent| persistent.has(sequence, &record)) {
            return Ok(());
        }
        match record {
            Record::Start | Record::Forget | Record::Left(_) => {
                self.headless.remove(&group);
                self.groups.remove(&group);
                self.restore.forget(group);
                match record {
                    Record::Start => drop(self.groups.insert(group, PersistentState::default())),
                    Record::Left(left) => drop(self.left.insert(group, left)),
                    _ => drop(self.left.remove(&group)),
                }
                Ok(())
            }
            Record::Begin => self.restore.begin(group),
            Record::Chunk(chunk) => self.restore.chunk(group, chunk),
            Record::State(_) if sequence == 0 => {
                self.groups.insert(group, PersistentState::default());
                self.change(group, record)
            }
            record => self.change(group, record),
        }
    }

    /// Applies a record to the persistent state of a group.
    fn change(&mut self, group: u32, record: Record) -> Result<(), String> {
        let kept_bytes = self.applied_bytes_max / self.groups.len().max(1);
        let Some(persistent) = self.groups.get_mut(&group) else {
            self.headless.insert(group);
            return Ok(());
        };
        match record {
            // The vote in a checkpoint may be newer than that of a record read after it.
            Record::Vote(vote) if persistent.vote <= Some(vote) => persistent.vote = Some(vote),
            Record::Intact(since) => persistent.intact = Some(since),
            Record::Truncate { end } => persistent.log.truncate(end),
            Record::Entries { committed, entries } => {
                let checked = persistent.log.check(&entries);
                checked.map_err(|error| error.to_string())?;
                persistent.log.append(entries);
                persistent.apply(group, committed, self.restore)?;
                persistent.shorten_log(kept_bytes);
            }
            Record::State(state) => {
                self.restore.install(group)?;
                persistent.install(*state);
            }
            Record::Vote(_)
            | Record::Metadata(_)
            | Record::Renewed
            | Record::Start
            | Record::Begin
            | Record::Chunk(_)
            | Record::Forget
            | Record::Left(_) => {}
        }
        Ok(())
    }
}

impl PersistentState {
    /// Whether the group's part of the checkpoint already includes this record.
    ///
    /// Earlier versions could write a checkpoint that was newer than the log after a power loss. They then reused the
    /// sequence numbers that the checkpoint includes. A record that continues where the checkpoint ends was therefore written
    /// after it, and so were all later records.
    fn has(&mut self, sequence: u64, record: &Record) -> bool {
        let next = self.log.last().map_or(0, |id| id.index + 1);
        let goes_on = match record {
            Record::Vote(vote) => self.vote < Some(*vote),
            Record::Entries { entries, .. } => {
                entries.first().is_some_and(|it| it.log_id.index == next)
            }
            _ => false,
        };
        if goes_on {
            self.through = 0;
        }
        sequence <= self.through
    }

    /// Replaces the state by a snapshot, and drops the log up to the snapshot's last entry.
    pub(crate) fn install(&mut self, state: SnapshotPosition) {
        self.through = state.through;
        self.time_millis = self.time_millis.max(state.time_millis);
        self.meta = state.meta;
        if let Some(last) = self.meta.last_log_id {
            self.log.begin_after(last);
        }
    }

    /// Applies the entries below `committed` that were not applied yet.
    fn apply(
        &mut self,
        group: u32,
        committed: u64,
        restore: &mut impl Restore,
    ) -> Result<(), String> {
        loop {
            let from = self.meta.last_log_id.map_or(0, |id| id.index + 1);
            let entries = self.log.read(from, committed.max(from), APPEND_BYTES);
            if entries.is_empty() {
                break;
            }
            for entry in entries {
                self.apply_one(group, entry, restore)?;
            }
        }
        Ok(())
    }

    /// Drops applied entries down to `kept_bytes`, once the log has twice as many.
    fn shorten_log(&mut self, kept_bytes: usize) {
        if self.log.bytes() > 2 * kept_bytes {
            let last = self.log.purgeable(kept_bytes).min(self.meta.last_log_id);
            last.into_iter().for_each(|last| self.log.purge(last));
        }
    }

    fn apply_one(
        &mut self,
        group: u32,
        entry: Entry,
        restore: &mut impl Restore,
    ) -> Result<(), String> {
        let id = entry.log_id;
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => {
                self.meta.last_membership = StoredMembership::new(Some(id), membership);
            }
            EntryPayload::Normal(round) => {
                self.time_millis = self.time_millis.max(round.time_millis);
                let proposals = round.proposals.iter().map(|bytes| Proposal {
                    bytes: bytes.clone(),
                    context: None,
                });
                let committed = CommittedEntry {
                    index: id.index,
                    term: id.leader_id.term,
                    time_millis: self.time_millis,
                    proposals: proposals.collect(),
                };
                restore.apply(group, committed)?;
            }
        }
        self.meta.last_log_id = Some(id);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A receiver without groups.
    struct NoGroups;

    impl Restore for NoGroups {
        fn metadata(&mut self, _: &[u8]) -> Result<(), String> {
            Ok(())
        }

        fn begin(&mut self, _: u32) -> Result<(), String> {
            Ok(())
        }

        fn chunk(&mut self, _: u32, _: Bytes) -> Result<(), String> {
            Ok(())
        }

        fn install(&mut self, _: u32) -> Result<(), String> {
            Ok(())
        }

        fn apply(&mut self, _: u32, _: CommittedEntry<()>) -> Result<(), String> {
            Ok(())
        }

        fn forget(&mut self, _: u32) {}
    }

    #[test]
    fn what_follows_an_image_is_told_by_what_it_says_where_its_number_was_given_twice() {
        let entries = |from, to| Record::Entries {
            committed: 0,
            entries: (from..to)
                .map(|index| Entry {
                    log_id: LogId::new_term_index(1, index),
                    payload: EntryPayload::Blank,
                })
                .collect(),
        };
        let vote = |term| Record::Vote(Vote::new(term, 1));
        for (record, is_behind) in [
            (entries(2, 4), false),
            (entries(4, 5), true),
            (vote(1), false),
            (vote(2), true),
            (Record::Truncate { end: 1 }, false),
        ] {
            let mut persistent = PersistentState {
                vote: Some(Vote::new(1, 1)),
                through: 9,
                ..PersistentState::default()
            };
            if let Record::Entries { entries, .. } = entries(0, 4) {
                persistent.log.append(entries);
            }
            assert_eq!(persistent.has(9, &record), !is_behind, "{record:?}");
            assert_eq!(persistent.has(9, &Record::Begin), !is_behind, "{record:?}");
        }
    }

    #[test]
    fn a_returning_member_keeps_its_vote_and_last_entry() {
        let had = FormerState {
            vote: Vote::new(3, 2),
            last: Some(LogId::new_term_index(3, 4)),
        };
        let left_behind = |records: &[Record]| {
            let mut reading = JournalReplay {
                restore: &mut NoGroups,
                groups: BTreeMap::new(),
                left: BTreeMap::new(),
                headless: BTreeSet::new(),
                metadata: Bytes::new(),
                applied_bytes_max: 1 << 20,
                progress: Progress::new(Arc::new(drop)),
            };
            for (sequence, record) in (1..).zip(records) {
                let mut bytes = Vec::new();
                record.write(7, &mut bytes);
                assert_eq!(reading.take(sequence, &bytes), Ok(()));
            }
            (reading.left.remove(&7), reading.groups.contains_key(&7))
        };
        let (start, left) = (Record::Start, Record::Left(had));
        let records = [start.clone(), left, start, Record::Forget];
        assert_eq!(left_behind(&records[..2]), (Some(had), false));
        assert_eq!(left_behind(&records[..3]), (Some(had), true));
        assert_eq!(left_behind(&records), (None, false));
    }
}
