//! The engine on disk: it holds more records than fit in memory.
//!
//! ```text
//!  put, delete -> a table in memory     flush: it becomes a sorted file     compaction: files become fewer, larger ones
//!  get         -> recent records, then that table, then the files from the newest to the oldest, whose blocks are cached
//! ```
//!
//! The crate lsm-tree implements tables, files and compaction. A tree key is the partition as two bytes, the higher one first,
//! and then the record's key. So a partition is one range, and one iterator scans it. [`MARK_KEY`] belongs to no partition.
//!
//! 1. The writes of a key have rising sequence numbers in the order in which they take effect: a write holds the lock of the
//!    key's stripe from the moment it takes its number to its end. Reads return the highest number.
//! 2. A cached recent record is always the key's current one: gets, puts and deletes change the cache only under the lock
//!    of the key's stripe. A get that finds no record there takes that lock, so an eviction needs none.
//! 3. No read asks for an earlier sequence number, so compaction may drop overwritten records at once ([`NO_SNAPSHOT`]).
//!    An export that is under way keeps the files that it began with.

mod compaction;
mod disk_engine;
mod files;
mod garbage;
mod mark;
mod record_cache;
mod stored_value;

use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ahash::RandomState;
use batchkv_protocol::limits::PARTITIONS_MAX;
use batchkv_protocol::record::{Effect, Meta, Record};
use batchkv_protocol::{Answer, AnswerSink, Counters, Key, Operation, Refusal};
use lsm_tree::config::RestartIntervalPolicy;
use lsm_tree::{AbstractTree, AnyTree, Cache, Config, Guard, SeqNo, SequenceNumberCounter, Slice};

use self::compaction::Compactor;
pub use self::files::{FilesReport, LsmFiles, check};
use self::garbage::Garbage;
use self::mark::{MARK_KEY, Mark};
use self::record_cache::{RECORD_CACHE_BYTES_MAX, RecordCache};
use self::stored_value::MetaTag;
use crate::earliest_deadline::EarliestDeadline;
use crate::engine::{
    ChunkOperation, Delegate, DiskEngine, Engine, ExportCursor, Exportable, KeyPage, OutOfMemory,
    PlainOnly, Usage,
};
use crate::keyspace::KeyspaceCounter;

/// The most bytes of records that one call reads for a page of keys.
const PAGE_READ_BYTES_MAX: usize = 1 << 20;
/// Up to this length, partition and key are joined without an allocation.
const SHORT_KEY_BYTES: usize = 64;
/// The longest key of the tree has 65,535 bytes.
const KEY_BYTES_MAX: usize = u16::MAX as usize - size_of::<u16>();
/// A sequence number above all that writes ever get.
const NO_SNAPSHOT: SeqNo = 1 << 62;
/// The number of key locks: so many that two threads' writes seldom meet, unless they write the same key.
const STRIPES: usize = 1024;
/// After a binary search, a get compares this many records of a block one after the other.
const KEYS_SEARCHED: u8 = 4;

const _: () = assert!(PARTITIONS_MAX < u16::MAX as u32);

/// The engine `lsm`.
pub struct Lsm {
    tree: AnyTree,
    partitions: u32,
    numbers: SequenceNumberCounter,
    tag: MetaTag,
    deadlines: Box<[EarliestDeadline]>,
    stripes: Box<[Mutex<()>]>,
    hasher: RandomState,
    recent: RecordCache,
    /// The cache of the files' blocks.
    blocks: Arc<Cache>,
    /// See [`Usage::records`].
    records: AtomicI64,
    /// The records that were deleted since the start.
    deletes: AtomicI64,
    /// Whether that number was corrected since the last flush. No log has the correction.
    is_recounted: AtomicBool,
    /// Two counts at once would make the same correction twice.
    counting: Mutex<()>,
    /// The size of the tables in memory.
    unflushed_bytes: AtomicU64,
    unflushed_bytes_max: u64,
    compactor: Compactor,
    garbage: Garbage,
    /// It counts only expiries, because a put does not read the record that it replaces.
    keyspace: KeyspaceCounter,
}

/// The engine's memory limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LsmMemory {
    /// Bytes for recently used records and for blocks of files, half for each. The records get at most 32 GiB.
    pub cache_bytes: u64,
    /// Bytes for unflushed data. With more than that, the engine [is behind](DiskEngine::is_behind).
    pub unflushed_bytes: u64,
}

impl LsmMemory {
    /// The most bytes for unflushed data: larger tables make gets and puts slower, and a start then reads more of the log.
    const UNSETTLED_BYTES_MAX: u64 = 64 << 20;

    /// Divides `bytes` between the two limits.
    #[must_use]
    pub fn within(bytes: u64) -> Self {
        let unflushed_bytes = (bytes / 4).min(Self::UNSETTLED_BYTES_MAX);
        Self {
            cache_bytes: bytes - unflushed_bytes,
            unflushed_bytes,
        }
    }
}

impl Lsm {
    /// Opens the store with this number of partitions in `directory`, which is created if it is missing. No other program may use
    /// it.
    ///
    /// # Errors
    /// Errors of the system, [`io::ErrorKind::InvalidData`] when the files are damaged, and [`io::ErrorKind::InvalidInput`] when
    /// they have another number of partitions.
    pub fn open(directory: &Path, partitions: u32, memory: LsmMemory) -> io::Result<Self> {
        let numbers = SequenceNumberCounter::default();
        let record_bytes = (memory.cache_bytes / 2).min(RECORD_CACHE_BYTES_MAX);
        let blocks = Arc::new(Cache::with_capacity_bytes(
            memory.cache_bytes - record_bytes,
        ));
        let tree = open_tree(directory, &blocks, &numbers)?;
        let mark = mark(&tree)?;
        check_partitions(mark, partitions)?;
        numbers.set(
            tree.get_highest_persisted_seqno()
                .map_or(1, |last| last + 1),
        );
        Ok(Self {
            records: mark
                .and_then(|mark| mark.records)
                .map_or(tree.approximate_len() as i64, |it| it as i64)
                .into(),
            deletes: AtomicI64::new(0),
            is_recounted: AtomicBool::new(false),
            counting: Mutex::default(),
            compactor: Compactor::start(tree.clone())?,
            garbage: Garbage::of(&tree),
            tree,
            partitions,
            numbers,
            tag: mark.map_or_else(MetaTag::random, |mark| mark.tag),
            deadlines: EarliestDeadline::for_each(
                partitions,
                mark.and_then(|mark| mark.earliest_deadline),
            ),
            stripes: (0..STRIPES).map(|_| Mutex::new(())).collect(),
            hasher: RandomState::new(),
            recent: RecordCache::within(record_bytes, partitions),
            blocks,
            unflushed_bytes: AtomicU64::new(0),
            unflushed_bytes_max: memory.unflushed_bytes,
            keyspace: KeyspaceCounter::new(partitions),
        })
    }

    /// Locks the key's stripe, so that no other thread writes the key.
    fn lock(&self, key: Key<'_>) -> MutexGuard<'_, ()> {
        let stripe = self.hasher.hash_one(key.bytes()) as usize % STRIPES;
        self.stripes[stripe]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads a record from the tree, and caches it.
    fn load(&self, partition: u32, key: Key<'_>) -> io::Result<Option<Slice>> {
        let _locked = self.lock(key);
        let found = self.search(partition, key)?;
        if let Some(stored) = &found {
            self.recent.put(partition, key, self.tag.decode(stored));
        }
        Ok(found)
    }

    fn search(&self, partition: u32, key: Key<'_>) -> io::Result<Option<Slice>> {
        self.tree
            .get(tree_key(partition, &key), SeqNo::MAX)
            .map_err(system)
    }

    fn put(&self, partition: u32, key: Key<'_>, value: &[u8]) {
        let record = Record::plain(value);
        let stored = self.tag.encode(record);
        let _locked = self.lock(key);
        self.insert(tree_key(partition, &key), stored);
        if !self.recent.put(partition, key, record) {
            self.records.fetch_add(1, Relaxed);
        }
    }

    /// Removes a record, and returns its version and deadline.
    fn remove(&self, partition: u32, key: Key<'_>) -> io::Result<Option<Meta>> {
        let _locked = self.lock(key);
        let found = match self.recent.remove(partition, key) {
            Some(cached) => Some(cached),
            None => self
                .search(partition, key)?
                .map(|stored| self.tag.decode(&stored).meta),
        };
        if found.is_some() {
            self.insert_tombstone(partition, key);
        }
        Ok(found)
    }

    /// Copies a record into `buffer`. The caller of this and of the next two functions has locked the key.
    fn find<'b>(
        &self,
        partition: u32,
        key: Key<'_>,
        buffer: &'b mut Vec<u8>,
    ) -> io::Result<Option<Record<'b>>> {
        if let Some(Record { meta, .. }) = self.recent.get(partition, key, buffer) {
            return Ok(Some(Record {
                value: buffer,
                meta,
            }));
        }
        let stored = self.search(partition, key)?;
        Ok(stored.map(|stored| self.tag.decode(&stored).copy_into(buffer)))
    }

    fn insert(&self, key: Slice, stored: Slice) {
        let (bytes, _) = self.tree.insert(key, stored, self.numbers.next());
        self.unflushed_bytes.fetch_add(bytes, Relaxed);
    }

    fn insert_tombstone(&self, partition: u32, key: Key<'_>) {
        self.records.fetch_sub(1, Relaxed);
        self.deletes.fetch_add(1, Relaxed);
        self.recent.remove(partition, key);
        let (bytes, _) = self
            .tree
            .remove(tree_key(partition, &key), self.numbers.next());
        self.unflushed_bytes.fetch_add(bytes, Relaxed);
    }

    /// Applies one operation and passes its answer to `answers`; returns `false` if the answer does not fit there.
    fn execute<A: AnswerSink>(
        &self,
        placed: &ChunkOperation<'_>,
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> bool {
        if !placed.operation.is_plain() {
            return delegate.execute(placed, answers, counters);
        }
        let key = placed.operation.key();
        if key.len() > KEY_BYTES_MAX {
            let answer = match placed.operation {
                Operation::Get { .. } => Answer::Missing,
                Operation::Put { .. } => Answer::Refused(Refusal::KeyTooLong),
                _ => Answer::Deleted { existed: false },
            };
            return answers.answer(placed.position, answer) && count(answer, counters);
        }
        let partition = placed.partition;
        if let Operation::Get { .. } = placed.operation {
            let found = self.load(partition, key);
            let answer = match &found {
                Ok(Some(stored)) => match self.tag.decode(stored) {
                    record if delegate.is_expired(record.meta) => {
                        return delegate.execute(placed, answers, counters);
                    }
                    record => Answer::Value(record.value),
                },
                Ok(None) => Answer::Missing,
                Err(error) => Answer::Refused(unreadable(error)),
            };
            return answers.answer(placed.position, answer) && count(answer, counters);
        }
        // Answers without a value need the same space, so this checks that the answer fits before anything is written.
        let mark = answers.mark();
        if !answers.answer(placed.position, Answer::Stored) {
            return false;
        }
        let answer = match placed.operation {
            Operation::Put { value, .. } => {
                self.put(partition, key, value);
                Answer::Stored
            }
            _ => match self.remove(partition, key) {
                Ok(old) => Answer::Deleted {
                    existed: old.is_some_and(|old| !delegate.is_expired(old)),
                },
                Err(error) => Answer::Refused(unreadable(&error)),
            },
        };
        answers.rewind(mark);
        answers.answer(placed.position, answer) && count(answer, counters)
    }

    /// The records of a partition from the tree key `from` on, each as it is when the iterator reaches it.
    fn records_from(
        &self,
        partition: u32,
        from: Slice,
    ) -> impl Iterator<Item = io::Result<(Slice, Slice)>> + use<> {
        let range = from..tree_key(partition + 1, &[]);
        let records = self.tree.range(range, SeqNo::MAX, None);
        records.map(|record| record.into_inner().map_err(system))
    }
}

fn open_tree(
    directory: &Path,
    blocks: &Arc<Cache>,
    numbers: &SequenceNumberCounter,
) -> io::Result<AnyTree> {
    files::check_list(directory)?;
    let config = Config::new(directory, numbers.clone(), SequenceNumberCounter::default());
    let config = config
        .use_cache(Arc::clone(blocks))
        .data_block_restart_interval_policy(RestartIntervalPolicy::all(KEYS_SEARCHED));
    config.open().map_err(system)
}

/// The sequence of a tree's last flush.
fn flushed(tree: &AnyTree) -> io::Result<u64> {
    Ok(mark(tree)?.map_or(0, |mark| mark.sequence))
}

fn mark(tree: &AnyTree) -> io::Result<Option<Mark>> {
    let mark = tree.get(MARK_KEY, SeqNo::MAX).map_err(system)?;
    Ok(mark.as_deref().map(Mark::decode))
}

/// Checks the number of partitions: tree keys begin with the partition, so with another number no key would be found.
fn check_partitions(mark: Option<Mark>, partitions: u32) -> io::Result<()> {
    match mark.map_or(partitions, |mark| mark.partitions) {
        found if found == partitions => Ok(()),
        found => Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!(
                "its files have {found} partitions, and not {partitions}: add --partitions {found}"
            ),
        )),
    }
}

/// Counts the operation by its answer; always returns `true`.
fn count(answer: Answer<'_>, counters: &mut Counters) -> bool {
    match answer {
        Answer::Value(_) => {
            counters.gets += 1;
            counters.hits += 1;
        }
        Answer::Missing => counters.gets += 1,
        Answer::Stored => counters.puts += 1,
        Answer::Deleted { .. } => counters.deletes += 1,
        _ => counters.refused += 1,
    }
    true
}

/// The tree's form of the key.
fn tree_key(partition: u32, key: &[u8]) -> Slice {
    let partition = (partition as u16).to_be_bytes();
    let (mut short, length) = ([0; SHORT_KEY_BYTES], partition.len() + key.len());
    let Some(bytes) = short.get_mut(..length) else {
        return [&partition, key].concat().into();
    };
    bytes[..partition.len()].copy_from_slice(&partition);
    bytes[partition.len()..].copy_from_slice(key);
    Slice::new(bytes)
}

/// Logs the cause, which a refusal cannot carry.
#[cold]
fn unreadable(error: &io::Error) -> Refusal {
    tracing::error!(
        "the engine cannot read its files: {error}. Check the disk, and run batchkv-admin check-data"
    );
    Refusal::DiskFailed
}

/// Converts an error of lsm-tree into one of the standard library.
fn system(error: lsm_tree::Error) -> io::Error {
    match error {
        lsm_tree::Error::Io(error) => error,
        damaged => io::Error::new(io::ErrorKind::InvalidData, damaged.to_string()),
    }
}

impl Engine for Lsm {
    fn apply(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        self.apply_with(chunk, answers, counters, &mut PlainOnly { now: 0 })
    }

    fn apply_with<A: AnswerSink>(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> usize {
        self.recent.apply(
            chunk,
            answers,
            counters,
            delegate,
            |placed, answers, counters, delegate| self.execute(placed, answers, counters, delegate),
        )
    }

    fn modify<'b>(
        &self,
        partition: u32,
        key: Key<'_>,
        buffer: &'b mut Vec<u8>,
        decide: impl FnOnce(Option<Record<'b>>) -> Effect<'b>,
    ) -> Result<(), Refusal> {
        if key.len() > KEY_BYTES_MAX {
            return match decide(None) {
                Effect::Write(_) => Err(Refusal::KeyTooLong),
                Effect::Keep | Effect::Remove => Ok(()),
            };
        }
        let _locked = self.lock(key);
        let found = self
            .find(partition, key, buffer)
            .map_err(|error| unreadable(&error))?;
        let is_new = found.is_none();
        match decide(found) {
            Effect::Keep => {}
            Effect::Remove if is_new => {}
            Effect::Remove => self.insert_tombstone(partition, key),
            Effect::Write(record) => {
                if is_new {
                    self.records.fetch_add(1, Relaxed);
                }
                self.insert(tree_key(partition, &key), self.tag.encode(record));
                self.recent.put(partition, key, record);
                self.earliest_deadline(partition)
                    .cover(record.meta.deadline);
            }
        }
        Ok(())
    }

    fn usage(&self) -> Usage {
        // Both are upper bounds: the counter has overwrites of uncached keys, and the tree has what is not compacted yet.
        let counted = self.records.load(Relaxed).max(0) as u64;
        Usage {
            records: counted.min(self.tree.approximate_len() as u64),
            memory_bytes: self.unflushed_bytes.load(Relaxed)
                + self.recent.bytes()
                + self.blocks.size(),
        }
    }

    fn keyspace_counter(&self) -> Option<&KeyspaceCounter> {
        Some(&self.keyspace)
    }
}

/// A damaged file causes a panic here: otherwise a part of a partition could pass for the whole.
impl Exportable for Lsm {
    /// Exports in the order of the keys.
    fn export(
        &self,
        partition: u32,
        cursor: &ExportCursor,
        limit_bytes: usize,
        sink: &mut dyn FnMut(&[u8], Record<'_>),
    ) -> Option<ExportCursor> {
        let mut bytes = 0;
        for record in self.records_from(partition, tree_key(partition, cursor.place())) {
            let (key, value) = record.expect("the engine's files are readable");
            let key = &key[size_of::<u16>()..];
            let is_first = bytes == 0;
            bytes += key.len() + value.len();
            if bytes > limit_bytes && !is_first {
                return Some(ExportCursor::at(key));
            }
            sink(key, self.tag.decode(&value));
        }
        None
    }

    fn keys(
        &self,
        partition: u32,
        cursor: &ExportCursor,
        page: &mut KeyPage<'_>,
    ) -> Result<Option<ExportCursor>, Refusal> {
        let start = cursor.place().max(page.prefix);
        if start.len() > KEY_BYTES_MAX || !start.starts_with(page.prefix) {
            return Ok(None);
        }
        // Without this end the iterator would skip all deleted records after the prefix.
        let (_, end) = lsm_tree::range::prefix_to_range(&tree_key(partition, page.prefix));
        let range = (Bound::Included(tree_key(partition, start)), end);
        let mut bytes = 0;
        for record in self.tree.range(range, SeqNo::MAX, None) {
            let (key, stored) = record
                .into_inner()
                .map_err(|error| unreadable(&system(error)))?;
            let key = &key[size_of::<u16>()..];
            if page.is_full() || bytes > PAGE_READ_BYTES_MAX {
                return Ok(Some(ExportCursor::at(key)));
            }
            bytes += key.len() + stored.len();
            page.offer(key, self.tag.decode(&stored).meta);
        }
        Ok(None)
    }

    fn earliest_deadline(&self, partition: u32) -> &EarliestDeadline {
        &self.deadlines[partition as usize]
    }

    /// # Panics
    /// When the key is longer than [`DiskEngine::key_bytes_max`].
    fn import(&self, partition: u32, key: &[u8], value: &[u8]) -> Result<(), OutOfMemory> {
        self.put(partition, key.into(), value);
        Ok(())
    }

    fn records(&self, partition: u32) -> u64 {
        let records = self.records_from(partition, tree_key(partition, &[]));
        records.fold(0, |count, record| {
            record.expect("the engine's files are readable");
            count + 1
        })
    }

    fn clear(&self, partition: u32) {
        for record in self.records_from(partition, tree_key(partition, &[])) {
            let removed =
                record.and_then(|(key, _)| self.remove(partition, key[size_of::<u16>()..].into()));
            removed.expect("the engine's files are readable");
        }
    }

    fn on_disk(&self) -> Option<&dyn DiskEngine> {
        Some(self)
    }
}
