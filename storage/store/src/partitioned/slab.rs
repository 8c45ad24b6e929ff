//! Memory blocks in size classes, allocated from one address range that never moves and is never returned to the system.
//!
//! A block's name is the number of its first unit of 16 bytes. For each class, every arena has a list of free blocks and a
//! run of memory that it cuts new blocks from. An arena that runs out takes free blocks from other arenas before memory grows.
//!
//! The first word of a free block links to the next one in the free list; the arena's lock guards it. Lookups that are under
//! way may still read the block: see the invariants in the parent module.

use super::words::{LINE_BYTES, LINE_WORDS, Line, WORD_BYTES};
use crate::engine::OutOfMemory;
use crate::system::{AtomicU64, Mutex, Words, fence, prefetch};
use std::iter;
use std::mem;
use std::sync::atomic::Ordering;

const UNIT_BYTES: usize = 16;
const UNIT_WORDS: usize = UNIT_BYTES / WORD_BYTES;
const LINE_UNITS: usize = LINE_BYTES / UNIT_BYTES;

/// The most units that 32 bits can number: 64 GiB of address space. The system provides memory only for written pages.
const UNITS_MAX: usize = 1 << 32;
/// With less address space than this, the store cannot be created.
const UNITS_MIN: usize = 1 << 22;

/// Enough classes for the longest key and value, see [`class_of`].
const CLASSES: usize = 113;
/// A block may be this many classes larger than needed, if reusing a free one avoids taking new memory.
const CLASS_SLACK: usize = 2;
const LINE_CLASS: usize = class_of(LINE_BYTES);

/// The number of arenas; each has its own lock.
const ARENAS: usize = 16;
/// The size of a run depends on the memory that its class already has in its arena, within these bounds. It is an eighth of that
/// while the class only grows. Once blocks of the class have been freed, it is as much again, a sixteenth over all arenas. The
/// number of records of a size then goes up and down, and memory should not follow each peak.
const GROWING_SHARE: u64 = 8;
const RUN_UNITS_MIN: usize = (4 << 10) / UNIT_BYTES;
const RUN_UNITS_MAX: usize = (256 << 10) / UNIT_BYTES;

const _: () = {
    use batchkv_protocol::limits::{KEY_BYTES_MAX, VERSIONED_VALUE_BYTES_MAX};
    let block_bytes_max =
        VERSIONED_VALUE_BYTES_MAX + KEY_BYTES_MAX.next_multiple_of(8) + WORD_BYTES;
    assert!(class_of(block_bytes_max) < CLASSES);
    assert!(ARENAS.is_power_of_two() && LINE_WORDS.is_multiple_of(UNIT_WORDS));
};

/// The class of the smallest blocks that hold `bytes` >= 1. Classes differ by one unit up to 256 bytes; above that there are
/// eight classes per doubling. So at most an eighth of a large block is unused.
#[inline]
const fn class_of(bytes: usize) -> usize {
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

/// A block, owned by the code that allocated it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) unit: u32,
    pub(super) class: u8,
}

impl Block {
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

/// The memory in use, and its limit.
#[derive(Debug)]
pub(super) struct MemoryLimit {
    used_bytes: AtomicU64,
    max_bytes: u64,
}

impl MemoryLimit {
    pub(super) fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }

    /// Adds bytes in use, regardless of the limit.
    pub(super) fn add(&self, bytes: usize) {
        self.used_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Subtracts bytes that were added.
    fn give(&self, bytes: usize) {
        self.used_bytes.fetch_sub(bytes as u64, Ordering::Relaxed);
    }

    /// Adds bytes if the limit allows them.
    pub(super) fn take(&self, bytes: usize) -> Result<(), OutOfMemory> {
        let used = self.used_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        if used + bytes as u64 > self.max_bytes {
            self.give(bytes);
            return Err(OutOfMemory);
        }
        Ok(())
    }
}

/// The store's blocks.
#[derive(Debug)]
pub(super) struct Slab {
    words: Words,
    /// The number of units in the words.
    units: usize,
    /// The first unit that belongs to no run.
    next_unit: Mutex<usize>,
    arenas: Box<[Mutex<Arena>]>,
    pub(super) memory: MemoryLimit,
}

#[derive(Debug)]
struct Arena {
    classes: [Class; CLASSES],
}

/// The memory of one class in an arena.
#[derive(Debug, Clone, Copy, Default)]
struct Class {
    /// The first free block, by its unit; 0 if there is none. A free block's first word is the unit of the next one.
    free: u32,
    /// The next block of the run, and the number of blocks left in it.
    run_unit: u32,
    run_blocks: u32,
    /// The units of all runs so far.
    taken_units: u64,
    /// Whether a block was ever freed.
    was_freed: bool,
}

impl Slab {
    pub(super) fn new(memory_bytes_max: Option<u64>) -> Self {
        let arena = || {
            Mutex::new(Arena {
                classes: [Class::default(); CLASSES],
            })
        };
        let (words, units) = address_space();
        Self {
            words,
            units,
            next_unit: Mutex::new(LINE_UNITS),
            arenas: (0..ARENAS).map(|_| arena()).collect(),
            memory: MemoryLimit {
                used_bytes: AtomicU64::new(0),
                max_bytes: memory_bytes_max.unwrap_or(u64::MAX),
            },
        }
    }

    /// The words from `unit` on. There are none after the last unit; only a lookup that will be repeated can name such a unit.
    #[inline]
    pub(super) fn words(&self, unit: u32) -> &[AtomicU64] {
        self.words.get(unit as usize * UNIT_WORDS..).unwrap_or(&[])
    }

    /// Prefetches the lines of the first `bytes` from `unit` on.
    #[inline(always)]
    pub(super) fn prefetch(&self, unit: u32, bytes: usize) {
        prefetch(&self.words, unit as usize * UNIT_WORDS, bytes);
    }

    /// As [`prefetch`](Self::prefetch), for bytes that may begin inside a line, and so end in one more.
    #[inline(always)]
    pub(super) fn prefetch_block(&self, unit: u32, bytes: usize) {
        self.prefetch(unit, bytes);
        let last_word = unit as usize * UNIT_WORDS + bytes.saturating_sub(1) / 8;
        prefetch(&self.words, last_word, 1);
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

    /// A block for `bytes` >= 1, with arbitrary content.
    pub(super) fn allocate(&self, arena: u32, bytes: usize) -> Result<Block, OutOfMemory> {
        self.allocate_class(arena, class_of(bytes), CLASS_SLACK)
    }

    /// A block that is exactly one cache line, with arbitrary content.
    pub(super) fn allocate_line(&self, arena: u32) -> Result<Block, OutOfMemory> {
        self.allocate_class(arena, LINE_CLASS, 0)
    }

    /// Frees a block that no slot names any more. A thread that sees the free list's link in the block also sees that the bucket
    /// has changed: the freeing thread itself has locked that bucket, and a lock passes a release fence.
    pub(super) fn free(&self, arena: u32, block: Block) {
        // An interrupted change may have damaged the arena, so the block is not used again.
        let Ok(mut arena) = self.arena(arena).lock() else {
            return;
        };
        let class = &mut arena.classes[usize::from(block.class)];
        self.words(block.unit)[0].store(class.free.into(), Ordering::Relaxed);
        class.free = block.unit;
        class.was_freed = true;
    }

    pub(super) fn free_line(&self, arena: u32, unit: u32) {
        let class = LINE_CLASS as u8;
        self.free(arena, Block { unit, class });
    }

    fn allocate_class(&self, arena: u32, class: usize, slack: usize) -> Result<Block, OutOfMemory> {
        let mut own = self.arena(arena).lock().map_err(|_| OutOfMemory)?;
        let mut larger = class + 1..=(class + slack).min(CLASSES - 1);
        let block = own
            .pop_free(self, class)
            .or_else(|| own.carve(class))
            .or_else(|| {
                self.take_free(&mut own, class);
                own.pop_free(self, class)
            })
            .or_else(|| {
                self.take_run_left(&mut own, class);
                own.carve(class)
            })
            .or_else(|| {
                larger.find_map(|class| {
                    if own.classes[class].free == 0 {
                        self.take_free(&mut own, class);
                    }
                    own.pop_free(self, class)
                })
            });
        let block = match block {
            Some(block) => block,
            None => own.take_run(self, class)?,
        };
        // Orders the bucket change that freed this block before all later writes into the block.
        fence(Ordering::Release);
        Ok(block)
    }

    /// Moves another arena's free blocks of `class` to `own`, which has none.
    fn take_free(&self, own: &mut Arena, class: usize) {
        let free = |other: &mut Arena| {
            let free = mem::take(&mut other.classes[class].free);
            (free != 0).then_some(free)
        };
        own.classes[class].free = self.find_elsewhere(free).unwrap_or(0);
    }

    /// Moves the rest of another arena's run of `class` to `own`, whose run is used up.
    fn take_run_left(&self, own: &mut Arena, class: usize) {
        let left = self.find_elsewhere(|other| {
            let other = &mut other.classes[class];
            let blocks = mem::take(&mut other.run_blocks);
            (blocks != 0).then_some((other.run_unit, blocks))
        });
        if let Some((unit, blocks)) = left {
            own.classes[class].run_unit = unit;
            own.classes[class].run_blocks = blocks;
        }
    }

    /// Searches the arenas that no thread has locked, until one provides the wanted memory.
    fn find_elsewhere<T>(&self, mut want: impl FnMut(&mut Arena) -> Option<T>) -> Option<T> {
        let mut arenas = self.arenas.iter();
        arenas.find_map(|arena| want(&mut *arena.try_lock().ok()?))
    }

    fn arena(&self, arena: u32) -> &Mutex<Arena> {
        &self.arenas[arena as usize % ARENAS]
    }

    /// Allocates this many lines regardless of the limit, and returns the first unit. The lines are zero and never move.
    pub(super) fn new_lines(&self, lines: usize) -> Result<u32, OutOfMemory> {
        Ok(self.new_units(lines * LINE_UNITS)? as u32)
    }

    /// As [`new_lines`](Self::new_lines), but within the limit.
    pub(super) fn take_lines(&self, lines: usize) -> Result<u32, OutOfMemory> {
        Ok(self.take_units(lines * LINE_UNITS)? as u32)
    }

    /// As [`new_units`](Self::new_units), but within the limit.
    fn take_units(&self, units: usize) -> Result<usize, OutOfMemory> {
        self.memory.take(units * UNIT_BYTES)?;
        let unit = self.new_units(units);
        if unit.is_err() {
            self.memory.give(units * UNIT_BYTES);
        }
        unit
    }

    /// Allocates units that were never used before.
    fn new_units(&self, units: usize) -> Result<usize, OutOfMemory> {
        let mut next_unit = self.next_unit.lock().map_err(|_| OutOfMemory)?;
        let first = *next_unit;
        if first + units > self.units {
            return Err(OutOfMemory);
        }
        *next_unit = first + units;
        Ok(first)
    }
}

impl Arena {
    fn pop_free(&mut self, slab: &Slab, class: usize) -> Option<Block> {
        let unit = self.classes[class].free;
        if unit == 0 {
            return None;
        }
        let next = slab.words(unit)[0].load(Ordering::Relaxed);
        self.classes[class].free = next as u32;
        let class = class as u8;
        Some(Block { unit, class })
    }

    fn carve(&mut self, class: usize) -> Option<Block> {
        let state = &mut self.classes[class];
        state.run_blocks = state.run_blocks.checked_sub(1)?;
        let unit = state.run_unit;
        state.run_unit = unit.wrapping_add(class_units(class) as u32);
        let class = class as u8;
        Some(Block { unit, class })
    }

    /// Takes memory for a run and cuts its first block. The old run is used up.
    fn take_run(&mut self, slab: &Slab, class: usize) -> Result<Block, OutOfMemory> {
        let state = &mut self.classes[class];
        let share = if state.was_freed { 1 } else { GROWING_SHARE };
        let units_wanted =
            ((state.taken_units / share) as usize).clamp(RUN_UNITS_MIN, RUN_UNITS_MAX);
        let blocks = (units_wanted / class_units(class)).max(1);
        let units = (blocks * class_units(class)).next_multiple_of(LINE_UNITS);
        state.run_unit = slab.take_units(units)? as u32;
        state.run_blocks = blocks as u32;
        state.taken_units += units as u64;
        Ok(self.carve(class).expect("a run has a block"))
    }
}

/// Reserves as many units as the system allows: it may limit a process's address space, or account for all of it.
///
/// # Panics
/// When the system provides almost none.
fn address_space() -> (Words, usize) {
    let halves = iter::successors(Some(UNITS_MAX), |units| Some(units / 2));
    let mut sizes = halves.take_while(|units| *units >= UNITS_MIN);
    let words = sizes.find_map(|units| Some((Words::zeroed(units * UNIT_WORDS).ok()?, units)));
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
    fn blocks_do_not_overlap_and_are_used_again() {
        let slab = Slab::new(None);
        let sizes = (0..3000).map(|number: usize| 1 + number * 37 % 5000);
        let blocks: Vec<_> = (0..)
            .zip(sizes)
            .map(|(arena, bytes)| (arena, slab.allocate(arena, bytes).unwrap()))
            .collect();
        let mut ranges: Vec<_> = blocks
            .iter()
            .map(|(_, block)| {
                let first = block.unit as usize;
                (first, first + class_units(block.class.into()))
            })
            .collect();
        ranges.sort_unstable();
        assert!(ranges.is_sorted_by(|before, after| before.1 <= after.0));

        let used_bytes = slab.memory.used_bytes();
        for (arena, block) in &blocks {
            slab.free(*arena, *block);
        }
        // A single arena allocates them all again: from its own free blocks and from those of the others.
        for (_, block) in &blocks {
            let bytes = class_units(block.class.into()) * UNIT_BYTES;
            slab.allocate(3, bytes).unwrap();
        }
        assert_eq!(slab.memory.used_bytes(), used_bytes);
    }
}
