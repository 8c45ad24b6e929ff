//! Frees blocks in batches while most records are being deleted.
//!
//! Compaction would then move records just before their deletion. And blocks in the order of their addresses find their spans in the
//! CPU's cache.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::slab::{Block, Slab};

/// A batch ends at this share of the live bytes, or with this many blocks. Its last delete frees them all.
const BATCH_SHARE: u64 = 16;
const BATCH_BLOCKS_MAX: usize = 1 << 18;

/// The mass deletes of one engine.
#[derive(Debug, Default)]
pub(super) struct MassDeletes {
    running: AtomicUsize,
    batch: Mutex<BlockBatch>,
}

#[derive(Debug, Default)]
struct BlockBatch {
    blocks: Vec<Block>,
    bytes: usize,
    /// The bytes of earlier batches, for which no compaction has been done.
    freed_bytes: usize,
}

impl MassDeletes {
    pub(super) fn begin(&self) {
        self.running.fetch_add(1, Relaxed);
    }

    #[inline]
    pub(super) fn is_running(&self) -> bool {
        self.running.load(Relaxed) > 0
    }

    /// Frees the block, at the latest when the mass delete ends.
    pub(super) fn free(&self, slab: &Slab, block: Block) {
        let mut batch = self.lock();
        batch.blocks.push(block);
        batch.bytes += block.bytes();
        let is_full = batch.blocks.len() >= BATCH_BLOCKS_MAX
            || batch.bytes as u64 >= slab.live_bytes() / BATCH_SHARE;
        // The mass delete may have ended since the caller looked.
        if is_full || !self.is_running() {
            batch.free(slab);
        }
    }

    /// Counts bytes that the caller has freed itself.
    pub(super) fn count_freed(&self, bytes: usize) {
        self.lock().freed_bytes += bytes;
    }

    /// Returns the bytes for which compaction is due now: none while another mass delete runs.
    pub(super) fn end(&self, slab: &Slab) -> usize {
        let is_last = self.running.fetch_sub(1, Relaxed) == 1;
        let mut batch = self.lock();
        batch.free(slab);
        if is_last {
            std::mem::take(&mut *batch).freed_bytes
        } else {
            0
        }
    }

    fn lock(&self) -> MutexGuard<'_, BlockBatch> {
        self.batch.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl BlockBatch {
    fn free(&mut self, slab: &Slab) {
        self.blocks.sort_unstable_by_key(|block| block.unit);
        slab.free_all(&self.blocks);
        self.blocks.clear();
        self.freed_bytes += std::mem::take(&mut self.bytes);
    }
}
