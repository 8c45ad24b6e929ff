//! The engine `partitioned`: each table belongs to one partition. Lookups take no lock, and the cache misses of a whole chunk
//! overlap.
//!
//! ```text
//!  Partitioned
//!   +- tables[partition, part of the hash]: Table            linear hashing, see table.rs
//!   |     buckets: count, segments: lines
//!   |        |
//!   |        v    a bucket is one cache line of 8 words      its chain, when it is full
//!   |     +-----------------------------------------------+     +------------------------+
//!   |     | version | overflow | key loc | key loc | key loc | --> | - | overflow | ... x 3 |
//!   |     +-----------------------------------------------+     +------------------------+
//!   |                    key = the key, zero-padded (1 to 8 bytes), or its keyed hash (longer)
//!   |                    loc = block, class, value bytes, inline key bytes; 0 = empty slot
//!   |                     |
//!   |                     v
//!   +- slab: Slab      block: | key bytes | key, padded | version | deadline | value ... |      see slab.rs
//!                             '--- only of a long key --'-- if it has one --'
//! ```
//!
//! A lookup of a short key reads one line of the table and the lines of its value. A value of 128 bytes has a block of two
//! whole lines.
//!
//! All shared memory consists of `AtomicU64`. These invariants keep it consistent:
//!
//! 1. A bucket's version guards its whole chain: the slots, the overflow references, and the blocks that its locators name.
//!    Only the thread that made the version even (a `Guard`) writes them, except before it writes the locator that names them.
//! 2. A writer makes the version even, passes a release fence, writes, and ends with a release store of a higher odd version.
//!    A reader loads an odd version with acquire, reads the data, passes an acquire fence and loads the version again. If the
//!    version is the same, no write to the guarded data came between, and the data was true at one moment. Otherwise the reader
//!    discards the data: it takes the answer back and repeats the lookup.
//! 3. A lookup that is under way may read freed blocks and lines: they stay mapped, a page that the system took back reads as
//!    zeros, and every word is a valid word. Such a lookup is always repeated. The thread that frees or moves a block has already
//!    changed the version. Another release fence comes before any thread writes into the block again or returns its page. So a
//!    reader that sees the new content also sees the new version.
//! 4. A reader concludes nothing from an overflow line until it has checked the version again: neither that a key is absent,
//!    nor a locator's length, nor the next line. The slots of a bucket's first line always hold genuine locators.
//! 5. A split or merge locks both its buckets, and publishes the number of buckets before it unlocks them. A reader that does not
//!    find its key loads that number again after the version. With an unchanged version the bucket is then the key's. A reader
//!    that finds its key needs no such check.
//! 6. The address of a bucket's first line never serves anything else. A merge retires the bucket with version 0, which no thread
//!    can read or lock. A later split continues above the bucket's earlier versions.
//! 7. A reader that was disturbed often locks the bucket itself, so that reads of large hot values make progress.
//! 8. Locks are taken in this order: resizing of a table, buckets (lower index first), one thread's cache, one size class, the
//!    address space. The cursor of compaction comes before a cache, and is never held together with a table or a bucket.
//! 9. A bucket, cache or size class whose change was interrupted by a panic is not used again. The version of such a bucket stays even,
//!    and every thread that waits for it panics too. Such a cache or class refuses puts, and memory that is freed into it is lost.
//!
//! `tests/loom.rs` runs these files under loom, which tries the orders that would break 2 to 6.
//!
//! Deletes shrink the tables, and the operations that free blocks also compact the slab: see compaction.rs.
//!
//! Readers take no lock because of skew: with theta 0.99 one key gets 6.5 % of all operations, so locks would serialise a server.
//! A record with a version or an expiry time has 16 more bytes in its block. Two bits of its length say so, so plain records pay nothing.
//!
//! Writers touch lines that all threads share only in batches; `batchkv-bench locks` counts the shared locks. Two kinds of put take
//! the allocator's locks each time: a refused one, and one whose block exceeds an eighth of a thread's cache.

mod address_space;
#[cfg(feature = "lsm")]
mod as_cache;
mod bucket;
mod chunk;
mod compaction;
mod export;
mod get;
mod hint;
mod key;
mod locator;
mod put;
mod record_count;
mod sample;
mod slab;
mod spans;
mod table;
mod words;

use crate::earliest_deadline::EarliestDeadline;
use crate::engine::{
    CHUNK_OPERATIONS, ChunkOperation, Delegate, Engine, ExportCursor, Exportable, KeyPage,
    MemoryUse, OutOfMemory, PlainOnly, Usage,
};
use crate::keyspace::{CountedRecord, DATABASE_PREFIX, Keyspace, KeyspaceCounter};
use crate::reserved_keys::ReservedKeys;
use crate::system::TABLES_MIN;
use batchkv_cpu::with_best_instructions;
use batchkv_protocol::record::{Effect, Meta, Record};
use batchkv_protocol::{AnswerSink, Counters, Refusal};
use chunk::in_chunks;
use compaction::Compaction;
use key::{Key, Secrets};
use record_count::RecordCount;
use slab::Slab;
use table::{Lookup, Table};

/// The number of disturbed reads after which the reader locks the bucket.
const DISTURBED_MAX: u32 = 64;

/// The engine `partitioned`.
#[derive(Debug)]
pub struct Partitioned {
    /// The tables; those of one partition are adjacent.
    tables: Box<[Table]>,
    /// The number of highest bits of a key's hash that choose among its partition's tables; the lowest bits choose the bucket.
    table_bits: u32,
    slab: Slab,
    secrets: Secrets,
    compaction: Compaction,
    deadlines: Box<[EarliestDeadline]>,
    reserved_keys: ReservedKeys,
    keyspace: KeyspaceCounter,
}

impl Partitioned {
    /// Creates an empty store of `partitions` that uses up to `memory_bytes_max` bytes, `None` = no limit. The blocks never take
    /// more than 64 GiB.
    ///
    /// A put that needs more memory is refused. Gets, deletes, and puts that are no larger than the value that they replace
    /// continue to work.
    #[must_use]
    pub fn new(partitions: u32, memory_bytes_max: Option<u64>) -> Self {
        Self::with_slab(partitions, Slab::new(memory_bytes_max))
    }

    fn with_slab(partitions: u32, slab: Slab) -> Self {
        let table_bits = TABLES_MIN.div_ceil(partitions).next_power_of_two().ilog2();
        Self {
            tables: RecordCount::for_each((partitions as usize) << table_bits)
                .map(|records| Table::new(&slab, records))
                .collect(),
            table_bits,
            slab,
            secrets: Secrets::random(),
            compaction: Compaction::default(),
            deadlines: EarliestDeadline::for_each(partitions, None),
            reserved_keys: ReservedKeys::default(),
            keyspace: KeyspaceCounter::new(partitions),
        }
    }

    /// The table of a partition's keys with `hash`.
    #[inline(always)]
    fn table(&self, partition: u32, hash: u64) -> &Table {
        let of_partition = hash.rotate_left(self.table_bits) & self.table_mask();
        &self.tables[(partition as usize) << self.table_bits | of_partition as usize]
    }

    #[inline(always)]
    fn lookup<'k>(&self, partition: u32, key: Key<'k>) -> Lookup<'_, 'k> {
        Lookup::new(&self.slab, self.table(partition, key.hash), key)
    }

    #[inline(always)]
    fn table_mask(&self) -> u64 {
        (1 << self.table_bits) - 1
    }

    fn tables_of(&self, partition: u32) -> &[Table] {
        let first = (partition as usize) << self.table_bits;
        &self.tables[first..][..1 << self.table_bits]
    }
}

impl Engine for Partitioned {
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
        in_chunks(chunk, |chunk| {
            if answers.takes_repeats() {
                with_best_instructions!(self.apply_repeating(chunk, answers, counters, delegate))
            } else {
                with_best_instructions!(self.apply_chunk(chunk, answers, counters, delegate))
            }
        })
    }

    #[inline]
    fn modify<'b>(
        &self,
        partition: u32,
        key: batchkv_protocol::Key<'_>,
        buffer: &'b mut Vec<u8>,
        decide: impl FnOnce(Option<Record<'b>>) -> Effect<'b>,
    ) -> Result<(), Refusal> {
        let key = Key::new(key, &self.secrets);
        let mut lookup = self.lookup(partition, key);
        let deadline = self.modify_record(&mut lookup, buffer, decide)?;
        self.deadlines[partition as usize].cover(deadline);
        Ok(())
    }

    fn prefetch(&self, chunk: &[ChunkOperation<'_>]) {
        self.stage(chunk.iter(), &mut [None; CHUNK_OPERATIONS]);
    }

    fn usage(&self) -> Usage {
        if !self.slab.is_mass_delete() {
            self.slab.flush_caches();
        }
        Usage {
            records: Table::records_of(&self.tables),
            memory_bytes: self.slab.memory_bytes(),
        }
    }

    fn memory_bytes(&self) -> u64 {
        self.slab.memory_bytes()
    }

    fn memory_bounds(&self) -> MemoryUse {
        let own_bytes = self.slab.own_cached_bytes() as u64;
        MemoryUse {
            live_bytes: self.slab.taken_bytes().saturating_sub(own_bytes),
            memory_bytes: self.slab.limited_bytes().saturating_sub(own_bytes),
        }
    }

    fn live_bytes(&self) -> u64 {
        self.slab.live_bytes()
    }

    fn read_version_bytes(&self) -> u64 {
        self.slab.read_version_bytes()
    }

    fn keyspace_counter(&self) -> Option<&KeyspaceCounter> {
        Some(&self.keyspace)
    }
}

impl Exportable for Partitioned {
    fn export(
        &self,
        partition: u32,
        cursor: &ExportCursor,
        limit_bytes: usize,
        sink: &mut dyn FnMut(&[u8], Record<'_>),
    ) -> Option<ExportCursor> {
        let from = cursor.hash();
        let table = self.table(partition, from.reverse_bits());
        let reached = self.export_table(table, from, limit_bytes, sink);
        self.next_cursor(from, reached).map(ExportCursor::at_hash)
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
        Ok(self
            .fill_page(partition, cursor.hash(), page)
            .map(ExportCursor::at_hash))
    }

    fn sample_keys(
        &self,
        partition: u32,
        start: u64,
        length: u64,
        sink: &mut dyn FnMut(&[u8], Meta),
    ) {
        self.sample(partition, start, length, sink);
    }

    fn earliest_deadline(&self, partition: u32) -> &EarliestDeadline {
        &self.deadlines[partition as usize]
    }

    fn import(&self, partition: u32, key: &[u8], value: &[u8]) -> Result<(), OutOfMemory> {
        self.put(partition, Key::new(key.into(), &self.secrets), value)
    }

    fn records(&self, partition: u32) -> u64 {
        Table::records_of(self.tables_of(partition))
    }

    fn keyspace(&self, partition: u32) -> Option<Keyspace> {
        Some(self.keyspace.keyspace(partition, self.records(partition)))
    }

    fn are_writes_brief(&self) -> bool {
        !self.may_compact_long()
    }

    fn begin_mass_delete(&self) {
        self.slab.begin_mass_delete();
    }

    fn end_mass_delete(&self) {
        self.compact(self.slab.end_mass_delete(), u64::MAX);
    }

    fn clear(&self, partition: u32) {
        self.begin_mass_delete();
        let mut buffer = Vec::new();
        for table in self.tables_of(partition) {
            table.clear(&self.slab, |content| {
                // Reading a key costs a cache miss, and most records are not counted.
                if content.1.has_meta() || !self.reserved_keys.rules_out(DATABASE_PREFIX) {
                    let (key, meta) = self.read_key(content, &mut buffer);
                    let removed = CountedRecord::new(meta.deadline, content.1.value_bytes());
                    self.keyspace.change(partition, key, Some(removed), None);
                }
            });
        }
        self.end_mass_delete();
    }
}

#[cfg(test)]
mod tests;
