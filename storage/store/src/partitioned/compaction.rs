//! Moves records out of sparse spans, so that the spans' memory can serve another size class or go back to the system.
//!
//! A block does not name its record: that would cost a word for each. So a pass sweeps all buckets. At its start each size class
//! sets a boundary, and the pass moves the blocks above the boundary into the free blocks below it.
//!
//! The operations that free memory do the work, in proportion to the bytes that their thread's cache has flushed. A block that a pass
//! misses, because a split has moved its record, waits for the next pass.

use super::Partitioned;
use super::slab::{Block, Relocation, UNCOMPACTED_SHARE};
use super::table::Table;
use crate::shared_mutex::SharedMutex;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A pass begins when the free blocks exceed this share of the live bytes, and ends before as much again is freed.
const FREE_SHARE: u64 = 2 * UNCOMPACTED_SHARE as u64;
/// Fewer free bytes are not worth a pass.
const FREE_BYTES_MIN: u64 = 512;
/// The most buckets that one put or delete sweeps.
const STEP_BUCKETS_MAX: u64 = 4096;
/// Even a whole pass is short if the store has at most so many live bytes.
const SHORT_PASS_BYTES: u64 = 4 << 20;

/// The progress of the present pass.
#[derive(Debug, Default)]
#[repr(align(64))]
pub(super) struct Compaction {
    /// Whether a pass is under way. The owner of `cursor` changes it.
    is_running: AtomicBool,
    cursor: SharedMutex<Cursor>,
}

/// The buckets that no thread has claimed yet: all of the tables before `table`, and the first `buckets` of that one. A pass runs
/// backwards, so that a merge moves no record from an unswept bucket to a swept one.
#[derive(Debug, Default)]
struct Cursor {
    table: usize,
    buckets: u64,
}

impl Partitioned {
    /// Frees the block of a record that was deleted or replaced, and does a step of compaction. The caller has locked no bucket.
    pub(super) fn reclaim(&self, block: Option<Block>) {
        if let Some(block) = block {
            self.slab.free(block);
        }
        self.slab
            .with_uncompacted_bytes(|bytes| self.compact(bytes, STEP_BUCKETS_MAX));
    }

    /// Sweeps the number of buckets that is due for `freed_bytes`, up to `buckets_max`. Returns the bytes for which a sweep is still
    /// due. The caller has locked no bucket.
    pub(super) fn compact(&self, freed_bytes: usize, buckets_max: u64) -> usize {
        if !self.needs_compaction() {
            return 0;
        }
        let pass_bytes = self.slab.taken_bytes().div_ceil(FREE_SHARE) as f64;
        let bucket_bytes = pass_bytes / self.slab.table_lines() as f64;
        // Two passes are enough: the rest of the present one, and one with new boundaries.
        let due = ((freed_bytes as f64).min(2.0 * pass_bytes) / bucket_bytes).ceil() as u64;
        let mut left = due.min(buckets_max);
        let mut relocation = Relocation::new(&self.slab);
        while left > 0 {
            let Some((table, buckets)) = self.claim(left, &mut relocation) else {
                return 0;
            };
            left -= buckets.end - buckets.start;
            table.compact(&self.slab, buckets, &mut relocation);
        }
        (due.saturating_sub(buckets_max) as f64 * bucket_bytes) as usize
    }

    /// Whether the next write may move many bytes.
    pub(super) fn may_compact_long(&self) -> bool {
        self.needs_compaction() && self.slab.taken_bytes() > SHORT_PASS_BYTES
    }

    /// Whether a pass is under way or due.
    fn needs_compaction(&self) -> bool {
        self.compaction.is_running.load(Relaxed) || self.is_fragmented()
    }

    fn is_fragmented(&self) -> bool {
        self.slab.free_bytes() > self.slab.taken_bytes() / FREE_SHARE + FREE_BYTES_MIN
    }

    /// Claims the next 1 to `count` buckets, and begins a pass if one is due. Threads sweep their claims in parallel.
    fn claim(&self, count: u64, relocation: &mut Relocation<'_>) -> Option<(&Table, Range<u64>)> {
        let mut cursor = self.compaction.cursor.lock().ok()?;
        if cursor.buckets == 0 {
            if cursor.table == 0 {
                relocation.finish();
                let is_due = self.is_fragmented();
                self.compaction.is_running.store(is_due, Relaxed);
                if !is_due {
                    return None;
                }
                self.slab.plan_compaction();
                cursor.table = self.tables.len();
            }
            cursor.table -= 1;
            cursor.buckets = self.tables[cursor.table].buckets();
        }
        let end = cursor.buckets;
        cursor.buckets = end.saturating_sub(count);
        Some((&self.tables[cursor.table], cursor.buckets..end))
    }
}
