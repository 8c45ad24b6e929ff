//! Puts, deletes and the effects of updates: each changes one bucket while it holds the bucket's lock.

use super::Partitioned;
use super::bucket::{self, Guard, Slot};
use super::hint::Hint;
use super::key::Key;
use super::locator::{Locator, stored_bytes, write_record};
use super::slab::{Block, Limit};
use super::table::{Finding, Lookup};
use super::words::{copy_in, copy_out};
use crate::engine::OutOfMemory;
use crate::keyspace::CountedRecord;
use crate::read_versions;
use batchkv_protocol::record::{Effect, Meta, Record};
use std::sync::atomic::Ordering::Relaxed;

/// Blocks larger than this are written before the bucket is locked, so that readers wait only for the change of a reference.
const LONG_BLOCK_BYTES_MIN: usize = 4 << 10;

impl Partitioned {
    /// Overwrites the plain value that `hint` points to, if `value` has the same length. No locator and no count changes then.
    /// Returns `false` if it has written nothing.
    #[inline(always)]
    pub(super) fn overwrite_hinted(&self, hint: &mut Hint<'_, '_>, value: &[u8]) -> bool {
        if !hint.refresh() {
            return false;
        }
        let Hint { key, locator, .. } = *hint;
        let has_same_length = !locator.has_meta() && locator.value_bytes() == value.len();
        if !has_same_length || key.block_bytes(value.len()) >= LONG_BLOCK_BYTES_MIN {
            return false;
        }
        if !key.is_inline() && !key.begins(self.slab.words(locator.unit())) {
            return false;
        }
        let Some(_guard) = hint.lock() else {
            return false;
        };
        copy_in(
            value,
            self.slab.words_after(locator.unit(), key.block_words()),
        );
        true
    }

    #[inline(never)]
    pub(super) fn put(
        &self,
        partition: u32,
        key: Key<'_>,
        value: &[u8],
    ) -> Result<(), OutOfMemory> {
        let lookup = &mut self.lookup(partition, key);
        let record = Record::plain(value);
        let written = self.write_if_long(&key, record);
        let guard = lookup.lock(&self.slab);
        self.store(lookup, guard, record, written)
    }

    /// Writes a long record into a new block. Call it before locking the record's bucket.
    #[inline(always)]
    pub(super) fn write_if_long(&self, key: &Key<'_>, record: Record<'_>) -> Option<Block> {
        if key.block_bytes(record.value.len()) < LONG_BLOCK_BYTES_MIN {
            return None;
        }
        // Without memory for a new block, the value may still fit into the old one.
        self.write_block(key, record, Limit::Enforced)
            .unwrap_or(None)
    }

    /// See [`Engine::modify`](crate::Engine::modify). Returns the deadline that it has written, or 0.
    #[inline]
    pub(super) fn modify_record<'s, 'b>(
        &'s self,
        lookup: &mut Lookup<'s, '_>,
        buffer: &'b mut Vec<u8>,
        decide: impl FnOnce(Option<Record<'b>>) -> Effect<'b>,
    ) -> Result<u64, OutOfMemory> {
        let guard = lookup.lock(&self.slab);
        let mut old = None;
        if let Finding::Present(Slot { locator, .. }) = lookup.finding {
            let (meta, words) = locator.record(&self.slab, lookup.key.block_words());
            buffer.resize(locator.value_bytes(), 0);
            copy_out(words, buffer);
            old = Some(Record {
                value: buffer,
                meta,
            });
        }
        match decide(old) {
            Effect::Keep => {}
            Effect::Remove => drop(self.remove_found(lookup, guard)),
            Effect::Write(record) => {
                self.store(lookup, guard, record, None)?;
                return Ok(record.meta.deadline);
            }
        }
        Ok(0)
    }

    /// Stores the record in the locked bucket, as the block `written` if there is one.
    // Inlined with its parts, so that a plain put has no code for versions and deadlines.
    #[inline(always)]
    pub(super) fn store(
        &self,
        lookup: &Lookup<'_, '_>,
        guard: Guard<'_>,
        record: Record<'_>,
        written: Option<Block>,
    ) -> Result<(), OutOfMemory> {
        let (table, key) = (lookup.table, lookup.key);
        if let Finding::Present(slot) = lookup.finding {
            let version_bytes = slot.locator.read_version_bytes(&self.slab);
            let old_deadline = slot.locator.deadline(&self.slab, key.block_words());
            let old = self.replace(&key, &slot, record, written)?;
            let replaced = CountedRecord::new(old_deadline, slot.locator.value_bytes());
            self.count_change(lookup, Some(replaced), Some(CountedRecord::of(record)));
            self.slab.exchange_read_version_bytes(version_bytes, 0);
            drop(guard);
            if old.is_some() {
                self.reclaim(old);
            }
            return Ok(());
        }
        let block = match written {
            Some(block) => Some(block),
            None => self.write_block(&key, record, Limit::Enforced)?,
        };
        let content = (key.word, Locator::new(block, record, &key));
        self.reserved_keys.note(key.bytes);
        if let Err(error) = bucket::push(&self.slab, lookup.head, content) {
            drop(guard);
            self.reclaim(block);
            return Err(error);
        }
        let is_growth_due = table.record_added();
        self.count_change(lookup, None, Some(CountedRecord::of(record)));
        self.count_read_version(record, content.1);
        drop(guard);
        if is_growth_due {
            table.grow(&self.slab, &self.secrets);
        }
        Ok(())
    }

    /// Replaces the record in `slot`, by the block `written` if there is one. Returns the block that has become unused. The
    /// caller has locked the bucket.
    #[inline(always)]
    fn replace(
        &self,
        key: &Key<'_>,
        slot: &Slot<'_>,
        record: Record<'_>,
        written: Option<Block>,
    ) -> Result<Option<Block>, OutOfMemory> {
        let bytes = key.block_bytes(stored_bytes(record));
        let old = slot.locator.block();
        if let (None, Some(old)) = (written, old)
            && bytes > 0
            && old.suits(bytes)
        {
            self.overwrite(key, slot, old, record);
            return Ok(None);
        }
        let is_plain = record.meta == Meta::default();
        let limit = match is_plain || record.value.len() > slot.locator.value_bytes() {
            true => Limit::Enforced,
            false => Limit::Ignored,
        };
        let new = match (written, old) {
            (Some(block), _) => Some(block),
            (None, old) => match (self.write_block(key, record, limit), old) {
                (Ok(block), _) => block,
                // Without memory for a new block, an old one that is too large is acceptable.
                (Err(OutOfMemory), Some(old)) if is_plain && old.holds(bytes) => {
                    self.overwrite(key, slot, old, record);
                    return Ok(None);
                }
                (Err(OutOfMemory), _) => return Err(OutOfMemory),
            },
        };
        let locator = Locator::new(new, record, key);
        slot.set_locator(locator);
        self.count_read_version(record, locator);
        Ok(old)
    }

    /// Writes a record into its present block. The caller has locked the bucket.
    #[inline(always)]
    fn overwrite(&self, key: &Key<'_>, slot: &Slot<'_>, block: Block, record: Record<'_>) {
        write_record(record, &self.slab.words(block.unit)[key.block_words()..]);
        let locator = Locator::new(Some(block), record, key);
        slot.set_locator(locator);
        self.count_read_version(record, locator);
    }

    /// See [`KeyspaceCounter::change`](crate::KeyspaceCounter).
    #[inline(always)]
    fn count_change(
        &self,
        lookup: &Lookup<'_, '_>,
        old: Option<CountedRecord>,
        new: Option<CountedRecord>,
    ) {
        let partition = (lookup.table.number() >> self.table_bits) as u32;
        self.keyspace.change(partition, lookup.key.bytes, old, new);
    }

    /// Counts the version of a record that was just written to `locator`, if a read has assigned it.
    #[inline(always)]
    fn count_read_version(&self, record: Record<'_>, locator: Locator) {
        if read_versions::is_only_read_version(record.meta) {
            let bytes = locator.read_version_bytes(&self.slab);
            self.slab.exchange_read_version_bytes(0, bytes);
        }
    }

    /// Allocates and writes a block for the record, and for the key if it is long; returns none if both need no block.
    fn write_block(
        &self,
        key: &Key<'_>,
        record: Record<'_>,
        limit: Limit,
    ) -> Result<Option<Block>, OutOfMemory> {
        let bytes = key.block_bytes(stored_bytes(record));
        if bytes == 0 {
            return Ok(None);
        }
        let block = self.slab.allocate_with(bytes, limit)?;
        let (key_words, record_words) = self.slab.words(block.unit).split_at(key.block_words());
        if let [length, key_words @ ..] = key_words {
            length.store(key.bytes.len() as u64, Relaxed);
            copy_in(key.bytes, key_words);
        }
        write_record(record, record_words);
        Ok(Some(block))
    }

    /// Removes a record, and returns its version and deadline.
    pub(super) fn remove<'s>(&'s self, lookup: &mut Lookup<'s, '_>) -> Option<Meta> {
        let guard = lookup.lock(&self.slab);
        self.remove_found(lookup, guard)
    }

    fn remove_found(&self, lookup: &Lookup<'_, '_>, guard: Guard<'_>) -> Option<Meta> {
        let Finding::Present(slot) = lookup.finding else {
            return None;
        };
        let (meta, _) = slot.locator.record(&self.slab, lookup.key.block_words());
        let version_bytes = slot.locator.read_version_bytes(&self.slab);
        self.slab.exchange_read_version_bytes(version_bytes, 0);
        bucket::remove(&self.slab, lookup.head, &slot);
        let removed = CountedRecord::new(meta.deadline, slot.locator.value_bytes());
        self.count_change(lookup, Some(removed), None);
        drop(guard);
        if lookup.table.record_removed() {
            lookup.table.shrink(&self.slab);
        }
        self.reclaim(slot.locator.block());
        Some(meta)
    }
}
