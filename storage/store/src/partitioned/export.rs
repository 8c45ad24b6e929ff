//! Exports a partition's records in an order that splits and merges do not change.
//!
//! The order is that of the keys' hashes with their bits reversed. The hashes of one bucket have their lowest bits in common,
//! so in this order a bucket is one range, which a split cuts in two and a merge joins again. Whatever the table's size, the
//! bucket of a hash therefore holds the next records from that hash on.
//!
//! Invariant: take a cursor `c` and any record that has existed since the export began. The export has returned the record
//! if its reversed hash is below `c`, and has not returned it otherwise. Splits, merges, removals and compaction move
//! records, but never change their place in this order. So no record is skipped, and none is returned twice.
//!
//! An export reads a bucket as a get does: it copies the bucket without a lock, and copies it again if it changed meanwhile.
//! The sink receives records only after a call has copied everything that it returns.

use super::bucket::{self, Content, Guard};
use super::key::{Secrets, long_key_words};
use super::slab::Slab;
use super::table::Table;
use super::words::{Line, copy_out};
use super::{DISTURBED_MAX, Partitioned};
use crate::engine::KeyPage;
use crate::system::prefetch;
use batchkv_protocol::limits::KEY_BYTES_MAX;
use batchkv_protocol::record::{Meta, Record};
use std::sync::atomic::Ordering::Relaxed;

/// The most buckets that one call reads, so that a call that finds only empty buckets also ends.
const BUCKETS_PER_CALL_MAX: usize = 4096;

/// A walk prefetches the first line of the bucket this far ahead, and the overflow line at half the distance.
const PREFETCH_BUCKETS: u64 = 16;

/// Copied keys and values, one after the other.
#[derive(Debug)]
struct Copies {
    bytes: Vec<u8>,
    records: Vec<CopiedRecord>,
    /// Otherwise all values are empty.
    has_values: bool,
    limit_bytes: usize,
    /// The contents of the bucket that is being copied, by reversed hash.
    contents: Vec<Content>,
}

#[derive(Debug)]
struct CopiedRecord {
    reversed_hash: u64,
    key_bytes: usize,
    value_bytes: usize,
    meta: Meta,
}

/// How much of a bucket was copied.
enum CopyExtent {
    /// The whole rest of it.
    All,
    /// Up to the limit; the copy continues at this reversed hash.
    To(u64),
    /// Nothing, because the bucket changed meanwhile.
    Disturbed,
}

impl Partitioned {
    /// Passes records from the reversed hash `from` on to the sink, and returns the hash to continue from.
    pub(super) fn export_table(
        &self,
        table: &Table,
        from: u64,
        limit_bytes: usize,
        sink: &mut dyn FnMut(&[u8], Record<'_>),
    ) -> Option<u64> {
        let mut copies = Copies::new(limit_bytes, true);
        let mut next = Some(from);
        for _ in 0..BUCKETS_PER_CALL_MAX {
            let Some(from) = next else {
                break;
            };
            self.prefetch_after(table, from);
            let (reached, is_full) = self.copy_bucket(table, from, &mut copies);
            next = reached;
            if is_full {
                break;
            }
        }
        copies.iter().for_each(|(_, key, record)| sink(key, record));
        next
    }

    /// Fills `page` with the keys of a partition from the cursor `from` on, and returns the cursor to continue from.
    pub(super) fn fill_page(
        &self,
        partition: u32,
        mut from: u64,
        page: &mut KeyPage<'_>,
    ) -> Option<u64> {
        let (mut copies, mut last) = (Copies::new(usize::MAX, false), None);
        for _ in 0..BUCKETS_PER_CALL_MAX {
            copies.bytes.clear();
            copies.records.clear();
            let table = self.table(partition, from.reverse_bits());
            self.prefetch_after(table, from);
            let (reached, _) = self.copy_bucket(table, from, &mut copies);
            for (reversed_hash, key, record) in copies.iter() {
                if page.is_full() && last != Some(reversed_hash) {
                    return Some(reversed_hash);
                }
                page.offer(key, record.meta);
                last = Some(reversed_hash);
            }
            from = self.next_cursor(from, reached)?;
        }
        Some(from)
    }

    /// Prefetches buckets that follow the reversed hash `from`. Neighbours in this order lie far apart in memory.
    fn prefetch_after(&self, table: &Table, from: u64) {
        let bucket_hashes = 1 << (table.buckets() - 1).leading_zeros();
        let head = |buckets: u64| {
            let reversed = from.wrapping_add(buckets.wrapping_mul(bucket_hashes));
            table.head_of(&self.slab, reversed.reverse_bits())
        };
        // A bucket that is not split yet has the hashes of two.
        for half in 0..2 {
            prefetch(head(PREFETCH_BUCKETS + half), 0);
            let overflow = bucket::overflow(head(PREFETCH_BUCKETS / 2 + half));
            self.slab.prefetch_line(overflow);
        }
    }

    /// The cursor after a read from `from` on that has `reached` a reversed hash, or the end of its table. With their bits
    /// reversed, all hashes of a table end in the same bits, so those of a cursor identify the table.
    pub(super) fn next_cursor(&self, from: u64, reached: Option<u64>) -> Option<u64> {
        let mask = self.table_mask();
        match reached {
            Some(next) => Some(next | from & mask),
            None => Some((from & mask) + 1).filter(|next| *next <= mask),
        }
    }

    /// Copies the records from `from` on out of their bucket. Returns the hash to continue from, and whether the limit is
    /// reached.
    fn copy_bucket(&self, table: &Table, from: u64, copies: &mut Copies) -> (Option<u64>, bool) {
        let mut disturbed = 0;
        loop {
            let extent = table.extent(from.reverse_bits());
            let head = table.head(&self.slab, extent);
            let guard = (disturbed >= DISTURBED_MAX)
                .then(|| Guard::lock(head))
                .flatten();
            let version = match &guard {
                Some(guard) => guard.version,
                None => bucket::version(head),
            };
            let is_readable = guard.is_some() || bucket::is_stable(version);
            // With this version, the extent is still that of the bucket: a split or merge changes the version first.
            if is_readable && table.extent(from.reverse_bits()) == extent {
                match copies.add(&self.slab, &self.secrets, head, version, from) {
                    CopyExtent::All => return (extent.end_reversed(), false),
                    CopyExtent::To(next) => return (Some(next), true),
                    CopyExtent::Disturbed => {}
                }
            }
            drop(guard);
            bucket::wait(&mut disturbed);
        }
    }
}

impl Copies {
    fn new(limit_bytes: usize, has_values: bool) -> Self {
        Self {
            bytes: Vec::new(),
            records: Vec::new(),
            has_values,
            limit_bytes,
            contents: Vec::new(),
        }
    }

    /// Adds the bucket's records from the reversed hash `from` on, up to the limit; adds nothing if the bucket changed.
    fn add(
        &mut self,
        slab: &Slab,
        secrets: &Secrets,
        head: &Line,
        version: u64,
        from: u64,
    ) -> CopyExtent {
        let before = (self.bytes.len(), self.records.len());
        let mut contents = std::mem::take(&mut self.contents);
        contents.clear();
        let mut copied = CopyExtent::Disturbed;
        if bucket::read(slab, head, version, &mut contents).is_ok() {
            copied = self.add_contents(slab, secrets, &mut contents, from);
        }
        self.contents = contents;
        if !bucket::is_unchanged(head, version) {
            copied = CopyExtent::Disturbed;
        }
        if let CopyExtent::Disturbed = copied {
            self.bytes.truncate(before.0);
            self.records.truncate(before.1);
        }
        copied
    }

    fn add_contents(
        &mut self,
        slab: &Slab,
        secrets: &Secrets,
        contents: &mut Vec<Content>,
        from: u64,
    ) -> CopyExtent {
        let reversed =
            |(word, locator): &Content| secrets.hash(*word, locator.form()).reverse_bits();
        if self.has_values {
            for (_, locator) in &*contents {
                slab.prefetch_block(locator.unit(), locator.short_bytes());
            }
        }
        contents.retain(|content| reversed(content) >= from);
        contents.sort_unstable_by_key(reversed);
        let mut last = None;
        for content in contents {
            let next = reversed(content);
            // Records with equal hashes stay together, because no cursor lies between them.
            if !self.add_record(slab, *content, next, last == Some(next)) {
                return CopyExtent::To(next);
            }
            last = Some(next);
        }
        CopyExtent::All
    }

    /// Copies one record. Returns `false` if it exceeds the limit, unless it is the first one or `must` be copied. If the record
    /// is being changed, the copy may contain anything.
    fn add_record(
        &mut self,
        slab: &Slab,
        (word, locator): Content,
        reversed_hash: u64,
        must: bool,
    ) -> bool {
        let block = locator.block();
        let words = block.map_or(&[][..], |block| slab.words(block.unit));
        let (key_bytes, value_at) = match (locator.form() as usize, words.first()) {
            (0, length) => {
                let length = length.map_or(0, |length| length.load(Relaxed));
                let key_bytes = (length as usize).min(KEY_BYTES_MAX);
                (key_bytes, long_key_words(key_bytes))
            }
            (key_bytes, _) => (key_bytes, 0),
        };
        let start = self.bytes.len();
        let value_bytes = usize::from(self.has_values) * locator.value_bytes();
        let end = start + key_bytes + value_bytes;
        if end > self.limit_bytes && !self.records.is_empty() && !must {
            return false;
        }
        self.bytes.resize(end, 0);
        let (meta, value_words) = locator.record(slab, value_at);
        self.records.push(CopiedRecord {
            reversed_hash,
            key_bytes,
            value_bytes,
            meta,
        });
        let (key, value) = self.bytes[start..].split_at_mut(key_bytes);
        match value_at {
            0 => key.copy_from_slice(&word.to_le_bytes()[..key_bytes]),
            _ => copy_out(words.get(1..).unwrap_or(&[]), key),
        }
        copy_out(value_words, value);
        true
    }

    /// Each record with its reversed hash and its key.
    fn iter(&self) -> impl Iterator<Item = (u64, &[u8], Record<'_>)> {
        let mut rest = &self.bytes[..];
        self.records.iter().map(move |copied| {
            let (key, value, meta);
            (key, rest) = rest.split_at(copied.key_bytes);
            ((value, rest), meta) = (rest.split_at(copied.value_bytes), copied.meta);
            (copied.reversed_hash, key, Record { value, meta })
        })
    }
}
