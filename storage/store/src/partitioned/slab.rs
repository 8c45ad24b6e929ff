//! Memory blocks in size classes, and the segments of tables, allocated from one address range that never moves.
//!
//! A block's name is the number of its first unit of 16 bytes. Each class cuts its blocks from spans (`spans.rs`), and takes the
//! spans from the address space (`address_space.rs`). This file locks both and counts the memory.
//! Threads take and return blocks in batches, through caches of their own (`thread_cache.rs`).
//!
//! Lookups that are under way may still read a freed block: see the invariants in the parent module.
//!
//! - All partitions share the classes, and each class has one lock. An overwrite within its class needs no block below 4 KiB.
//! - `live_bytes` counts tables and the blocks in use. `memory_bytes` adds the free blocks inside spans, and the limit applies to it.
//!   Blocks in the caches of threads count for the engine's limit, but not for a server's free memory.
//! - Freed spans above a reserve of 2 to 32 MiB go back to the system, on Linux only. So do unused parts of tables.
//!   `memory_bytes` counts neither this reserve, nor the free rest of partly used pages, nor the index of the spans.
//! - No background thread frees memory: `compaction.rs` lets deletes and puts do that work.

mod relocation;
mod thread_cache;

pub(super) use self::relocation::Relocation;
use self::thread_cache::ThreadCache;
use super::address_space::AddressSpace;
use super::spans::{GROWTH_SHARE, Spans};
use super::words::{LINE_BYTES, LINE_UNITS, Line, UNIT_BYTES, UNIT_WORDS, WORD_BYTES};
use crate::engine::OutOfMemory;
use crate::shared_mutex::SharedMutex;
use crate::system::{AtomicU64, IDLE_BYTES_MIN, ThreadLocal, Words, prefetch};
use std::iter;
use std::ops::Range;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The most units that 32 bits can number: 64 GiB of address space. The system provides memory only for written pages.
const UNITS_MAX: usize = 1 << 32;
/// With less address space than this, the store cannot be created.
const UNITS_MIN: usize = 1 << 22;

/// Enough classes for the longest key and value, see [`class_of`].
const CLASSES: usize = 113;
const LINE_CLASS: usize = class_of(LINE_BYTES);

/// The most blocks that are taken or returned under one acquisition of their class's lock.
const BATCH_BLOCKS_MAX: usize = 128;

/// An engine chunk prefetches this much of each block before it executes anything.
pub(super) const BLOCK_START_BYTES: usize = 4 * LINE_BYTES;
/// Beyond this length, a copy lasts long enough for the processor's own prefetcher.
const PREFETCH_BYTES_MAX: usize = 2 << 10;

/// Freed spans stay resident up to this share of the memory in use, between [`IDLE_BYTES_MIN`] and the maximum below.
const IDLE_SHARE: usize = 32;
const IDLE_BYTES_MAX: usize = 32 << 20;

/// Compaction keeps the free blocks below this share of the memory.
pub(super) const UNCOMPACTED_SHARE: usize = 16;

const _: () = {
    use batchkv_protocol::limits::{KEY_BYTES_MAX, VERSIONED_VALUE_BYTES_MAX};
    let block_bytes_max =
        VERSIONED_VALUE_BYTES_MAX + KEY_BYTES_MAX.next_multiple_of(8) + 3 * WORD_BYTES;
    assert!(class_of(block_bytes_max) < CLASSES);
};

/// The class of the smallest blocks that hold `bytes` >= 1. Classes differ by one unit up to 256 bytes; above that there are
/// eight classes per doubling. So at most an eighth of a large block is unused.
#[inline]
pub(super) const fn class_of(bytes: usize) -> usize {
    let last_unit = (bytes - 1) / UNIT_BYTES;
    let shift = (last_unit | 8).ilog2() as usize - 3;
    8 * shift + (last_unit >> shift)
}

const fn class_units(class: usize) -> usize {
    if class < 8 {
        return class + 1;
    }
    (class % 8 + 9) << (class / 8 - 1)
}

const fn class_bytes(class: usize) -> usize {
    class_units(class) * UNIT_BYTES
}

/// A block, owned by the code that allocated it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) unit: u32,
    pub(super) class: u8,
}

impl Block {
    /// The overflow line at `unit`.
    pub(super) fn line(unit: u32) -> Self {
        let class = LINE_CLASS as u8;
        Self { unit, class }
    }

    pub(super) fn bytes(self) -> usize {
        class_bytes(self.class.into())
    }

    /// The memory that this block takes beyond the smallest one for `bytes`, with its share of its class's partly used span.
    pub(super) fn bytes_beyond(self, bytes: usize) -> usize {
        let smallest = if bytes == 0 {
            0
        } else {
            class_bytes(class_of(bytes))
        };
        if smallest == self.bytes() {
            return 0;
        }
        self.bytes() - smallest + self.bytes().div_ceil(GROWTH_SHARE)
    }

    /// Whether the block has the class for `bytes` >= 1.
    #[inline]
    pub(super) fn suits(self, bytes: usize) -> bool {
        usize::from(self.class) == class_of(bytes)
    }

    /// Whether `bytes` >= 1 fit into the block.
    pub(super) fn holds(self, bytes: usize) -> bool {
        usize::from(self.class) >= class_of(bytes)
    }
}

/// Whether the memory limit applies to an allocation.
#[derive(Debug, Clone, Copy)]
pub(super) enum Limit {
    Enforced,
    Ignored,
}

/// The store's blocks.
#[derive(Debug)]
pub(super) struct Slab {
    words: Words,
    classes: Box<[SizeClass]>,
    /// For each class, the unit from which compaction moves blocks down. Any value is correct; a stale one wastes a move.
    boundaries: Box<[AtomicUsize]>,
    space: SharedMutex<AddressSpace>,
    bytes: ByteCounts,
    memory_bytes_max: usize,
    caches: ThreadLocal<ThreadCache>,
    /// The number of mass deletes that are running.
    mass_deletes: AtomicUsize,
}

/// Aligned, so that threads that allocate different sizes share no cache line.
#[derive(Debug)]
#[repr(align(64))]
struct SizeClass(SharedMutex<Spans>);

/// Aligned, so that a change does not evict the fields that lookups read.
#[derive(Debug, Default)]
#[repr(align(64))]
struct ByteCounts {
    /// Spans and tables. The owner of the address space's lock changes it.
    memory: AtomicUsize,
    /// Blocks in use or in the caches of threads, and tables.
    taken: AtomicUsize,
    /// The segments of tables.
    segments: AtomicUsize,
    /// Tables without their segments.
    headers: AtomicUsize,
}

impl Slab {
    pub(super) fn new(memory_bytes_max: Option<u64>) -> Self {
        Self::with_address_space(usize::MAX, memory_bytes_max)
    }

    /// Asks for `address_bytes` of address space. The number of units is a power of two from [`UNITS_MIN`] to [`UNITS_MAX`].
    pub(super) fn with_address_space(address_bytes: usize, memory_bytes_max: Option<u64>) -> Self {
        let units = (address_bytes / UNIT_BYTES).clamp(UNITS_MIN, UNITS_MAX);
        let words = reserve_words(units.next_power_of_two());
        let class = |class| SizeClass(SharedMutex::new(Spans::new(class_units(class))));
        Self {
            classes: (0..CLASSES).map(class).collect(),
            boundaries: (0..CLASSES).map(|_| usize::MAX.into()).collect(),
            // Unit 0 means no block.
            space: SharedMutex::new(AddressSpace::new(LINE_UNITS..words.len() / UNIT_WORDS)),
            bytes: ByteCounts::default(),
            memory_bytes_max: memory_bytes_max.map_or(usize::MAX, |bytes| bytes as usize),
            words,
            caches: ThreadLocal::new(),
            mass_deletes: AtomicUsize::new(0),
        }
    }

    #[cfg(feature = "lsm")]
    pub(super) fn address_bytes(&self) -> usize {
        self.words.len() / UNIT_WORDS * UNIT_BYTES
    }

    /// The bytes of spans and tables, which the limit applies to.
    pub(super) fn limited_bytes(&self) -> u64 {
        self.bytes.memory.load(Relaxed) as u64
    }

    /// The same without the blocks in the caches of threads.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.limited_bytes()
            .saturating_sub(self.cached_bytes() as u64)
    }

    /// The bytes of blocks in use and of tables.
    pub(super) fn live_bytes(&self) -> u64 {
        self.taken_bytes()
            .saturating_sub(self.cached_bytes() as u64)
    }

    /// The live bytes and those in the caches of threads. This reads only one line.
    pub(super) fn taken_bytes(&self) -> u64 {
        self.bytes.taken.load(Relaxed) as u64
    }

    /// The bytes of the free blocks that the spans have.
    pub(super) fn free_bytes(&self) -> u64 {
        self.limited_bytes().saturating_sub(self.taken_bytes())
    }

    /// The lines of all tables' segments.
    pub(super) fn table_lines(&self) -> usize {
        self.bytes.segments.load(Relaxed) / LINE_BYTES
    }

    /// The words from `unit` on. There are none after the last unit; only a lookup that will be repeated can name such a unit.
    #[inline]
    pub(super) fn words(&self, unit: u32) -> &[AtomicU64] {
        self.words.get(unit as usize * UNIT_WORDS..).unwrap_or(&[])
    }

    /// Prefetches the line at `unit`.
    #[inline(always)]
    pub(super) fn prefetch_line(&self, unit: u32) {
        prefetch(&self.words, unit as usize * UNIT_BYTES);
    }

    /// Prefetches the first `bytes` from `unit` on, up to [`BLOCK_START_BYTES`].
    /// Prefetching only a value's first line makes a get a third slower.
    #[inline(always)]
    pub(super) fn prefetch_block(&self, unit: u32, bytes: usize) {
        // Always five addresses, at most a line apart: no branch depends on the length. A block ends with a whole unit, so the
        // rounding loses no line.
        let step = bytes.wrapping_sub(1).min(BLOCK_START_BYTES - 1) / 4;
        for part in 0..=4 {
            prefetch(&self.words, unit as usize * UNIT_BYTES + part * step);
        }
    }

    /// Prefetches the lines that [`prefetch_block`](Self::prefetch_block) leaves out, up to [`PREFETCH_BYTES_MAX`].
    #[inline(always)]
    pub(super) fn prefetch_block_rest(&self, unit: u32, bytes: usize) {
        let start = unit as usize * UNIT_BYTES;
        let first_line = (start + BLOCK_START_BYTES).next_multiple_of(LINE_BYTES);
        let end = start + bytes.min(PREFETCH_BYTES_MAX);
        for line in (first_line..end).step_by(LINE_BYTES) {
            prefetch(&self.words, line);
        }
    }

    /// As [`words`](Self::words), without the first `count` words.
    #[inline(always)]
    pub(super) fn words_after(&self, unit: u32, count: usize) -> &[AtomicU64] {
        let words = self.words.get(unit as usize * UNIT_WORDS + count..);
        words.unwrap_or(&[])
    }

    /// The line that begins at `unit`; every line begins at a multiple of a line's units. None where [`words`](Self::words) has
    /// none.
    #[inline]
    pub(super) fn line(&self, unit: u32) -> Option<&Line> {
        self.words.as_chunks().0.get(unit as usize / LINE_UNITS)
    }

    /// The line that comes `lines` lines after `unit`.
    #[inline]
    pub(super) fn line_after(&self, unit: u32, lines: usize) -> Option<&Line> {
        self.line(unit + (lines * LINE_UNITS) as u32)
    }

    /// Fills the empty `units` with 1 to `count` free blocks of a class, the lowest last.
    fn take_blocks(
        &self,
        class: usize,
        count: usize,
        limit: Limit,
        units: &mut Vec<u32>,
    ) -> Result<(), OutOfMemory> {
        let mut spans = self.classes[class].0.lock().map_err(|_| OutOfMemory)?;
        spans.take(usize::MAX, count, units);
        if units.is_empty() {
            // Near the limit a span leaves half of the remaining memory to other classes.
            let length = spans.next_span_units(self.bytes_until_limit(limit) / UNIT_BYTES / 2);
            let first = self.take_units(length, limit, |space| space.take(&self.words, length))?;
            spans.add(first, length);
            spans.take(usize::MAX, count, units);
        }
        self.bytes
            .taken
            .fetch_add(units.len() * class_bytes(class), Relaxed);
        units.reverse();
        Ok(())
    }

    /// Returns blocks to the spans of their class, and empties `units`.
    fn give_blocks(&self, class: usize, units: &mut Vec<u32>) {
        // Neighbours share the search for their span.
        units.sort_unstable();
        for batch in units.chunks(BATCH_BLOCKS_MAX) {
            self.bytes
                .taken
                .fetch_sub(batch.len() * class_bytes(class), Relaxed);
            // An interrupted change may have damaged the class, so its blocks are not used again.
            if let Ok(mut spans) = self.classes[class].0.lock() {
                let mut batch = batch.iter().map(|unit| *unit as usize).peekable();
                while batch.peek().is_some() {
                    self.give_units(spans.give(&mut batch));
                }
            }
        }
        units.clear();
    }

    /// Sets the boundary of each class for a pass of compaction.
    pub(super) fn plan_compaction(&self) {
        self.flush_caches();
        // This pass covers them. In a small store each pass would otherwise make the next one due.
        self.take_all_uncompacted_bytes();
        for (class, boundary) in self.classes.iter().zip(&self.boundaries) {
            if let Ok(mut spans) = class.0.lock() {
                let (unit, unneeded) = spans.plan_compaction();
                boundary.store(unit, Relaxed);
                self.give_units(unneeded);
            }
        }
    }

    /// Allocates a table's first segment, with arbitrary content, and counts `other_bytes` for the table. Ignores the limit.
    pub(super) fn first_segment(&self, lines: usize, other_bytes: usize) -> Option<u32> {
        let mut space = self.space.lock().ok()?;
        let first = space.take(&self.words, lines * LINE_UNITS)?;
        let bytes = lines * LINE_BYTES;
        self.bytes.memory.fetch_add(bytes + other_bytes, Relaxed);
        self.bytes.taken.fetch_add(bytes + other_bytes, Relaxed);
        self.bytes.segments.fetch_add(bytes, Relaxed);
        self.bytes.headers.fetch_add(other_bytes, Relaxed);
        Some(first as u32)
    }

    /// Allocates a later segment, whose versions are zero: the retired one at `first`, or a new one if `first` is 0.
    pub(super) fn take_segment(&self, first: u32, lines: usize) -> Result<u32, OutOfMemory> {
        let units = lines * LINE_UNITS;
        let first = self.take_units(units, Limit::Enforced, |space| {
            space.take_segment(&self.words, first as usize, units)
        })?;
        self.bytes.taken.fetch_add(lines * LINE_BYTES, Relaxed);
        self.bytes.segments.fetch_add(lines * LINE_BYTES, Relaxed);
        Ok(first as u32)
    }

    /// Frees the memory of a segment whose buckets are all retired. Its addresses stay with its table.
    pub(super) fn retire_segment(&self, first: u32, lines: usize) {
        if let Ok(mut space) = self.space.lock() {
            let first = first as usize;
            space.retire_segment(&self.words, first..first + lines * LINE_UNITS);
            for count in [&self.bytes.segments, &self.bytes.taken, &self.bytes.memory] {
                count.fetch_sub(lines * LINE_BYTES, Relaxed);
            }
        }
    }

    fn bytes_until_limit(&self, limit: Limit) -> usize {
        let memory_bytes = self.bytes.memory.load(Relaxed);
        let bytes_max = self
            .memory_bytes_max
            .saturating_add(self.bytes_lost_to_reads(memory_bytes));
        match limit {
            Limit::Enforced => bytes_max.saturating_sub(memory_bytes),
            Limit::Ignored => usize::MAX,
        }
    }

    /// The versions that reads have assigned, and the free blocks that their records may have left when they moved.
    fn bytes_lost_to_reads(&self, memory_bytes: usize) -> usize {
        let version_bytes = self.read_version_bytes() as usize;
        // Each moved record counts with at least this share of its block, see `Block::bytes_beyond`.
        let moved_bytes = version_bytes.saturating_mul(GROWTH_SHARE);
        let free_bytes = memory_bytes.saturating_sub(self.bytes.taken.load(Relaxed));
        version_bytes
            + free_bytes
                .min(moved_bytes)
                .min(memory_bytes / UNCOMPACTED_SHARE)
    }

    /// Calls `take` for `units` of the address space, if the limit allows them.
    fn take_units(
        &self,
        units: usize,
        limit: Limit,
        take: impl FnOnce(&mut AddressSpace) -> Option<usize>,
    ) -> Result<usize, OutOfMemory> {
        let mut space = self.space.lock().map_err(|_| OutOfMemory)?;
        if units * UNIT_BYTES > self.bytes_until_limit(limit) {
            return Err(OutOfMemory);
        }
        let first = take(&mut space).ok_or(OutOfMemory)?;
        self.bytes.memory.fetch_add(units * UNIT_BYTES, Relaxed);
        Ok(first)
    }

    fn give_units(&self, range: Range<usize>) {
        if !range.is_empty()
            && let Ok(mut space) = self.space.lock()
        {
            let bytes = range.len() * UNIT_BYTES;
            let memory_bytes = self.bytes.memory.fetch_sub(bytes, Relaxed) - bytes;
            let idle_bytes = (memory_bytes / IDLE_SHARE).clamp(IDLE_BYTES_MIN, IDLE_BYTES_MAX);
            space.give(&self.words, range, idle_bytes / UNIT_BYTES);
        }
    }
}

/// Reserves up to `units_max` units, as the system allows: it may limit a process's address space, or account for all of it.
///
/// # Panics
/// When the system provides almost none.
fn reserve_words(units_max: usize) -> Words {
    let halves = iter::successors(Some(units_max), |units| Some(units / 2));
    let mut sizes = halves.take_while(|units| *units >= UNITS_MIN);
    let words = sizes.find_map(|units| Words::zeroed(units * UNIT_WORDS).ok());
    words.expect("the system has no 64 MiB of address space left for a store")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_hold_what_they_are_for_and_waste_little() {
        assert_eq!(class_units(LINE_CLASS) * UNIT_BYTES, LINE_BYTES);
        for bytes in (1..300_000).chain([1 << 20]) {
            let class = class_of(bytes);
            let held = class_units(class) * UNIT_BYTES;
            assert!(held >= bytes && held - bytes < UNIT_BYTES.max(held / 8 + 1));
            assert!(class == 0 || class_units(class - 1) * UNIT_BYTES < bytes);
        }
    }

    #[test]
    fn blocks_do_not_overlap_and_other_sizes_use_their_addresses_again() {
        let slab = Slab::new(None);
        let mut ends = Vec::new();
        for step in [37, 0, 41] {
            let sizes = (0..3000).map(|number: usize| 1 + (1000 + number * step) % 5000);
            let mut blocks: Vec<_> = sizes.map(|bytes| slab.allocate(bytes).unwrap()).collect();
            let end = |block: &Block| block.unit as usize + block.bytes() / UNIT_BYTES;
            blocks.sort_unstable_by_key(|block| block.unit);
            assert!(blocks.is_sorted_by(|before, after| end(before) <= after.unit as usize));
            ends.extend(blocks.last().map(end));
            let live_bytes = slab.live_bytes();
            let freed_bytes: usize = blocks.iter().map(|block| block.bytes()).sum();
            blocks.into_iter().for_each(|block| slab.free(block));
            assert_eq!(freed_bytes as u64, live_bytes);
            assert_eq!((slab.live_bytes(), slab.memory_bytes()), (0, 0));
        }
        assert!(ends.iter().all(|end| *end < ends[0] * 11 / 10), "{ends:?}");
    }
}
