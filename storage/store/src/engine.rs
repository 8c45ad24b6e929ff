//! The traits that a storage engine implements, and the types that callers pass to it.

use crate::earliest_deadline::EarliestDeadline;
use crate::keyspace::{Keyspace, KeyspaceCounter};
use batchkv_protocol::record::{Effect, Meta, Record};
use batchkv_protocol::{Answer, AnswerSink, Counters, Key, Operation, Position, Refusal};
use std::io;

/// The most operations in a chunk: enough for their cache misses to overlap. Chunks of 32 or fewer are slower.
pub const CHUNK_OPERATIONS: usize = 64;

/// One operation of a chunk, and its place in its request.
#[derive(Debug, Clone, Copy)]
pub struct ChunkOperation<'a> {
    /// The place in the request that the answer belongs to.
    pub position: Position,
    /// The key's partition: the group's header names it, and validation has checked it.
    pub partition: u32,
    /// The operation itself.
    pub operation: Operation<'a>,
}

impl<'a> ChunkOperation<'a> {
    /// An operation that no request has numbered. Its answer gets the position `number` in group 0.
    #[inline]
    #[must_use]
    pub fn ungrouped(number: usize, partition: u32, operation: Operation<'a>) -> Self {
        Self {
            position: Position {
                group: 0,
                operation: number as u32,
            },
            partition,
            operation,
        }
    }
}

/// The number of records in a store, and the memory that it uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of records. For an engine [on disk](DiskEngine) it is an estimate: a put does not search the files, so it
    /// counts as a new record unless its key is cached.
    pub records: u64,
    /// Bytes of the slabs and tables, with the free blocks between records; for an engine on disk, only those in memory. An
    /// engine's memory limit applies to this number.
    pub memory_bytes: u64,
}

/// A concurrent map from keys to values that executes chunks of operations.
///
/// Each operation is atomic and linearizable per key, and takes effect within the call that applies it. Operations of one chunk
/// on the same key take effect in order. A chunk as a whole is not atomic. Any number of threads may apply chunks at the same
/// time, also to the same partitions.
pub trait Engine: Send + Sync + 'static {
    /// Applies `chunk` in order and passes each answer to `answers`. It stops before the first operation whose answer has no
    /// space there, without applying that operation. Returns the number of applied operations. Counts executed and refused
    /// operations in `counters`.
    ///
    /// The caller guarantees that keys and values keep the protocol's limits, and that every `partition` is below the number of
    /// partitions that the engine was created for. The call ignores deadlines, and refuses updates and listings.
    fn apply(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize
    where
        Self: Sized;

    /// As [`apply`](Self::apply), but `delegate` executes updates, listings, and gets of expired records.
    fn apply_with<A: AnswerSink>(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> usize
    where
        Self: Sized,
    {
        let _ = delegate;
        self.apply(chunk, answers, counters)
    }

    /// Locks the key, passes its record to `decide`, and applies the effect. The value is a copy in `buffer`. `decide` must not call
    /// the engine. A record with a version may exceed the memory limit if its value does not grow.
    ///
    /// # Errors
    /// Why the record stays as it is.
    fn modify<'b>(
        &self,
        partition: u32,
        key: Key<'_>,
        buffer: &'b mut Vec<u8>,
        decide: impl FnOnce(Option<Record<'b>>) -> Effect<'b>,
    ) -> Result<(), Refusal>
    where
        Self: Sized;

    /// Begins to load the records of at most one chunk into the processor's cache.
    fn prefetch(&self, chunk: &[ChunkOperation<'_>]) {
        let _ = chunk;
    }

    /// Counts the records and the memory; exact while no operation is being applied.
    fn usage(&self) -> Usage;

    /// As [`Usage::memory_bytes`], and cheap enough for every chunk that writes. It may leave out free blocks that threads cache.
    fn memory_bytes(&self) -> u64 {
        self.live_bytes()
    }

    /// Upper bounds: the free blocks that other threads cache may count as used. It reads nothing that they change with each operation.
    fn memory_bounds(&self) -> MemoryUse {
        MemoryUse::of(self)
    }

    /// The part of [`Usage::memory_bytes`] that holds records and tables, without the memory that is free for new records.
    /// The call is cheap enough for every chunk that writes.
    fn live_bytes(&self) -> u64 {
        self.usage().memory_bytes
    }

    /// The memory of versions that reads have assigned. It raises the memory limit by as much.
    fn read_version_bytes(&self) -> u64 {
        0
    }

    /// Takes the callers' counts of expired records.
    fn keyspace_counter(&self) -> Option<&KeyspaceCounter> {
        None
    }
}

/// [`Engine::live_bytes`] and [`Engine::memory_bytes`].
#[derive(Debug, Clone, Copy)]
pub struct MemoryUse {
    pub(crate) live_bytes: u64,
    pub(crate) memory_bytes: u64,
}

impl MemoryUse {
    pub(crate) fn of(engine: &(impl Engine + ?Sized)) -> Self {
        Self {
            live_bytes: engine.live_bytes(),
            memory_bytes: engine.memory_bytes(),
        }
    }
}

/// The part of a chunk that needs a clock, versions or a log. The engine holds no lock while the delegate executes.
pub trait Delegate<A> {
    /// The time for deadlines, in milliseconds since 1970. The engine asks only when it meets a deadline.
    fn now(&mut self) -> u64;

    /// Executes an update, a listing, or a get that has found an expired record. Returns `false` if the chunk ends before it.
    fn execute(
        &mut self,
        placed: &ChunkOperation<'_>,
        answers: &mut A,
        counters: &mut Counters,
    ) -> bool;
}

impl<A> dyn Delegate<A> + '_ {
    #[inline]
    pub(crate) fn is_expired(&mut self, meta: Meta) -> bool {
        meta.deadline != 0 && meta.is_expired(self.now())
    }
}

/// Hides expired records, and refuses updates and listings.
#[derive(Debug, Clone, Copy)]
pub struct PlainOnly {
    /// The time for deadlines. At 0 no record is expired.
    pub now: u64,
}

impl<A: AnswerSink> Delegate<A> for PlainOnly {
    fn now(&mut self) -> u64 {
        self.now
    }

    fn execute(
        &mut self,
        placed: &ChunkOperation<'_>,
        answers: &mut A,
        counters: &mut Counters,
    ) -> bool {
        if !placed.operation.is_plain() {
            return answer_refused(placed.position, Refusal::NoUpdates, answers, counters);
        }
        let fits = answers.answer(placed.position, Answer::Missing);
        counters.gets += u64::from(fits);
        fits
    }
}

/// Collects the keys that [`Exportable::keys`] finds.
pub struct KeyPage<'a> {
    pub(crate) prefix: &'a [u8],
    pub(crate) keys_max: usize,
    is_wanted: &'a mut dyn FnMut(Meta) -> bool,
    bytes: usize,
    /// If present, it takes the keys in place of `keys`.
    packed: Option<PackedKeys>,
    /// The keys so far.
    pub keys: Vec<(Box<[u8]>, Meta)>,
}

impl<'a> KeyPage<'a> {
    /// A page is full with this many bytes of keys. With one more key and a cursor it still fits an answer.
    const FULL_BYTES: usize = 256 << 10;

    /// An empty page for up to `keys_max` keys that begin with `prefix`. `is_wanted` may see a record more than once.
    pub fn new(
        prefix: &'a [u8],
        keys_max: usize,
        is_wanted: &'a mut dyn FnMut(Meta) -> bool,
    ) -> Self {
        Self {
            prefix,
            keys_max,
            is_wanted,
            bytes: 0,
            packed: None,
            keys: Vec::new(),
        }
    }

    pub(crate) fn wants(&mut self, key: &[u8], meta: Meta) -> bool {
        // With AVX-512, comparing no bytes at the dangling address of an empty prefix takes as long as a cache miss.
        let has_prefix = self.prefix.is_empty() || key.starts_with(self.prefix);
        has_prefix && (self.is_wanted)(meta)
    }

    /// Adds the key if it is wanted.
    pub(crate) fn offer(&mut self, key: &[u8], meta: Meta) {
        if self.wants(key, meta) {
            self.bytes += key.len();
            match &mut self.packed {
                Some(packed) => packed.push(key, meta),
                None => self.keys.push((key.into(), meta)),
            }
        }
    }

    /// As [`new`](Self::new), for a caller of [`into_packed`](Self::into_packed).
    pub(crate) fn packed(
        prefix: &'a [u8],
        keys_max: usize,
        is_wanted: &'a mut dyn FnMut(Meta) -> bool,
    ) -> Self {
        Self {
            packed: Some(PackedKeys::default()),
            ..Self::new(prefix, keys_max, is_wanted)
        }
    }

    pub(crate) fn into_packed(self) -> PackedKeys {
        let mut keys = self.packed.unwrap_or_default();
        // The engine of another crate can only fill the public field.
        for (key, meta) in &self.keys {
            keys.push(key, *meta);
        }
        keys
    }

    pub(crate) fn count(&self) -> usize {
        self.keys.len() + self.packed.as_ref().map_or(0, PackedKeys::count)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.count() >= self.keys_max || self.bytes >= Self::FULL_BYTES
    }
}

/// The keys of a page in one buffer, for walks over so many that an allocation for each would show.
#[derive(Debug, Default)]
pub struct PackedKeys {
    bytes: Vec<u8>,
    /// For each key, its end in `bytes`.
    ends: Vec<(usize, Meta)>,
}

impl PackedKeys {
    /// Up to `keys_max` keys with `prefix` from `cursor` on, and the cursor to continue from.
    ///
    /// # Errors
    /// As [`Exportable::keys`].
    pub fn read(
        engine: &dyn Exportable,
        partition: u32,
        cursor: &ExportCursor,
        prefix: &[u8],
        keys_max: usize,
    ) -> Result<(Self, Option<ExportCursor>), Refusal> {
        let mut all = |_| true;
        let mut page = KeyPage::packed(prefix, keys_max, &mut all);
        let next = engine.keys(partition, cursor, &mut page)?;
        Ok((page.into_packed(), next))
    }

    /// The number of keys.
    pub(crate) fn count(&self) -> usize {
        self.ends.len()
    }

    /// The key with this number, ready for a hash.
    #[inline]
    pub(crate) fn get(&self, number: usize) -> (Key<'_>, Meta) {
        let start = number
            .checked_sub(1)
            .map_or(0, |before| self.ends[before].0);
        let (end, meta) = self.ends[number];
        let key = Key::within(&self.bytes, start, end - start);
        (key.expect("the buffer has each key"), meta)
    }

    #[inline]
    pub(crate) fn push(&mut self, key: &[u8], meta: Meta) {
        self.bytes.extend_from_slice(key);
        self.ends.push((self.bytes.len(), meta));
    }

    /// The keys in the order in which they were found.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Meta)> {
        let mut start = 0;
        self.ends
            .iter()
            .map(move |&(end, meta)| (&self.bytes[std::mem::replace(&mut start, end)..end], meta))
    }
}

/// An engine whose partitions can be moved and saved while it serves.
pub trait Exportable: Engine {
    /// Passes the records of `partition` to `sink`, expired ones too, from `cursor` on. The engine's order of records never changes.
    /// A call passes as many records as have `limit_bytes` together, and at least one if it finds any. Returns the cursor to
    /// continue from, `None` after the last record.
    ///
    /// Writes continue meanwhile, and nothing is locked while `sink` works. A record that exists from the start of the export to
    /// its end is passed exactly once, with a value that it had in between. So the exported records, followed by the writes since
    /// the export's start in their order, give the partition's content. The work of a call is bounded: it may end before it has
    /// found a record.
    fn export(
        &self,
        partition: u32,
        cursor: &ExportCursor,
        limit_bytes: usize,
        sink: &mut dyn FnMut(&[u8], Record<'_>),
    ) -> Option<ExportCursor>;

    /// As [`export`](Self::export), but fills `page` with keys, and copies no value.
    ///
    /// # Errors
    /// When the engine's files cannot be read.
    fn keys(
        &self,
        partition: u32,
        cursor: &ExportCursor,
        page: &mut KeyPage<'_>,
    ) -> Result<Option<ExportCursor>, Refusal>;

    /// Passes a part of the keys of `partition` to `sink`. The keys lie evenly on a circle of 2^64 places, and the part has `length`
    /// places from `start` on. So threads can read different parts without a cursor.
    ///
    /// Any key may be left out. An engine that cannot read such a part passes none.
    fn sample_keys(
        &self,
        partition: u32,
        start: u64,
        length: u64,
        sink: &mut dyn FnMut(&[u8], Meta),
    ) {
        let _ = (partition, start, length, sink);
    }

    /// A lower bound on the deadlines in `partition`.
    fn earliest_deadline(&self, partition: u32) -> &EarliestDeadline;

    /// Puts one record as an operation would, but without an answer or a count.
    ///
    /// # Errors
    /// When the memory limit does not allow it; the key then keeps its old value.
    fn import(&self, partition: u32, key: &[u8], value: &[u8]) -> Result<(), OutOfMemory>;

    /// The number of records of `partition`; exact while no operation is being applied to it.
    fn records(&self, partition: u32) -> u64;

    /// The same by database, with their deadlines. `None` if only a walk over the keys can tell.
    fn keyspace(&self, partition: u32) -> Option<Keyspace> {
        let _ = partition;
        None
    }

    /// Whether the time of a write depends at present on its own record: it moves few others, and waits for no scan.
    fn are_writes_brief(&self) -> bool {
        false
    }

    /// Announces deletes of most records. The engine may keep their memory until [`end_mass_delete`](Self::end_mass_delete).
    fn begin_mass_delete(&self) {}

    /// Must follow each [`begin_mass_delete`](Self::begin_mass_delete) once. It may move all remaining records.
    fn end_mass_delete(&self) {}

    /// Removes all records of `partition` that exist at the time of the call. Records that are written meanwhile may be removed
    /// or stay. Their memory becomes free.
    fn clear(&self, partition: u32);

    /// The engine's own files, if it has any. Such an engine is saved by a [flush](DiskEngine::flush), not by an export.
    fn on_disk(&self) -> Option<&dyn DiskEngine> {
        None
    }
}

/// An engine that keeps its records in files of its own, those of each partition in the order of the keys' bytes. The latest
/// writes are only in memory: a caller that must not lose them writes a log, and applies the end of that log again after a
/// restart.
pub trait DiskEngine: Send + Sync {
    /// Writes to the files all that was applied before the call, and records `sequence` as the log position that they include.
    /// Other operations continue meanwhile.
    ///
    /// # Errors
    /// Errors of the system. No data is lost, and the caller may try again.
    fn flush(&self, sequence: u64) -> io::Result<()>;

    /// The sequence of the last [flush](Self::flush), 0 before the first.
    ///
    /// # Errors
    /// Errors of the system, or damaged files.
    fn flushed(&self) -> io::Result<u64>;

    /// Corrects the [estimate](Usage::records) of the number of records, by reading all of them.
    ///
    /// # Errors
    /// Errors of the system, or damaged files.
    fn recount(&self) -> io::Result<()> {
        Ok(())
    }

    /// Whether enough unflushed data has accumulated that a flush is due.
    fn is_due(&self) -> bool;

    /// Whether so much data waits for a flush or for compaction that the caller should pause its writes.
    fn is_behind(&self) -> bool;

    /// The space on the disk that the next flush and compaction may need before they free any.
    fn scratch_bytes(&self) -> u64 {
        0
    }

    /// Whether a compaction is running. Its output takes space before its input is removed.
    fn is_compacting(&self) -> bool {
        false
    }

    /// An estimate of the space that [`compact`](Self::compact) would free; 0 if it may need more than `free_bytes`.
    fn garbage_bytes(&self, _free_bytes: u64) -> u64 {
        0
    }

    /// Rewrites all files without their overwritten and deleted records.
    ///
    /// # Errors
    /// Errors of the system. No data is lost.
    fn compact(&self) -> io::Result<()> {
        Ok(())
    }

    /// The longest key that the files can hold, in bytes. The engine refuses puts of longer keys.
    fn key_bytes_max(&self) -> usize;

    /// Passes the records of `partition` to `sink`, expired ones too, in the order of their keys from `start` on, until `sink`
    /// returns `false`. Other operations continue meanwhile: each record is as it was at some moment of the call.
    ///
    /// # Errors
    /// Errors of the system, or damaged files.
    fn scan(
        &self,
        partition: u32,
        start: &[u8],
        sink: &mut dyn FnMut(&[u8], Record<'_>) -> bool,
    ) -> io::Result<()>;
}

/// The position from which an export continues; the default is the start. A cursor is valid only for the engine that returned it,
/// and for as long as that engine lives.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExportCursor(Box<[u8]>);

impl ExportCursor {
    /// A position in an engine's order; the empty one is the start.
    pub(crate) fn at(place: &[u8]) -> Self {
        Self(place.into())
    }

    pub(crate) fn place(&self) -> &[u8] {
        &self.0
    }

    /// The position of a hash, for engines that order records by their hashes.
    pub(crate) fn at_hash(hash: u64) -> Self {
        Self::at(&hash.to_be_bytes())
    }

    pub(crate) fn hash(&self) -> u64 {
        self.0
            .first_chunk()
            .map_or(0, |&hash| u64::from_be_bytes(hash))
    }
}

/// The put would need more memory than the limit allows, or than the system has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the store's memory limit is reached")]
pub struct OutOfMemory;

impl From<OutOfMemory> for Refusal {
    fn from(_: OutOfMemory) -> Self {
        Self::OutOfMemory
    }
}

/// Refuses an operation and counts it; returns `false` if the answer does not fit.
pub fn answer_refused(
    position: Position,
    reason: Refusal,
    answers: &mut impl AnswerSink,
    counters: &mut Counters,
) -> bool {
    let fits = answers.answer(position, Answer::Refused(reason));
    counters.refused += u64::from(fits);
    fits
}

/// Applies a put through `store` if its answer fits; returns `false` if it does not.
#[inline(always)]
pub(crate) fn answer_put(
    position: Position,
    answers: &mut impl AnswerSink,
    counters: &mut Counters,
    store: impl FnOnce() -> Result<(), OutOfMemory>,
) -> bool {
    let mark = answers.mark();
    if !answers.answer(position, Answer::Stored) {
        return false;
    }
    if store().is_ok() {
        counters.puts += 1;
    } else {
        counters.refused += 1;
        // This answer fits where the other did: answers without a value need the same space.
        answers.rewind(mark);
        answers.answer(position, Answer::Refused(Refusal::OutOfMemory));
    }
    true
}

/// Applies a delete through `remove`, which returns whether the record existed, if its answer fits; returns `false` if it does
/// not.
#[inline]
pub(crate) fn answer_delete(
    position: Position,
    answers: &mut impl AnswerSink,
    counters: &mut Counters,
    remove: impl FnOnce() -> bool,
) -> bool {
    let mark = answers.mark();
    if !answers.answer(position, Answer::Deleted { existed: true }) {
        return false;
    }
    counters.deletes += 1;
    if !remove() {
        answers.rewind(mark);
        answers.answer(position, Answer::Deleted { existed: false });
    }
    true
}
