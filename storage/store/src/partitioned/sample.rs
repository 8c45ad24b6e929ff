//! Reads the keys of a range of buckets, for eviction. Unlike an export it follows the buckets' addresses, and waits for no writer.

use super::Partitioned;
use super::bucket::{self, Content};
use super::key::long_key_words;
use super::table::Table;
use super::words::{Line, WORD_BYTES, copy_out};
use batchkv_protocol::limits::KEY_BYTES_MAX;
use batchkv_protocol::record::Meta;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

/// The bytes of a block that are prefetched: most keys, and the deadline.
const KEY_PREFETCH_BYTES: usize = 64;

impl Partitioned {
    /// See [`Exportable::sample_keys`](crate::Exportable::sample_keys). The partition's tables share the circle equally.
    pub(super) fn sample(
        &self,
        partition: u32,
        start: u64,
        length: u64,
        sink: &mut dyn FnMut(&[u8], Meta),
    ) {
        let tables = self.tables_of(partition);
        // The high half of such a place numbers a table, and the low half is a fraction of its buckets.
        let start = u128::from(start) << self.table_bits;
        let end = start + (u128::from(length) << self.table_bits);
        for number in start >> 64..=end >> 64 {
            let table = &tables[number as usize % tables.len()];
            let buckets = u128::from(table.buckets());
            let bucket_at = |place: u128| {
                let fraction = place.saturating_sub(number << 64).min(1 << 64);
                ((fraction * buckets) >> 64) as u64
            };
            self.sample_buckets(table, bucket_at(start)..bucket_at(end), sink);
        }
    }

    /// Reads in three passes, so that the cache misses of each overlap.
    pub(super) fn sample_buckets(
        &self,
        table: &Table,
        buckets: Range<u64>,
        sink: &mut dyn FnMut(&[u8], Meta),
    ) {
        let heads = buckets.map(|index| table.bucket(&self.slab, index));
        for head in heads.clone() {
            self.slab.prefetch_line(bucket::overflow(head));
        }
        let mut contents = Vec::new();
        let mut slots: Vec<(&Line, u64, Content)> = Vec::with_capacity(3 * heads.size_hint().0);
        for head in heads {
            let version = bucket::version(head);
            contents.clear();
            if !bucket::is_stable(version)
                || bucket::read(&self.slab, head, version, &mut contents).is_err()
            {
                continue;
            }
            for &(word, locator) in &contents {
                if locator.form() == 0 || locator.has_meta() {
                    self.slab.prefetch_block(locator.unit(), KEY_PREFETCH_BYTES);
                }
                slots.push((head, version, (word, locator)));
            }
        }
        let mut buffer = Vec::new();
        for (head, version, content) in slots {
            let (key, meta) = self.read_key(content, &mut buffer);
            if bucket::is_unchanged(head, version) {
                sink(key, meta);
            }
        }
    }

    /// The key of a slot, with its record's version and deadline. If the bucket has changed, they may be anything.
    #[inline]
    pub(super) fn read_key<'b>(
        &self,
        (word, locator): Content,
        buffer: &'b mut Vec<u8>,
    ) -> (&'b [u8], Meta) {
        if locator.form() > 0 {
            buffer.resize(WORD_BYTES, 0);
            buffer.copy_from_slice(&word.to_le_bytes());
            return (
                &buffer[..locator.form() as usize],
                locator.record(&self.slab, 0).0,
            );
        }
        let block = self.slab.words(locator.unit());
        let key_bytes = (block[0].load(Relaxed) as usize).min(KEY_BYTES_MAX);
        buffer.resize(key_bytes, 0);
        copy_out(&block[1..], buffer);
        (
            buffer,
            locator.record(&self.slab, long_key_words(key_bytes)).0,
        )
    }
}
