//! Snapshots of a replica for another member: streamed in chunks while writes continue.
//!
//! A snapshot contains all records as they are when they are copied. Between them, in order, it contains the writes
//! since the copy began. It ends with the counters and the session table as they are when the last record is copied. So
//! it is exactly the state at *that* entry:
//!
//! - a key without a write since the beginning is copied as it is;
//! - for any other key, the snapshot contains the last write, or a copy that was made after it. The parts are in
//!   chronological order, and the last part of a key is valid.
//!
//! The alternative was a copy of the state at the entry at which the snapshot *began*. That needs the old value of each
//! record that is written before it is copied: a read for each write, and memory for the value. This method needs
//! neither. It works because the state contains its own entry index. The receiver's group continues after the entry at
//! which the snapshot began, and the receiver skips entries up to the snapshot's own. `tests/it/replica/` compares both
//! parts of this with a model. It also shows that the model detects three mutants: a snapshot without the writes made
//! meanwhile, one with the session table of its beginning, and a receiver that does not skip entries.
//!
//! The snapshot contains the results of writes, not log entries: the conditions of an entry were already decided. No
//! write is applied twice.

use super::{Replica, ReplicaState};
use crate::limits::{CHUNK_BYTES, SNAPSHOT_BYTES_MAX};
use batchkv_protocol::record::Record;
use batchkv_protocol::snapshot;
#[cfg(feature = "mutants")]
use batchkv_simulation::mutant::{self, Mutant};
use batchkv_store::{ExportCursor, Exportable};
use std::collections::BTreeMap;

/// Identifies a snapshot of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotId(u64);

/// Why a snapshot was aborted; another one may be started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The receiver fetched too slowly: the writes that wait for it exceed the limit.
    #[error("records were written faster than they were fetched")]
    TooSlow,
    /// The replica has stopped, so it cannot be copied.
    #[error("the replica has stopped")]
    Stopped,
    /// The snapshot has already ended.
    #[error("there is no such snapshot")]
    Unknown,
}

/// The snapshots under way.
#[derive(Debug, Default)]
pub(super) struct SnapshotCursors {
    next: u64,
    snapshots: BTreeMap<SnapshotId, SnapshotCursor>,
}

#[derive(Debug)]
struct SnapshotCursor {
    /// Where the copy continues; `None` once the end is written.
    cursor: Option<ExportCursor>,
    /// Whether the snapshot has the partition's time.
    has_time: bool,
    is_too_slow: bool,
    /// Whether writes are recorded. Those before the first chunk need not be, because they are copied with the records.
    has_begun: bool,
    waiting_bytes_max: usize,
    /// Bytes of writes that were not fetched yet, as if each chunk took the writes first.
    written_bytes: usize,
    /// Whether writes filled more than half of the last chunk.
    is_falling_behind: bool,
    /// Data for the receiver; the part from `fetched` on was not fetched yet.
    waiting: Vec<u8>,
    fetched: usize,
}

impl SnapshotCursors {
    fn insert(&mut self, snapshot: SnapshotCursor) -> SnapshotId {
        let id = SnapshotId(self.next);
        self.next += 1;
        self.snapshots.insert(id, snapshot);
        id
    }

    #[inline]
    pub(super) fn stored(&mut self, key: &[u8], stored: Record<'_>) {
        self.add(|waiting| snapshot::write_record(waiting, key, stored));
    }

    pub(super) fn removed(&mut self, key: &[u8]) {
        self.add(|waiting| snapshot::write_removed(waiting, key));
    }

    /// Adds a write to all snapshots that still copy records.
    #[inline]
    fn add(&mut self, write: impl Fn(&mut Vec<u8>)) {
        for snapshot in self.snapshots.values_mut() {
            if snapshot.has_begun && snapshot.cursor.is_some() {
                let before = snapshot.waiting.len();
                write(&mut snapshot.waiting);
                snapshot.written_bytes += snapshot.waiting.len() - before;
                snapshot.give_up_if_too_slow();
            }
        }
    }
}

impl SnapshotCursor {
    fn begin(has_time: bool) -> Self {
        let mut waiting = Vec::new();
        snapshot::write_begin(&mut waiting);
        Self {
            cursor: Some(ExportCursor::default()),
            has_time,
            is_too_slow: false,
            has_begun: true,
            waiting_bytes_max: SNAPSHOT_BYTES_MAX,
            written_bytes: 0,
            is_falling_behind: false,
            waiting,
            fetched: 0,
        }
    }

    /// Copies records until a full chunk is ready, or all are copied.
    fn fill(&mut self, engine: &impl Exportable, partition: u32, state: &ReplicaState) {
        while self.waiting.len() - self.fetched < CHUNK_BYTES
            && let Some(cursor) = self.cursor.take()
        {
            let spare_bytes = CHUNK_BYTES - (self.waiting.len() - self.fetched);
            let waiting = &mut self.waiting;
            self.cursor = engine.export(partition, &cursor, spare_bytes, &mut |key, stored| {
                snapshot::write_record(waiting, key, stored);
            });
            if self.cursor.is_none() {
                let table = state.sessions.encode();
                #[cfg(feature = "mutants")]
                let table = match mutant::is(Mutant::ImageWithoutStreams) {
                    true => crate::ClientSessions::default().encode(),
                    false => table,
                };
                if self.has_time && state.time != 0 {
                    snapshot::write_time(&mut self.waiting, state.time);
                }
                snapshot::write_end(&mut self.waiting, state.applied, state.version, &table);
            }
        }
    }

    fn give_up_if_too_slow(&mut self) {
        if self.waiting.len() - self.fetched > self.waiting_bytes_max {
            self.is_too_slow = true;
            self.cursor = None;
            self.waiting = Vec::new();
            self.fetched = 0;
        }
    }

    fn fetch(&mut self) -> Option<Vec<u8>> {
        self.is_falling_behind = self.written_bytes > CHUNK_BYTES / 2;
        self.written_bytes = self.written_bytes.saturating_sub(CHUNK_BYTES);
        let waiting = &self.waiting[self.fetched..];
        let chunk = waiting[..waiting.len().min(CHUNK_BYTES)].to_vec();
        self.fetched += chunk.len();
        // The remaining data is moved to the start only when it is no longer than the fetched part.
        if self.fetched >= self.waiting.len() / 2 {
            self.waiting.drain(..self.fetched);
            self.fetched = 0;
        }
        (!chunk.is_empty()).then_some(chunk)
    }
}

impl<E: Exportable> Replica<E> {
    /// Begins a snapshot. From now on, writes are recorded for it until it ends.
    pub fn begin_snapshot(&mut self) -> SnapshotId {
        self.snapshots.insert(SnapshotCursor::begin(true))
    }

    /// Begins a snapshot that takes no memory until its first chunk is fetched. Its receiver may never answer.
    pub(crate) fn begin_lazy_snapshot(&mut self) -> SnapshotId {
        self.snapshots.insert(SnapshotCursor {
            has_begun: false,
            ..SnapshotCursor::begin(true)
        })
    }

    /// Begins a snapshot without the partition's time. No restore uses that, and a tool without deadlines could not read it.
    pub(crate) fn begin_backup(&mut self) -> SnapshotId {
        self.snapshots.insert(SnapshotCursor::begin(false))
    }

    /// Aborts the snapshot once more than `bytes` wait to be fetched.
    pub(crate) fn limit_snapshot(&mut self, id: SnapshotId, bytes: usize) {
        if let Some(snapshot) = self.snapshots.snapshots.get_mut(&id) {
            snapshot.waiting_bytes_max = bytes;
        }
    }

    /// Returns the snapshot's next chunk, of at most [`CHUNK_BYTES`]; `None` after the last one, which ends the
    /// snapshot.
    ///
    /// # Errors
    /// When the snapshot was aborted.
    pub fn next_chunk(&mut self, id: SnapshotId) -> Result<Option<Vec<u8>>, SnapshotError> {
        if self.fault.is_some() {
            return Err(SnapshotError::Stopped);
        }
        let Some(snapshot) = self.snapshots.snapshots.get_mut(&id) else {
            return Err(SnapshotError::Unknown);
        };
        if snapshot.is_too_slow {
            self.end_snapshot(id);
            return Err(SnapshotError::TooSlow);
        }
        snapshot.has_begun = true;
        snapshot.fill(&*self.engine, self.partition, &self.state);
        let chunk = snapshot.fetch();
        if chunk.is_none() {
            self.end_snapshot(id);
        }
        Ok(chunk)
    }

    /// Whether writes filled more than half of the snapshot's last chunk. A reader must not pause then. So each of its
    /// pauses follows half a chunk of copied records, and the size of the state bounds their number.
    #[must_use]
    pub fn is_falling_behind(&self, id: SnapshotId) -> bool {
        let snapshot = self.snapshots.snapshots.get(&id);
        snapshot.is_some_and(|snapshot| snapshot.is_falling_behind)
    }

    /// Ends a snapshot that will not be fetched any further.
    pub(crate) fn end_snapshot(&mut self, id: SnapshotId) {
        self.snapshots.snapshots.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use batchkv_store::Dashmap;

    use super::*;

    #[test]
    fn a_backup_is_the_same_with_and_without_a_committed_time() {
        let bytes = |time, begin: fn(&mut Replica<Dashmap>) -> SnapshotId| {
            let mut replica = Replica::new(Arc::new(Dashmap::new(1, None)), 0);
            replica.state.time = time;
            let id = begin(&mut replica);
            replica.next_chunk(id).unwrap()
        };
        let without_time = bytes(0, Replica::begin_snapshot);
        assert_eq!(bytes(7, Replica::begin_backup), without_time);
        assert_ne!(bytes(7, Replica::begin_snapshot), without_time);
    }
}
