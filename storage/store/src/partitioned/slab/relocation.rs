//! Moves blocks down for one step of compaction. It takes and returns blocks in batches, as the caches of threads do.

use super::{BATCH_BLOCKS_MAX, Block, Slab, WORD_BYTES, class_bytes};
use crate::system::fence;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::{Relaxed, Release};

/// The most bytes of a batch with several blocks. They count as live until the batch is returned.
const BATCH_BYTES_MAX: usize = 32 << 10;

/// Dropping it returns the blocks that it holds.
pub(crate) struct Relocation<'s> {
    slab: &'s Slab,
    batches: BTreeMap<usize, ClassBatch>,
}

/// The first units of free blocks of one class.
#[derive(Default)]
struct ClassBatch {
    /// Below the boundary; the last one is used next.
    targets: Vec<u32>,
    /// Those whose content has moved.
    vacated: Vec<u32>,
    /// Whether the class had no further target.
    is_exhausted: bool,
}

impl<'s> Relocation<'s> {
    pub(crate) fn new(slab: &'s Slab) -> Self {
        let batches = BTreeMap::new();
        Self { slab, batches }
    }

    /// Moves a block from above its class's boundary to a free block below, if there is one. Frees the old block and returns the
    /// new one. The caller has locked the bucket.
    #[inline]
    pub(crate) fn relocate(&mut self, old: Block) -> Option<Block> {
        let slab = self.slab;
        let class = usize::from(old.class);
        let boundary = slab.boundaries[class].load(Relaxed);
        if (old.unit as usize) < boundary {
            return None;
        }
        let batch = self.batches.entry(class).or_default();
        if batch.targets.is_empty() && !batch.is_exhausted {
            batch.refill(slab, class, boundary);
        }
        let unit = batch.targets.pop()?;
        // Orders the bucket change that freed the target before the writes into it.
        fence(Release);
        let old_words = &slab.words(old.unit)[..old.bytes() / WORD_BYTES];
        for (from, to) in old_words.iter().zip(slab.words(unit)) {
            to.store(from.load(Relaxed), Relaxed);
        }
        batch.vacated.push(old.unit);
        if batch.targets.is_empty() {
            slab.give_blocks(class, &mut batch.vacated);
        }
        Some(Block { unit, ..old })
    }

    /// Returns the blocks that it holds. A new pass must find them free.
    pub(crate) fn finish(&mut self) {
        while let Some((class, mut batch)) = self.batches.pop_first() {
            batch.vacated.append(&mut batch.targets);
            self.slab.give_blocks(class, &mut batch.vacated);
        }
    }
}

impl ClassBatch {
    fn refill(&mut self, slab: &Slab, class: usize, boundary: usize) {
        let count = (BATCH_BYTES_MAX / class_bytes(class)).clamp(1, BATCH_BLOCKS_MAX);
        if let Ok(mut spans) = slab.classes[class].0.lock() {
            spans.take(boundary, count, &mut self.targets);
        }
        slab.bytes
            .taken
            .fetch_add(self.targets.len() * class_bytes(class), Relaxed);
        self.targets.reverse();
        self.is_exhausted = self.targets.len() < count;
    }
}

impl Drop for Relocation<'_> {
    fn drop(&mut self) {
        self.finish();
    }
}
