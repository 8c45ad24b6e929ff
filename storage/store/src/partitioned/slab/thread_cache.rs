//! Free blocks that a thread keeps, so that most of its allocations and frees write no line that other threads write.
//!
//! A thread refills a class of its cache in one batch, and flushes the whole cache when that exceeds its limit. It also returns the
//! classes that it has stopped using. Any thread flushes all caches before it refuses a put, reports the usage or begins a pass of
//! compaction, and after a mass delete. So an idle thread withholds no block.

use super::{BATCH_BLOCKS_MAX, Block, CLASSES, Limit, Slab, class_bytes, class_of};
use crate::engine::OutOfMemory;
use crate::memory_limit::CACHED_PART;
use crate::read_versions::ReadVersionBytes;
use crate::shared_mutex::count_acquisition;
use crate::system::{CACHE_BYTES_MIN, Mutex, fence};
use std::mem;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Relaxed, Release};

/// All caches together hold up to this share of the memory limit, and of the blocks unless that leaves each less than
/// [`CACHE_BYTES_MIN`]. Each holds up to so many bytes, which are batches for some dozen classes.
const CACHE_SHARE: usize = CACHED_PART as usize;
const CACHE_BYTES_MAX: usize = 1 << 20;
/// The same for each cache during a mass delete. Blocks in the order of their addresses find their spans in the CPU's cache.
const MASS_DELETE_SHARE: usize = 16;
const MASS_DELETE_BYTES_MAX: usize = 8 << 20;
/// A refill takes this share of the cache's free capacity, and leaves the rest to frees and to other classes.
const REFILL_SHARE: usize = 4;
/// A class is returned if the thread has taken none of its blocks during so many refills. It would keep the refills of others small.
const UNUSED_REFILLS: u32 = 64;

/// Aligned to two lines, which processors fetch together.
#[derive(Debug)]
#[repr(align(128))]
pub(super) struct ThreadCache {
    /// Another thread locks it only to flush it.
    blocks: Mutex<CachedBlocks>,
    /// The bytes of those blocks. The owner of the lock changes it.
    bytes: AtomicUsize,
    /// Bytes that were flushed, and for which compaction is still due.
    uncompacted_bytes: AtomicUsize,
    /// The thread's part of the sum. It wraps if the thread has removed more than it added.
    read_versions: OwnLines<ReadVersionBytes>,
}

/// Other threads often read the value, so it shares no line with fields that change with each operation.
#[derive(Debug, Default)]
#[repr(align(128))]
struct OwnLines<T>(T);

#[derive(Debug)]
struct CachedBlocks {
    /// The first units of the blocks, by class. The last one is used next.
    units: Vec<Vec<u32>>,
    /// A bit for each class that may have blocks.
    classes: u128,
    /// A bit for each class that has served an allocation since `refills` was 0.
    used_classes: u128,
    refills: u32,
    /// The limit, as of the last refill or flush.
    bytes_max: usize,
}

const _: () = assert!(CLASSES <= u128::BITS as usize);

impl ThreadCache {
    fn new() -> Self {
        Self {
            blocks: Mutex::new(CachedBlocks {
                units: vec![Vec::new(); CLASSES],
                classes: 0,
                used_classes: 0,
                refills: 0,
                bytes_max: 0,
            }),
            bytes: AtomicUsize::new(0),
            uncompacted_bytes: AtomicUsize::new(0),
            read_versions: OwnLines::default(),
        }
    }
}

impl Slab {
    #[inline]
    fn own_cache(&self) -> &ThreadCache {
        self.caches.get_or(ThreadCache::new)
    }

    /// A block for `bytes` >= 1, with arbitrary content. A block for a line's bytes is exactly one cache line.
    pub(crate) fn allocate(&self, bytes: usize) -> Result<Block, OutOfMemory> {
        self.allocate_with(bytes, Limit::Enforced)
    }

    pub(crate) fn allocate_with(&self, bytes: usize, limit: Limit) -> Result<Block, OutOfMemory> {
        let class = class_of(bytes);
        let unit = self.take_cached(class, limit).or_else(|OutOfMemory| {
            self.flush_caches();
            self.take_cached(class, limit)
        })?;
        // Orders the bucket change that freed this block before all later writes into the block.
        fence(Release);
        let class = class as u8;
        Ok(Block { unit, class })
    }

    fn take_cached(&self, class: usize, limit: Limit) -> Result<u32, OutOfMemory> {
        let cache = self.own_cache();
        let mut blocks = cache.blocks.lock().map_err(|_| OutOfMemory)?;
        blocks.used_classes |= 1 << class;
        if blocks.units[class].is_empty() {
            self.refill(cache, &mut blocks, class, limit)?;
        }
        let bytes = cache.bytes.load(Relaxed) - class_bytes(class);
        cache.bytes.store(bytes, Relaxed);
        Ok(blocks.units[class].pop().expect("a refill takes a block"))
    }

    fn refill(
        &self,
        cache: &ThreadCache,
        blocks: &mut CachedBlocks,
        class: usize,
        limit: Limit,
    ) -> Result<(), OutOfMemory> {
        blocks.refills += 1;
        if blocks.refills == UNUSED_REFILLS {
            blocks.refills = 0;
            let unused = !mem::take(&mut blocks.used_classes);
            self.flush_classes(cache, blocks, unused);
        }
        blocks.bytes_max = self.cache_bytes_max();
        let bytes = cache.bytes.load(Relaxed);
        let count = blocks.bytes_max.saturating_sub(bytes) / REFILL_SHARE / class_bytes(class);
        let units = &mut blocks.units[class];
        self.take_blocks(class, count.clamp(1, BATCH_BLOCKS_MAX), limit, units)?;
        cache
            .bytes
            .store(bytes + units.len() * class_bytes(class), Relaxed);
        blocks.classes |= 1 << class;
        Ok(())
    }

    /// Frees a block that no lookup can accept any more, because the caller has changed its bucket's version.
    pub(crate) fn free(&self, block: Block) {
        let cache = self.own_cache();
        let Ok(mut blocks) = cache.blocks.lock() else {
            return;
        };
        blocks.units[usize::from(block.class)].push(block.unit);
        blocks.classes |= 1 << block.class;
        let bytes = cache.bytes.load(Relaxed) + block.bytes();
        cache.bytes.store(bytes, Relaxed);
        if bytes > blocks.bytes_max {
            self.flush(cache, &mut blocks);
        }
    }

    fn flush(&self, cache: &ThreadCache, blocks: &mut CachedBlocks) {
        self.flush_classes(cache, blocks, u128::MAX);
        blocks.bytes_max = self.cache_bytes_max();
    }

    /// Returns the blocks of the classes whose bits are set.
    fn flush_classes(&self, cache: &ThreadCache, blocks: &mut CachedBlocks, classes: u128) {
        while blocks.classes & classes != 0 {
            let class = (blocks.classes & classes).trailing_zeros() as usize;
            blocks.classes &= !(1 << class);
            let units = &mut blocks.units[class];
            let bytes = units.len() * class_bytes(class);
            cache.uncompacted_bytes.fetch_add(bytes, Relaxed);
            cache.bytes.fetch_sub(bytes, Relaxed);
            self.give_blocks(class, units);
            // A list keeps capacity for a full cache of its class, and at least the smallest capacity of a `Vec`.
            units.shrink_to(2 * blocks.bytes_max.min(CACHE_BYTES_MAX) / class_bytes(class) + 4);
        }
    }

    /// Flushes the caches of all threads. The caller has locked none of them.
    pub(crate) fn flush_caches(&self) {
        for cache in self.caches.iter().filter(|it| it.bytes.load(Relaxed) > 0) {
            self.lock_and_flush(cache);
        }
    }

    fn lock_and_flush(&self, cache: &ThreadCache) {
        count_acquisition();
        if let Ok(mut blocks) = cache.blocks.lock() {
            self.flush(cache, &mut blocks);
        }
    }

    fn cache_bytes_max(&self) -> usize {
        let table_bytes = self.bytes.segments.load(Relaxed) + self.bytes.headers.load(Relaxed);
        let block_bytes = self.bytes.taken.load(Relaxed).saturating_sub(table_bytes);
        if self.is_mass_delete() {
            return (block_bytes / MASS_DELETE_SHARE).min(MASS_DELETE_BYTES_MAX);
        }
        let threads = self.caches.iter().count();
        let bytes_min = if threads > 1 { CACHE_BYTES_MIN } else { 0 };
        let bytes = (block_bytes / CACHE_SHARE / threads).clamp(bytes_min, CACHE_BYTES_MAX);
        bytes.min(self.memory_bytes_max / CACHE_SHARE / threads)
    }

    pub(crate) fn own_cached_bytes(&self) -> usize {
        self.own_cache().bytes.load(Relaxed)
    }

    pub(super) fn cached_bytes(&self) -> usize {
        self.caches.iter().map(|it| it.bytes.load(Relaxed)).sum()
    }

    /// Passes the bytes for which this thread owes compaction to `compact`, which returns those that it still owes.
    /// Nothing is due during a mass delete: compaction would move records just before their deletion.
    #[inline]
    pub(crate) fn with_uncompacted_bytes(&self, compact: impl FnOnce(usize) -> usize) {
        let bytes = &self.own_cache().uncompacted_bytes;
        if bytes.load(Relaxed) > 0 && !self.is_mass_delete() {
            bytes.fetch_add(compact(bytes.swap(0, Relaxed)), Relaxed);
        }
    }

    pub(crate) fn is_mass_delete(&self) -> bool {
        self.mass_deletes.load(Relaxed) > 0
    }

    pub(crate) fn begin_mass_delete(&self) {
        self.mass_deletes.fetch_add(1, Relaxed);
    }

    /// Returns the bytes for which compaction is due now: none while another mass delete runs.
    pub(crate) fn end_mass_delete(&self) -> usize {
        let is_last = self.mass_deletes.fetch_sub(1, Relaxed) == 1;
        // Empty caches too, because a flush lowers their limits again.
        self.caches
            .iter()
            .for_each(|cache| self.lock_and_flush(cache));
        if is_last {
            self.take_all_uncompacted_bytes()
        } else {
            0
        }
    }

    pub(super) fn take_all_uncompacted_bytes(&self) -> usize {
        self.caches
            .iter()
            .map(|it| it.uncompacted_bytes.swap(0, Relaxed))
            .sum()
    }

    /// The memory of the versions that reads have assigned.
    pub(crate) fn read_version_bytes(&self) -> u64 {
        let parts = self.caches.iter().map(|it| it.read_versions.0.get());
        // The sum may have one thread's removal, and lack another thread's addition.
        parts
            .fold(0, u64::wrapping_add)
            .cast_signed()
            .max(0)
            .cast_unsigned()
    }

    /// Counts `new` such bytes instead of `old`.
    #[inline(always)]
    pub(crate) fn exchange_read_version_bytes(&self, old: u64, new: u64) {
        if old != new {
            self.own_cache().read_versions.0.exchange(old, new);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared_mutex::shared_lock_acquisitions;

    #[test]
    fn blocks_of_an_unused_class_do_not_keep_refills_small() {
        let slab = Slab::new(None);
        let mut blocks: Vec<_> = (0..20_000).map(|_| slab.allocate(512).unwrap()).collect();
        slab.flush_caches();
        while slab.cached_bytes() + 512 <= slab.cache_bytes_max() {
            slab.free(blocks.pop().unwrap());
        }
        let before = shared_lock_acquisitions();
        for _ in 0..8_000 {
            slab.allocate(128).unwrap();
        }
        let locks = shared_lock_acquisitions() - before;
        assert!(locks <= 8_000 / 16, "{locks}");
    }
}
