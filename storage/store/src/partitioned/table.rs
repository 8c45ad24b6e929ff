//! The hash table of one partition: linear hashing over segments that never move.
//!
//! With `n` buckets, a key's bucket is its hash modulo the smallest power of two that is `>= n`. Where no such bucket exists
//! yet, it is the hash modulo half of that power. The table grows by one bucket at a time: bucket `n` takes over a part of
//! bucket `n - 2^k`, and of no other.

use super::bucket::{self, Content, Guard, Slot};
use super::key::{Key, Secrets};
use super::locator::Locator;
use super::slab::Slab;
use super::words::{LINE_BYTES, Line};
use crate::engine::OutOfMemory;
use crate::system::{AtomicU64, Mutex};
use std::iter;
use std::sync::atomic::{AtomicU32, Ordering};

/// The number of buckets in each of the first four segments. The next four have twice as many, and so on, so that at most a fifth
/// of a table is not in use yet.
const SEGMENT_BUCKETS: usize = 16;
const SEGMENTS_PER_SIZE: usize = 4;
/// The buckets of the first four segments together: a power of two, so that leading zeros give a segment's size.
const SMALLEST_BUCKETS: usize = SEGMENT_BUCKETS * SEGMENTS_PER_SIZE;
/// Enough segments for 64 million buckets; a table with more than 128 million records has longer chains.
const SEGMENTS: usize = 20 * SEGMENTS_PER_SIZE;
/// The table grows when it has more records than this many times its buckets.
const RECORDS_PER_BUCKET: u64 = 2;

/// A table. Its first fields are those that lookups read, its last those that only growth uses.
#[derive(Debug)]
#[repr(C, align(64))]
pub(super) struct Table {
    /// The number of buckets in use. The owner of `growth` changes it while both buckets of a split are locked.
    buckets: AtomicU64,
    /// The first unit of each segment in the slab, 0 for none. The owner of `growth` creates a segment before its first bucket is
    /// in use: a thread that sees the bucket in `buckets` also sees the segment.
    segments: [AtomicU32; SEGMENTS],
    /// The arena of the slab for this table's keys.
    pub(super) arena: u32,
    records: AtomicU64,
    growth: Mutex<Scratch>,
}

/// The buffers of a split, kept so that it does not allocate.
#[derive(Debug, Default)]
struct Scratch {
    contents: Vec<Content>,
    lines: Vec<u32>,
}

impl Table {
    /// An empty table. Its first buckets are in `slab`, regardless of the slab's limit.
    pub(super) fn new(slab: &Slab, arena: u32) -> Self {
        slab.memory.add(Self::EMPTY_BYTES);
        let first = slab.new_lines(SEGMENT_BUCKETS);
        let first = first.expect("a new slab has room for every partition");
        let segments = [const { AtomicU32::new(0) }; SEGMENTS];
        segments[0].store(first, Ordering::Relaxed);
        Self {
            buckets: AtomicU64::new(SEGMENT_BUCKETS as u64),
            segments,
            arena,
            records: AtomicU64::new(0),
            growth: Mutex::default(),
        }
    }

    /// The memory of a table without records, in bytes.
    const EMPTY_BYTES: usize = size_of::<Self>() + SEGMENT_BUCKETS * LINE_BYTES;

    pub(super) fn records(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }

    #[inline]
    fn bucket<'s>(&self, slab: &'s Slab, index: u64) -> &'s Line {
        let (segment, _, bucket) = locate(index as usize);
        let first = self.segments[segment].load(Ordering::Relaxed);
        slab.line_after(first, bucket)
            .expect("the slab has all that it gave")
    }

    /// Counts a new record while its bucket is locked: so no other thread can have removed and counted it before.
    pub(super) fn record_added(&self) {
        self.records.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn records_removed(&self, count: u64) {
        self.records.fetch_sub(count, Ordering::Relaxed);
    }

    /// Adds a bucket if the table has too many records for its buckets. The caller must not have locked a bucket.
    pub(super) fn grow(&self, slab: &Slab, secrets: &Secrets) {
        if self.records() <= RECORDS_PER_BUCKET * self.buckets.load(Ordering::Relaxed) {
            return;
        }
        // If the table is already growing, this thread does nothing: every later new record checks again.
        if let Ok(mut scratch) = self.growth.try_lock() {
            // A table without memory for more buckets gets longer chains.
            let _ = self.add_bucket(slab, secrets, &mut scratch);
        }
    }

    /// Removes the records of every bucket. A split that runs meanwhile moves records to a new last bucket, which this loop has
    /// not reached yet.
    pub(super) fn clear(&self, slab: &Slab) {
        let mut scratch = Scratch::default();
        let mut cleared = 0;
        while cleared < self.buckets.load(Ordering::Acquire) {
            self.clear_bucket(slab, self.bucket(slab, cleared), &mut scratch);
            cleared += 1;
        }
    }

    fn clear_bucket(&self, slab: &Slab, head: &Line, scratch: &mut Scratch) {
        let Scratch { contents, lines } = scratch;
        let guard = Guard::lock(head);
        bucket::collect(slab, head, contents, lines);
        bucket::refill(slab, head, iter::empty(), lines);
        drop(guard);
        self.records_removed(contents.len() as u64);
        for block in contents
            .drain(..)
            .filter_map(|(_, locator)| locator.block())
        {
            slab.free(self.arena, block);
        }
        for unit in lines.drain(..) {
            slab.free_line(self.arena, unit);
        }
    }

    /// The extent of the bucket for keys with `hash`, as the table is now.
    pub(super) fn extent(&self, hash: u64) -> Extent {
        Extent::new(self.buckets.load(Ordering::Acquire), hash)
    }

    /// The first line of the bucket for keys with `hash`, as the table is now.
    #[inline(always)]
    pub(super) fn head_of<'s>(&self, slab: &'s Slab, hash: u64) -> &'s Line {
        let buckets = self.buckets.load(Ordering::Acquire);
        self.bucket(slab, index(buckets, hash))
    }

    /// The first line of a bucket.
    pub(super) fn head<'s>(&self, slab: &'s Slab, extent: Extent) -> &'s Line {
        self.bucket(slab, extent.index)
    }

    /// Splits one bucket in two.
    fn add_bucket(
        &self,
        slab: &Slab,
        secrets: &Secrets,
        scratch: &mut Scratch,
    ) -> Result<(), OutOfMemory> {
        let new_index = self.buckets.load(Ordering::Relaxed);
        let old_index = new_index ^ (1 << new_index.ilog2());
        self.make_segment(slab, new_index)?;
        let (old, new) = (self.bucket(slab, old_index), self.bucket(slab, new_index));
        let (_old_guard, _new_guard) = (Guard::lock(old), Guard::lock(new));
        let Scratch { contents, lines } = scratch;
        bucket::collect(slab, old, contents, lines);
        let new_mask = (new_index + 1).next_power_of_two() - 1;
        let moves =
            |&(word, locator): &Content| secrets.hash(word, locator.form()) & new_mask == new_index;
        let staying = contents.iter().copied().filter(|content| !moves(content));
        bucket::refill(slab, old, staying, lines);
        bucket::refill(slab, new, contents.iter().copied().filter(moves), lines);
        self.buckets.store(new_index + 1, Ordering::Release);
        contents.clear();
        for unit in lines.drain(..) {
            slab.free_line(self.arena, unit);
        }
        Ok(())
    }

    fn make_segment(&self, slab: &Slab, index: u64) -> Result<(), OutOfMemory> {
        let (segment, segment_buckets, _) = locate(index as usize);
        let segment = self.segments.get(segment).ok_or(OutOfMemory)?;
        if segment.load(Ordering::Relaxed) == 0 {
            segment.store(slab.take_lines(segment_buckets)?, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// A bucket, and the number of lowest bits that its hashes have in common; these bits are its index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Extent {
    index: u64,
    bits: u32,
}

impl Extent {
    fn new(buckets: u64, hash: u64) -> Self {
        let index = index(buckets, hash);
        let bits = (buckets - 1).ilog2();
        // This bucket has been split already, or a split has created it.
        let is_split = index | 1 << bits < buckets;
        let bits = bits + u32::from(is_split);
        Self { index, bits }
    }

    /// The first hash after those of the bucket, with all bits reversed; `None` for the last bucket.
    pub(super) fn end_reversed(self) -> Option<u64> {
        let last = self.index.reverse_bits() | u64::MAX >> self.bits;
        last.checked_add(1)
    }
}

/// The bucket of keys with `hash` in a table with this many buckets.
#[inline]
fn index(buckets: u64, hash: u64) -> u64 {
    let mask = u64::MAX >> (buckets - 1).leading_zeros();
    let index = hash & mask;
    if index < buckets {
        index
    } else {
        index & (mask >> 1)
    }
}

/// The segment of a bucket, that segment's number of buckets, and the bucket's number in it.
#[inline]
fn locate(index: usize) -> (usize, usize, usize) {
    let place = index + SMALLEST_BUCKETS;
    let size = place.ilog2() as usize;
    let bucket_bits = size - SEGMENTS_PER_SIZE.ilog2() as usize;
    // The highest bits of the place number the segments of this size, starting at SEGMENTS_PER_SIZE.
    let number = place >> bucket_bits;
    const BEFORE: usize = SEGMENTS_PER_SIZE * (SMALLEST_BUCKETS.ilog2() as usize + 1);
    let segment = SEGMENTS_PER_SIZE * size + number - BEFORE;
    (
        segment,
        1 << bucket_bits,
        place & !(usize::MAX << bucket_bits),
    )
}

/// The result of a search for a key's record.
#[derive(Debug, Clone, Copy)]
pub(super) enum Finding<'s> {
    /// There is no result yet.
    Unknown,
    /// The record is in this slot, if the bucket still has the lookup's version.
    Present(Slot<'s>),
    /// There is no record, if the bucket still has the lookup's version.
    Absent,
}

/// The search for a key's record.
#[derive(Debug)]
pub(super) struct Lookup<'s, 'k> {
    pub(super) table: &'s Table,
    pub(super) key: Key<'k>,
    pub(super) head: &'s Line,
    /// The table's number of buckets when `head` belonged to the key.
    buckets: u64,
    /// The bucket's version at the time of the search.
    version: u64,
    pub(super) finding: Finding<'s>,
}

impl<'s, 'k> Lookup<'s, 'k> {
    /// Finds the key's bucket without reading it.
    #[inline]
    pub(super) fn new(slab: &'s Slab, table: &'s Table, key: Key<'k>) -> Self {
        let buckets = table.buckets.load(Ordering::Acquire);
        Self {
            table,
            key,
            head: table.bucket(slab, index(buckets, key.hash)),
            buckets,
            version: 0,
            finding: Finding::Unknown,
        }
    }

    /// Searches the bucket; the finding stays unknown if another thread changes the bucket meanwhile.
    pub(super) fn search(&mut self, slab: &'s Slab) {
        self.finding = Finding::Unknown;
        self.version = bucket::version(self.head);
        if self.was_split() {
            *self = Self::new(slab, self.table, self.key);
        } else if self.version.is_multiple_of(2) {
            self.find(slab);
        }
    }

    /// Whether a split has moved the key to another bucket: the index depends only on the number of buckets, and never returns to
    /// an earlier value.
    #[inline]
    fn was_split(&mut self) -> bool {
        let buckets = self.table.buckets.load(Ordering::Acquire);
        if buckets == self.buckets {
            return false;
        }
        let hash = self.key.hash;
        let was_split = index(self.buckets, hash) != index(buckets, hash);
        if !was_split {
            self.buckets = buckets;
        }
        was_split
    }

    /// Whether the finding, and all data that was read because of it, is still true.
    #[inline]
    pub(super) fn is_current(&self) -> bool {
        bucket::is_unchanged(self.head, self.version)
    }

    /// A hint that points to the record found.
    pub(super) fn hint(&self, locator: Locator) -> Hint<'s, 'k> {
        Hint {
            key: self.key,
            head: self.head,
            version: self.version,
            locator,
        }
    }

    /// Locks the key's bucket and searches it. The finding stays true while the guard exists.
    #[inline]
    pub(super) fn lock(&mut self, slab: &'s Slab) -> Guard<'s> {
        loop {
            let guard = Guard::lock(self.head);
            if !self.was_split() {
                self.version = guard.version;
                self.find(slab);
                return guard;
            }
            drop(guard);
            *self = Self::new(slab, self.table, self.key);
        }
    }

    fn find(&mut self, slab: &'s Slab) {
        self.finding = match bucket::find(slab, self.head, self.head, self.version, &self.key) {
            Ok(Some(slot)) => Finding::Present(slot),
            Ok(None) => Finding::Absent,
            Err(bucket::ConcurrentChange) => Finding::Unknown,
        };
    }
}

#[cfg(test)]
mod tests;

/// The place of a key's record at the time when its bucket had this version.
#[derive(Debug, Clone, Copy)]
pub(super) struct Hint<'s, 'k> {
    pub(super) key: Key<'k>,
    /// The first line of the key's bucket.
    pub(super) head: &'s Line,
    /// The bucket's version; `NO_VERSION` of `window.rs` if no record was found.
    pub(super) version: u64,
    pub(super) locator: Locator,
}
