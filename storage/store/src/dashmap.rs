//! The baseline engine: one sharded hash map for each partition, with boxed keys and values and one lookup per operation.

use crate::earliest_deadline::EarliestDeadline;
use crate::engine::{
    ChunkOperation, Delegate, Engine, ExportCursor, Exportable, KeyPage, OutOfMemory, PlainOnly,
    Usage, answer_delete, answer_put,
};
use crate::keyspace::{CountedRecord, Keyspace, KeyspaceCounter};
use crate::read_versions::{self, ReadVersionBytes};
use crate::reserved_keys::ReservedKeys;
use ::dashmap::DashMap;
use ::dashmap::mapref::entry::Entry;
use batchkv_protocol::record::{Effect, Meta, Record};
use batchkv_protocol::{Answer, AnswerSink, Counters, Key, Operation, Refusal};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The shards of all maps together: many times the server's threads, so that two threads seldom meet.
const SHARDS: usize = 1024;
/// The fewest shards that a map can have.
const MAP_SHARDS_MIN: usize = 2;
/// The memory of a record besides its key and value: two boxes of 16 bytes, a control byte, the spare slots of a table between
/// 7/16 and 7/8 full, and the allocator's overhead for two allocations.
const RECORD_OVERHEAD_BYTES: u64 = 80;

/// The memory of a version and a deadline, with their allocation.
const META_BYTES: u64 = 48;

type Map = DashMap<Box<[u8]>, OwnedRecord, ahash::RandomState>;

/// A record in a map. A plain one is no larger than the box of its value.
#[derive(Debug)]
enum OwnedRecord {
    Plain(Box<[u8]>),
    WithMeta(Box<(Box<[u8]>, Meta)>),
}

const _: () = assert!(size_of::<OwnedRecord>() == size_of::<Box<[u8]>>());

impl OwnedRecord {
    #[inline]
    fn new(Record { value, meta }: Record<'_>) -> Self {
        match meta == Meta::default() {
            true => Self::Plain(value.into()),
            false => Self::WithMeta(Box::new((value.into(), meta))),
        }
    }

    #[inline]
    fn record(&self) -> Record<'_> {
        match self {
            Self::Plain(value) => Record::plain(value),
            Self::WithMeta(both) => Record {
                value: &both.0,
                meta: both.1,
            },
        }
    }
}

/// The engine `dashmap`.
///
/// Memory is counted approximately: keys, values and a fixed overhead a record.
#[derive(Debug)]
pub struct Dashmap {
    maps: Box<[Map]>,
    deadlines: Box<[EarliestDeadline]>,
    memory_bytes: AtomicU64,
    memory_bytes_max: u64,
    read_version_bytes: ReadVersionBytes,
    reserved_keys: ReservedKeys,
    keyspace: KeyspaceCounter,
}

impl Dashmap {
    /// Creates an empty store of `partitions` maps that uses up to `memory_bytes_max` bytes; `None` = no limit.
    #[must_use]
    pub fn new(partitions: u32, memory_bytes_max: Option<u64>) -> Self {
        let shards = (SHARDS / (partitions as usize).max(1)).max(MAP_SHARDS_MIN);
        let shards = shards.next_power_of_two();
        let hash = ahash::RandomState::new();
        let map = |_| DashMap::with_capacity_and_hasher_and_shard_amount(0, hash.clone(), shards);
        Self {
            maps: (0..partitions).map(map).collect(),
            deadlines: EarliestDeadline::for_each(partitions, None),
            memory_bytes: AtomicU64::new(0),
            memory_bytes_max: memory_bytes_max.unwrap_or(u64::MAX),
            read_version_bytes: ReadVersionBytes::default(),
            reserved_keys: ReservedKeys::default(),
            keyspace: KeyspaceCounter::new(partitions),
        }
    }

    fn map(&self, partition: u32) -> &Map {
        &self.maps[partition as usize]
    }

    fn get<A: AnswerSink>(
        &self,
        placed: &ChunkOperation<'_>,
        key: &[u8],
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> bool {
        let found = self.map(placed.partition).get(key);
        let value = match found.as_deref().map(OwnedRecord::record) {
            Some(record) if delegate.is_expired(record.meta) => {
                drop(found);
                return delegate.execute(placed, answers, counters);
            }
            record => record.map(|record| record.value),
        };
        let fits = answers.answer(
            placed.position,
            value.map_or(Answer::Missing, Answer::Value),
        );
        counters.gets += u64::from(fits);
        if let (true, Some(value)) = (fits, value) {
            counters.hits += 1;
            answers.refer(value.as_ptr().addr() as u64);
        }
        fits
    }

    fn put(&self, partition: u32, key: &[u8], value: &[u8]) -> Result<(), OutOfMemory> {
        let map = self.map(partition);
        // An overwrite borrows its key; only a new record allocates one.
        if let Some(mut present) = map.get_mut(key) {
            return self.replace(partition, key, &mut present, Record::plain(value));
        }
        self.store(partition, key, map.entry(key.into()), Record::plain(value))
    }

    fn store(
        &self,
        partition: u32,
        key: &[u8],
        entry: Entry<'_, Box<[u8]>, OwnedRecord>,
        record: Record<'_>,
    ) -> Result<(), OutOfMemory> {
        match entry {
            Entry::Occupied(mut present) => self.replace(partition, key, present.get_mut(), record),
            Entry::Vacant(vacant) => {
                self.exchange_bytes(0, record_bytes(vacant.key(), record), self.memory_bytes_max)?;
                self.read_version_bytes
                    .exchange(0, read_version_bytes(record));
                self.reserved_keys.note(vacant.key());
                self.keyspace
                    .change(partition, key, None, Some(CountedRecord::of(record)));
                vacant.insert(OwnedRecord::new(record));
                Ok(())
            }
        }
    }

    #[inline]
    fn replace(
        &self,
        partition: u32,
        key: &[u8],
        present: &mut OwnedRecord,
        new: Record<'_>,
    ) -> Result<(), OutOfMemory> {
        let old = present.record();
        let grows = new.value.len() > old.value.len();
        let bytes_max = if grows {
            self.memory_bytes_max
        } else {
            u64::MAX
        };
        self.exchange_bytes(record_bytes(b"", old), record_bytes(b"", new), bytes_max)?;
        self.read_version_bytes
            .exchange(read_version_bytes(old), read_version_bytes(new));
        self.keyspace.change(
            partition,
            key,
            Some(CountedRecord::of(old)),
            Some(CountedRecord::of(new)),
        );
        *present = OwnedRecord::new(new);
        Ok(())
    }

    /// Stops counting a removed record, and returns its version and deadline.
    fn release(&self, partition: u32, key: &[u8], removed: &OwnedRecord) -> Meta {
        self.keyspace.change(
            partition,
            key,
            Some(CountedRecord::of(removed.record())),
            None,
        );
        self.memory_bytes
            .fetch_sub(record_bytes(key, removed.record()), Relaxed);
        self.read_version_bytes
            .exchange(read_version_bytes(removed.record()), 0);
        removed.record().meta
    }

    /// Counts `new_bytes` instead of `old_bytes`, unless the sum would grow beyond `bytes_max`.
    fn exchange_bytes(
        &self,
        old_bytes: u64,
        new_bytes: u64,
        bytes_max: u64,
    ) -> Result<(), OutOfMemory> {
        if new_bytes <= old_bytes {
            self.memory_bytes.fetch_sub(old_bytes - new_bytes, Relaxed);
            return Ok(());
        }
        let more = new_bytes - old_bytes;
        let used = self.memory_bytes.fetch_add(more, Relaxed);
        if used + more > bytes_max.saturating_add(self.read_version_bytes.get()) {
            self.memory_bytes.fetch_sub(more, Relaxed);
            return Err(OutOfMemory);
        }
        Ok(())
    }
}

#[inline]
fn record_bytes(key: &[u8], record: Record<'_>) -> u64 {
    let meta_bytes = u64::from(record.meta != Meta::default()) * META_BYTES;
    (key.len() + record.value.len()) as u64 + RECORD_OVERHEAD_BYTES + meta_bytes
}

#[inline]
fn read_version_bytes(record: Record<'_>) -> u64 {
    u64::from(read_versions::is_only_read_version(record.meta)) * META_BYTES
}

impl Engine for Dashmap {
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
        let mut fits = |placed: &ChunkOperation<'_>| {
            let ChunkOperation {
                partition,
                position,
                ..
            } = *placed;
            match placed.operation {
                Operation::Get { key } => self.get(placed, &key, answers, counters, delegate),
                Operation::Put { key, value } => answer_put(position, answers, counters, || {
                    self.put(partition, &key, value)
                }),
                Operation::Delete { key } => answer_delete(position, answers, counters, || {
                    let removed = self.map(partition).remove(key.bytes());
                    removed.is_some_and(|(key, old)| {
                        !delegate.is_expired(self.release(partition, &key, &old))
                    })
                }),
                Operation::Update { .. } | Operation::List { .. } => {
                    delegate.execute(placed, answers, counters)
                }
            }
        };
        chunk
            .iter()
            .position(|placed| !fits(placed))
            .unwrap_or(chunk.len())
    }

    fn modify<'b>(
        &self,
        partition: u32,
        key: Key<'_>,
        buffer: &'b mut Vec<u8>,
        decide: impl FnOnce(Option<Record<'b>>) -> Effect<'b>,
    ) -> Result<(), Refusal> {
        let entry = self.map(partition).entry(key.bytes().into());
        let old = match &entry {
            Entry::Occupied(present) => Some(present.get().record().copy_into(buffer)),
            Entry::Vacant(_) => None,
        };
        match (decide(old), entry) {
            (Effect::Write(record), entry) => {
                self.store(partition, &key, entry, record)?;
                self.earliest_deadline(partition)
                    .cover(record.meta.deadline);
            }
            (Effect::Remove, Entry::Occupied(present)) => {
                self.release(partition, &key, &present.remove());
            }
            (Effect::Keep | Effect::Remove, _) => {}
        }
        Ok(())
    }

    fn usage(&self) -> Usage {
        Usage {
            records: self.maps.iter().map(|map| map.len() as u64).sum(),
            memory_bytes: self.live_bytes(),
        }
    }

    fn live_bytes(&self) -> u64 {
        self.memory_bytes.load(Relaxed)
    }

    fn read_version_bytes(&self) -> u64 {
        self.read_version_bytes.get()
    }

    fn keyspace_counter(&self) -> Option<&KeyspaceCounter> {
        Some(&self.keyspace)
    }
}

impl Exportable for Dashmap {
    /// Exports in the order of the keys' hashes. The map keeps no order, so each call reads all its records.
    fn export(
        &self,
        partition: u32,
        cursor: &ExportCursor,
        limit_bytes: usize,
        sink: &mut dyn FnMut(&[u8], Record<'_>),
    ) -> Option<ExportCursor> {
        let map = self.map(partition);
        let (keys, next) = first_keys(map, cursor.hash(), limit_bytes, |key, record| {
            key.len() + record.value.len()
        });
        let (mut value, mut bytes, mut last) = (Vec::new(), 0, None);
        for (hash, key) in keys {
            // The value is copied, so that no shard is locked while the sink works. A missing key was removed meanwhile.
            let Some(present) = map.get(&key) else {
                continue;
            };
            let record = present.record().copy_into(&mut value);
            drop(present);
            // The record may have grown since it was chosen. No cursor lies between keys with equal hashes.
            bytes += key.len() + record.value.len();
            if bytes > limit_bytes && last.is_some_and(|last| last != hash) {
                return Some(ExportCursor::at_hash(hash));
            }
            sink(&key, record);
            last = Some(hash);
        }
        next.map(ExportCursor::at_hash)
    }

    fn keys(
        &self,
        partition: u32,
        cursor: &ExportCursor,
        page: &mut KeyPage<'_>,
    ) -> Result<Option<ExportCursor>, Refusal> {
        if self.reserved_keys.rules_out(page.prefix) {
            return Ok(None);
        }
        let map = self.map(partition);
        let (keys, next) = first_keys(map, cursor.hash(), page.keys_max, |key, record| {
            page.wants(key, record.meta).into()
        });
        let mut last = None;
        for (hash, key) in keys {
            if page.is_full() && last != Some(hash) {
                return Ok(Some(ExportCursor::at_hash(hash)));
            }
            if let Some(present) = map.get(&key) {
                page.offer(&key, present.record().meta);
            }
            last = Some(hash);
        }
        Ok(next.map(ExportCursor::at_hash))
    }

    fn earliest_deadline(&self, partition: u32) -> &EarliestDeadline {
        &self.deadlines[partition as usize]
    }

    fn import(&self, partition: u32, key: &[u8], value: &[u8]) -> Result<(), OutOfMemory> {
        self.put(partition, key, value)
    }

    fn records(&self, partition: u32) -> u64 {
        self.map(partition).len() as u64
    }

    fn keyspace(&self, partition: u32) -> Option<Keyspace> {
        Some(self.keyspace.keyspace(partition, self.records(partition)))
    }

    fn clear(&self, partition: u32) {
        self.map(partition).retain(|key, value| {
            self.release(partition, key, value);
            false
        });
        self.map(partition).shrink_to_fit();
    }
}

/// A key with its hash before it.
type HashedKey = (u64, Box<[u8]>);

/// Returns the keys with the lowest hashes from `from` on, each with its hash: as many as weigh `limit` together, and at least
/// one. It skips records that weigh 0. Also returns the next hash, `None` if there are no more.
fn first_keys(
    map: &Map,
    from: u64,
    limit: usize,
    mut weigh: impl FnMut(&[u8], Record<'_>) -> usize,
) -> (Vec<HashedKey>, Option<u64>) {
    let mut first = BTreeMap::<HashedKey, usize>::new();
    let (mut sum, mut next) = (0, None);
    for record in map {
        let hash = map.hasher().hash_one(record.key());
        if hash < from || next.is_some_and(|next| hash >= next) {
            continue;
        }
        let weight = weigh(record.key(), record.record());
        if weight == 0 {
            continue;
        }
        first.insert((hash, record.key().clone()), weight);
        sum += weight;
        while sum > limit
            && let (Some(((lowest, _), _)), Some(((highest, _), _))) =
                (first.first_key_value(), first.last_key_value())
            && lowest != highest
        {
            next = Some(*highest);
            while let Some(last) = first.last_entry()
                && next == Some(last.key().0)
            {
                sum -= last.remove();
            }
        }
    }
    (first.into_keys().collect(), next)
}
