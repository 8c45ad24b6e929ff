//! Puts and deletes: each changes one bucket while it holds the bucket's lock.

use super::Partitioned;
use super::bucket::{self, Slot};
use super::key::Key;
use super::locator::Locator;
use super::slab::Block;
use super::table::{Finding, Lookup};
use super::words::copy_in;
use crate::engine::OutOfMemory;
use std::sync::atomic::Ordering::Relaxed;

/// Blocks larger than this are written before the bucket is locked, so that readers wait only for the change of a reference.
const LONG_BLOCK_BYTES_MIN: usize = 4 << 10;

impl Partitioned {
    pub(super) fn put<'s>(
        &'s self,
        lookup: &mut Lookup<'s, '_>,
        value: &[u8],
    ) -> Result<(), OutOfMemory> {
        let (table, key) = (lookup.table, lookup.key);
        let is_long = key.block_bytes(value.len()) >= LONG_BLOCK_BYTES_MIN;
        // Without memory for a new block, the value may still fit into the old one.
        let written = if is_long {
            self.write_block(&key, value).unwrap_or(None)
        } else {
            None
        };
        let guard = lookup.lock(&self.slab);
        if let Finding::Present(slot) = lookup.finding {
            let old = self.replace(&key, &slot, value, written)?;
            drop(guard);
            if old.is_some() {
                self.reclaim(old);
            }
            return Ok(());
        }
        let block = match written {
            Some(block) => Some(block),
            None => self.write_block(&key, value)?,
        };
        let content = (key.word, Locator::new(block, value.len(), &key));
        let pushed = bucket::push(&self.slab, lookup.head, content);
        if pushed.is_ok() {
            table.record_added();
        }
        drop(guard);
        match (pushed, block) {
            (Ok(()), _) => table.grow(&self.slab, &self.secrets),
            (Err(OutOfMemory), block) => self.reclaim(block),
        }
        pushed
    }

    /// Replaces the value in `slot`, by the block `written` if there is one. Returns the block that the record no longer
    /// uses. The caller has locked the bucket.
    #[inline]
    fn replace(
        &self,
        key: &Key<'_>,
        slot: &Slot<'_>,
        value: &[u8],
        written: Option<Block>,
    ) -> Result<Option<Block>, OutOfMemory> {
        let bytes = key.block_bytes(value.len());
        let old = slot.locator.block();
        if let (None, Some(old)) = (written, old)
            && bytes > 0
            && old.suits(bytes)
        {
            self.overwrite(key, slot, old, value);
            return Ok(None);
        }
        let new = match (written, old) {
            (Some(block), _) => Some(block),
            (None, old) => match (self.write_block(key, value), old) {
                (Ok(block), _) => block,
                // Without memory for a new block, an old one that is too large is acceptable.
                (Err(OutOfMemory), Some(old)) if old.holds(bytes) => {
                    self.overwrite(key, slot, old, value);
                    return Ok(None);
                }
                (Err(OutOfMemory), _) => return Err(OutOfMemory),
            },
        };
        slot.set_locator(Locator::new(new, value.len(), key));
        Ok(old)
    }

    /// Writes a value into the record's present block. The caller has locked the bucket.
    #[inline]
    fn overwrite(&self, key: &Key<'_>, slot: &Slot<'_>, block: Block, value: &[u8]) {
        copy_in(value, &self.slab.words(block.unit)[key.block_words()..]);
        slot.set_locator(Locator::new(Some(block), value.len(), key));
    }

    /// Allocates and writes a block for the value, and for the key if it is long; returns none if both need no block.
    fn write_block(&self, key: &Key<'_>, value: &[u8]) -> Result<Option<Block>, OutOfMemory> {
        let bytes = key.block_bytes(value.len());
        if bytes == 0 {
            return Ok(None);
        }
        let block = self.slab.allocate(bytes)?;
        let (key_words, value_words) = self.slab.words(block.unit).split_at(key.block_words());
        if let [length, key_words @ ..] = key_words {
            length.store(key.bytes.len() as u64, Relaxed);
            copy_in(key.bytes, key_words);
        }
        copy_in(value, value_words);
        Ok(Some(block))
    }

    pub(super) fn remove<'s>(&'s self, lookup: &mut Lookup<'s, '_>) -> bool {
        let table = lookup.table;
        let guard = lookup.lock(&self.slab);
        let Finding::Present(slot) = lookup.finding else {
            return false;
        };
        bucket::remove(&self.slab, lookup.head, &slot);
        drop(guard);
        table.records_removed(1);
        self.reclaim(slot.locator.block());
        table.shrink(&self.slab);
        true
    }
}
