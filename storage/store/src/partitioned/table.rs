//! The hash table of one partition: linear hashing over segments that never move.
//!
//! With `n` buckets, a key's bucket is its hash modulo the smallest power of two that is `>= n`. Where no such bucket exists
//! yet, it is the hash modulo half of that power. The table grows by one bucket at a time: bucket `n` takes over a part of
//! bucket `n - 2^k`, and of no other. It shrinks by merging its last bucket back.
//!
//! One operation splits or merges at most 512 buckets, so no put pauses for long. A thread checks a table's size once in up to 256
//! of its inserts and deletes.

use super::bucket::{self, Content, Guard, SLOTS, Slot};
use super::key::{Key, Secrets};
use super::record_count::RecordCount;
use super::slab::{Block, Relocation, Slab};
use super::words::{LINE_BYTES, Line};
use crate::engine::OutOfMemory;
use crate::shared_mutex::SharedMutex;
use crate::system::{AtomicU64, RESIZE_INTERVAL_MAX};
use std::iter;
use std::ops::Range;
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
/// A thread checks whether the table should grow once per this share of the buckets, but at most once per so many new records.
const GROW_SHARE: u64 = 4;
const GROW_INTERVAL_MIN: u64 = 8;
/// The most splits or merges after one check. Half as many keep pace; the others make up for checks without the lock or memory.
const RESIZES_MAX: u64 = 2 * RESIZE_INTERVAL_MAX;

/// A table. Its first fields are those that lookups read, its last those that only splits and merges use.
#[derive(Debug)]
#[repr(C, align(64))]
pub(super) struct Table {
    /// The number of buckets in use. The owner of `resizing` changes it while both buckets of a split or merge are locked.
    buckets: AtomicU64,
    /// The first unit of each segment in the slab, 0 for none. The owner of `resizing` creates a segment before its first bucket is
    /// in use: a thread that sees the bucket in `buckets` also sees the segment. A retired segment keeps its entry.
    segments: [AtomicU32; SEGMENTS],
    records: RecordCount,
    resizing: SharedMutex<Scratch>,
}

/// The buffers of splits and merges, kept so that they do not allocate.
#[derive(Debug, Default)]
struct Scratch {
    contents: Vec<Content>,
    lines: Vec<u32>,
}

impl Scratch {
    /// Empties the buffers, and frees the lines that no chain has taken.
    fn finish(&mut self, slab: &Slab) {
        self.contents.clear();
        let lines = self.lines.drain(..);
        lines.for_each(|unit| slab.free(Block::line(unit)));
    }
}

impl Table {
    /// An empty table. Its first buckets are in `slab`, regardless of the slab's limit.
    pub(super) fn new(slab: &Slab, records: RecordCount) -> Self {
        let first = slab.first_segment(SEGMENT_BUCKETS, size_of::<Self>());
        let first = first.expect("a new slab has memory for every partition");
        let heads = (0..SEGMENT_BUCKETS).filter_map(|bucket| slab.line_after(first, bucket));
        heads.for_each(bucket::initialize);
        let segments = [const { AtomicU32::new(0) }; SEGMENTS];
        segments[0].store(first, Ordering::Relaxed);
        Self {
            buckets: AtomicU64::new(SEGMENT_BUCKETS as u64),
            segments,
            records,
            resizing: SharedMutex::default(),
        }
    }

    pub(super) fn buckets(&self) -> u64 {
        self.buckets.load(Ordering::Acquire)
    }

    /// Its number in its store.
    #[inline]
    pub(super) fn number(&self) -> usize {
        self.records.table()
    }

    pub(super) fn records(&self) -> u64 {
        self.records.get()
    }

    /// The records of adjacent tables of one store.
    pub(super) fn records_of(tables: &[Self]) -> u64 {
        tables
            .first()
            .map_or(0, |first| first.records.sum(tables.len()))
    }

    /// The first line of a bucket that is in use, or once was.
    #[inline]
    pub(super) fn bucket<'s>(&self, slab: &'s Slab, index: u64) -> &'s Line {
        let (segment, _, bucket) = locate(index as usize);
        let first = self.segments[segment].load(Ordering::Relaxed);
        slab.line_after(first, bucket)
            .expect("the slab has all that it gave")
    }

    /// Counts a new record while its bucket is locked. Returns whether [`grow`](Self::grow) is due.
    #[inline]
    pub(super) fn record_added(&self) -> bool {
        let interval = (self.buckets() / GROW_SHARE).max(GROW_INTERVAL_MIN);
        is_check_due(self.records.change(1, 0), interval)
    }

    /// Returns whether [`shrink`](Self::shrink) is due.
    #[inline]
    pub(super) fn record_removed(&self) -> bool {
        let balance = self.records.change(0, 1);
        let buckets = self.buckets();
        // All threads together remove less than half of the records unchecked. So an emptied table has shrunk completely.
        let interval = buckets >> (self.records.threads().max(1).ilog2() + 2);
        buckets > SEGMENT_BUCKETS as u64 && is_check_due(balance, interval.max(1))
    }

    /// Adds buckets if the table has too many records for them. The caller must not have locked a bucket.
    pub(super) fn grow(&self, slab: &Slab, secrets: &Secrets) {
        let buckets = self.buckets();
        let wanted = self.records().div_ceil(RECORDS_PER_BUCKET);
        // If the table is already being resized, this thread does nothing: later new records check again.
        if wanted > buckets
            && let Ok(mut scratch) = self.resizing.try_lock()
        {
            let wanted = wanted.min(buckets + RESIZES_MAX);
            // A table without memory for more buckets gets longer chains.
            while self.buckets() < wanted && self.add_bucket(slab, secrets, &mut scratch).is_ok() {}
        }
    }

    /// Removes buckets if the table has more of them than records. The caller must not have locked a bucket.
    pub(super) fn shrink(&self, slab: &Slab) {
        // Unlike `grow`, this waits for the lock, because no later delete may come.
        if self.surplus_buckets() > 0
            && let Ok(mut scratch) = self.resizing.lock()
        {
            self.merge_buckets(slab, &mut scratch, RESIZES_MAX);
        }
    }

    fn surplus_buckets(&self) -> u64 {
        self.buckets()
            .saturating_sub(self.records().max(SEGMENT_BUCKETS as u64))
    }

    /// Removes the records of every bucket, and then the buckets. No split or merge moves a record meanwhile.
    /// `removed` sees each record before its block is freed.
    pub(super) fn clear(&self, slab: &Slab, mut removed: impl FnMut(Content)) {
        let scratch = self.resizing.lock();
        let scratch = &mut *scratch.expect("a panic interrupted a change of this table");
        for index in 0..self.buckets() {
            let Scratch { contents, lines } = scratch;
            let (head, guard) = self.lock(slab, index);
            bucket::collect(slab, head, contents, lines);
            bucket::refill(slab, head, iter::empty(), lines);
            drop(guard);
            self.records.change(0, contents.len() as u64);
            contents.iter().copied().for_each(&mut removed);
            let version_bytes = contents
                .iter()
                .map(|(_, locator)| locator.read_version_bytes(slab));
            slab.exchange_read_version_bytes(version_bytes.sum(), 0);
            let blocks = contents.iter().filter_map(|(_, locator)| locator.block());
            blocks.for_each(|block| slab.free(block));
            scratch.finish(slab);
        }
        self.merge_buckets(slab, scratch, u64::MAX);
    }

    /// Moves the blocks of these buckets that compaction wants moved. The buckets may have been retired meanwhile.
    pub(super) fn compact(
        &self,
        slab: &Slab,
        buckets: Range<u64>,
        relocation: &mut Relocation<'_>,
    ) {
        for index in buckets.rev() {
            bucket::compact(slab, self.bucket(slab, index), relocation);
        }
    }

    /// Locks a bucket in use, and returns its first line. The caller owns `resizing`.
    fn lock<'s>(&self, slab: &'s Slab, index: u64) -> (&'s Line, Guard<'s>) {
        let head = self.bucket(slab, index);
        (head, Guard::lock(head).expect("only a merge retires it"))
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
        self.make_segment(slab, new_index)?;
        let (old, old_guard) = self.lock(slab, parent(new_index));
        let new = self.bucket(slab, new_index);
        let _new_guard = old_guard.split_into(new);
        let Scratch { contents, lines } = scratch;
        bucket::collect(slab, old, contents, lines);
        let new_mask = (new_index + 1).next_power_of_two() - 1;
        let moves =
            |&(word, locator): &Content| secrets.hash(word, locator.form()) & new_mask == new_index;
        let staying = contents.iter().copied().filter(|content| !moves(content));
        bucket::refill(slab, old, staying, lines);
        bucket::refill(slab, new, contents.iter().copied().filter(moves), lines);
        self.buckets.store(new_index + 1, Ordering::Release);
        scratch.finish(slab);
        Ok(())
    }

    /// Allocates the segment if the bucket is its first.
    fn make_segment(&self, slab: &Slab, index: u64) -> Result<(), OutOfMemory> {
        if let (segment, lines, 0) = locate(index as usize) {
            let segment = self.segments.get(segment).ok_or(OutOfMemory)?;
            let first = slab.take_segment(segment.load(Ordering::Relaxed), lines)?;
            segment.store(first, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Removes up to `count` surplus buckets. A table without memory for a merge keeps its buckets.
    fn merge_buckets(&self, slab: &Slab, scratch: &mut Scratch, count: u64) {
        for _ in 0..count.min(self.surplus_buckets()) {
            if self.remove_bucket(slab, scratch).is_err() {
                return;
            }
        }
    }

    /// Merges the last bucket into the one that it was split from.
    fn remove_bucket(&self, slab: &Slab, scratch: &mut Scratch) -> Result<(), OutOfMemory> {
        let last_index = self.buckets() - 1;
        let (kept, mut kept_guard) = self.lock(slab, parent(last_index));
        let (last, last_guard) = self.lock(slab, last_index);
        let Scratch { contents, lines } = scratch;
        bucket::collect(slab, kept, contents, lines);
        bucket::collect(slab, last, contents, lines);
        // The merged chain may need an overflow line in place of the last bucket's first line.
        if contents.len() > (1 + lines.len()) * SLOTS {
            let Ok(line) = slab.allocate(LINE_BYTES) else {
                *scratch = Scratch::default();
                return Err(OutOfMemory);
            };
            lines.push(line.unit);
        }
        bucket::refill(slab, kept, contents.iter().copied(), lines);
        self.buckets.store(last_index, Ordering::Release);
        kept_guard.retire(last_guard);
        drop(kept_guard);
        scratch.finish(slab);
        if let (segment, lines, 0) = locate(last_index as usize) {
            slab.retire_segment(self.segments[segment].load(Ordering::Relaxed), lines);
        }
        Ok(())
    }
}

/// Whether a thread with this [balance](RecordCount::change) checks the table's size, if it does so at least once per `interval`.
/// Checks are rare because they read a line of each thread, and a resize writes lines that all threads read.
#[inline]
fn is_check_due(balance: u64, interval: u64) -> bool {
    balance.trailing_zeros() >= interval.min(RESIZE_INTERVAL_MAX).ilog2()
}

/// The bucket that the bucket `index` is split from and merged into.
fn parent(index: u64) -> u64 {
    index ^ (1 << index.ilog2())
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
        if self.has_moved() {
            *self = Self::new(slab, self.table, self.key);
        } else if bucket::is_stable(self.version) {
            self.find(slab);
        }
    }

    /// Whether the key belongs to another bucket now, after a split or a merge.
    #[inline]
    fn has_moved(&mut self) -> bool {
        let buckets = self.table.buckets.load(Ordering::Acquire);
        if buckets == self.buckets {
            return false;
        }
        let hash = self.key.hash;
        let has_moved = index(self.buckets, hash) != index(buckets, hash);
        if !has_moved {
            self.buckets = buckets;
        }
        has_moved
    }

    /// Whether the finding, and all data that was read because of it, is still true.
    #[inline]
    pub(super) fn is_current(&self) -> bool {
        bucket::is_unchanged(self.head, self.version)
    }

    /// Locks the key's bucket and searches it. The finding stays true while the guard exists.
    #[inline]
    pub(super) fn lock(&mut self, slab: &'s Slab) -> Guard<'s> {
        let mut rounds = 0;
        loop {
            if let Some(guard) = Guard::lock(self.head)
                && !self.has_moved()
            {
                self.version = guard.version;
                self.find(slab);
                return guard;
            }
            bucket::wait(&mut rounds);
            *self = Self::new(slab, self.table, self.key);
        }
    }

    fn find(&mut self, slab: &'s Slab) {
        self.finding = match bucket::find(slab, self.head, self.version, &self.key) {
            Ok(Some(slot)) => Finding::Present(slot),
            Ok(None) => Finding::Absent,
            Err(bucket::ConcurrentChange) => Finding::Unknown,
        };
    }
}

#[cfg(test)]
mod tests;
