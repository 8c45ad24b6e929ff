//! A cache of the records that are written or read most: a get that finds its record here searches neither tables nor files.
//!
//! The cache is a store of the engine `partitioned`, so hits take no lock, and their lookups overlap. Evictions use the same scores as
//! `--when-full`. But an eviction compares keys of several partitions, because the cache may have only a few records of each.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use batchkv_protocol::limits::VALUE_BYTES_MAX;
use batchkv_protocol::record::{Effect, Meta, Record};
use batchkv_protocol::{AnswerSink, Counters, Key};

use crate::engine::{ChunkOperation, Delegate, Engine, PackedKeys};
use crate::memory_limit::has_free_memory;
use crate::partitioned::Partitioned;
use crate::use_scores::UseScores;

/// The largest cache: half of the 64 GiB that a store can address.
pub(super) const RECORD_CACHE_BYTES_MAX: u64 = 32 << 30;
/// A record may take one part in this many of the cache. A longer one would evict too many others.
const RECORD_SHARE: u64 = 16;
/// The scores take one part in this many of the cache.
const SCORES_SHARE: u64 = 32;
/// An eviction compares at least this many keys.
const PAGE_KEYS: usize = 128;
/// An eviction removes one in this many of the compared keys.
const VICTIMS_SHARE: usize = 4;
/// An eviction ends early when it has freed one part in this many of the cache. A cache of a few long values thus stays full.
const FREED_SHARE: u64 = 64;

/// Callers lock a key's stripe before they insert or remove its record here. Evictions need no such lock.
pub(super) struct RecordCache {
    records: Partitioned,
    bytes_max: u64,
    /// Set once the cache is half full. Until then, the scores would only cost time and memory.
    scores: OnceLock<UseScores>,
    /// The number of samples so far, which chooses the next one.
    samples: AtomicU64,
}

impl RecordCache {
    /// `bytes` is at most [`RECORD_CACHE_BYTES_MAX`]. The bound is at least twice the size of the empty tables.
    /// Threads that insert at the same time may exceed the bound by one record each.
    pub(super) fn within(bytes: u64, partitions: u32) -> Self {
        let records = Partitioned::for_cache(partitions, bytes as usize);
        let bytes = bytes.min(records.capacity_bytes());
        Self {
            bytes_max: bytes.max(2 * records.memory_bytes()),
            records,
            scores: OnceLock::new(),
            samples: AtomicU64::new(0),
        }
    }

    /// See [`Partitioned::apply_cached`].
    pub(super) fn apply<A: AnswerSink>(
        &self,
        operations: &[ChunkOperation<'_>],
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
        execute: impl Fn(&ChunkOperation<'_>, &mut A, &mut Counters, &mut dyn Delegate<A>) -> bool,
    ) -> usize {
        let applied = self
            .records
            .apply_cached(operations, answers, counters, delegate, execute);
        if let Some(scores) = self.scores.get() {
            scores.count_all(&operations[..applied]);
        }
        applied
    }

    /// Copies the key's record into `buffer`.
    pub(super) fn get<'b>(
        &self,
        partition: u32,
        key: Key<'_>,
        buffer: &'b mut Vec<u8>,
    ) -> Option<Record<'b>> {
        let mut found = None;
        let _cannot_fail = self.records.modify(partition, key, buffer, |cached| {
            found = cached;
            Effect::Keep
        });
        found
    }

    /// Returns whether the key had a record here. It has the new one afterwards, or none.
    pub(super) fn put(&self, partition: u32, key: Key<'_>, record: Record<'_>) -> bool {
        let bytes = (key.len() + record.value.len()) as u64;
        if bytes > self.bytes_max / RECORD_SHARE || record.value.len() > VALUE_BYTES_MAX {
            return self.remove(partition, key).is_some();
        }
        self.evict_for(bytes);
        self.records.cache(partition, key, record)
    }

    /// Returns the version and deadline of the record that the key had here.
    pub(super) fn remove(&self, partition: u32, key: Key<'_>) -> Option<Meta> {
        self.records.uncache(partition, key)
    }

    pub(super) fn bytes(&self) -> u64 {
        let score_bytes = self.scores.get().map_or(0, |_| self.score_bytes());
        self.records.memory_bytes() + score_bytes
    }

    fn score_bytes(&self) -> u64 {
        self.bytes_max / SCORES_SHARE
    }

    /// Evicts until a record of `bytes` fits.
    fn evict_for(&self, bytes: u64) {
        if self.records.memory_bounds().memory_bytes + bytes < self.bytes_max / 2 {
            return;
        }
        let scores = self
            .scores
            .get_or_init(|| UseScores::within(self.score_bytes() as usize));
        // `has_free_memory` lets the versions that reads have assigned exceed its limit. Here they count.
        while !has_free_memory(
            &self.records,
            self.bytes_max - self.score_bytes(),
            bytes + self.records.read_version_bytes(),
        ) {
            if !self.evict_page(scores) {
                return;
            }
        }
    }

    /// Samples about [`PAGE_KEYS`] cached keys, and evicts the least used of them. Returns `false` if it has found none.
    fn evict_page(&self, scores: &UseScores) -> bool {
        let mut keys = PackedKeys::default();
        // Score, index in `keys`, and partition.
        let mut page = Vec::new();
        let mut sampled_share = 0.0;
        while page.len() < PAGE_KEYS && sampled_share < 1.0 {
            let number = self.samples.fetch_add(1, Relaxed);
            sampled_share += self
                .records
                .numbered_sample(number, &mut |partition, key, meta| {
                    page.push((scores.score(key.into()), keys.count(), partition));
                    keys.push(key, meta);
                });
        }
        page.sort_unstable();
        let live_bytes = || self.records.memory_bounds().live_bytes;
        let enough_bytes = live_bytes().saturating_sub(self.bytes_max / FREED_SHARE);
        let mut evicted = 0;
        for &(_, index, partition) in &page[..page.len().div_ceil(VICTIMS_SHARE)] {
            let (key, _) = keys.get(index);
            self.remove(partition, key);
            evicted += 1;
            if live_bytes() < enough_bytes {
                break;
            }
        }
        scores.decay(sampled_share * f64::from(evicted) / page.len().max(1) as f64);
        !page.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use batchkv_protocol::{AnswerBuffer, Operation, Position};

    use super::*;
    use crate::engine::PlainOnly;
    use crate::read_versions;

    const CACHE_BYTES: u64 = 2 << 20;
    const PARTITIONS: u32 = 4;

    /// Gets a key as the engine does, and caches a value of `value_bytes` after a miss. Returns whether it was a hit.
    fn read(cache: &RecordCache, number: u32, value_bytes: usize) -> bool {
        let key = number.to_le_bytes();
        let get = ChunkOperation {
            position: Position {
                group: 0,
                operation: 0,
            },
            partition: number % PARTITIONS,
            operation: Operation::Get { key: (&key).into() },
        };
        let mut counters = Counters::default();
        let clock = &mut PlainOnly { now: 0 };
        cache.apply(
            &[get],
            &mut AnswerBuffer::new(0),
            &mut counters,
            clock,
            |placed, _, _, _| {
                let value = vec![1; value_bytes];
                cache.put(
                    placed.partition,
                    placed.operation.key(),
                    Record::plain(&value),
                );
                true
            },
        );
        counters.hits == 1
    }

    #[test]
    fn records_that_fit_all_stay() {
        let cache = RecordCache::within(CACHE_BYTES, PARTITIONS);
        let records = 0..(CACHE_BYTES / 256) as u32;
        assert!(!records.clone().any(|number| read(&cache, number, 128)));
        assert!(records.clone().all(|number| read(&cache, number, 128)));
    }

    #[test]
    fn a_scan_of_other_keys_leaves_the_hot_records() {
        const HOT_RECORDS: u32 = 500;
        let cache = RecordCache::within(CACHE_BYTES, PARTITIONS);
        let mut hot_misses = 0;
        for number in HOT_RECORDS..100_000 {
            read(&cache, number, 128);
            hot_misses += u32::from(!read(&cache, number % HOT_RECORDS, 128));
        }
        assert!(hot_misses < 2 * HOT_RECORDS, "{hot_misses} misses");
    }

    #[test]
    fn the_cache_stays_full_and_within_its_bytes_when_the_lengths_of_values_change() {
        let cache = RecordCache::within(CACHE_BYTES, PARTITIONS);
        let mut numbers = 0..;
        for value_bytes in [16, 1000, 100_000, 128, 5000] {
            for number in numbers
                .by_ref()
                .take(3 * CACHE_BYTES as usize / (value_bytes + 32))
            {
                read(&cache, number, value_bytes);
                assert!(
                    cache.bytes() <= CACHE_BYTES,
                    "{} with values of {value_bytes}",
                    cache.bytes()
                );
            }
            assert!(
                cache.bytes() > CACHE_BYTES / 2,
                "{} with values of {value_bytes}",
                cache.bytes()
            );
        }
    }

    #[test]
    fn evictions_take_few_samples_although_each_partition_has_few_records() {
        const RECORDS: u32 = 20_000;
        let cache = RecordCache::within(16 << 20, 4096);
        for number in 0..RECORDS {
            cache.put(
                number % 4096,
                (&number.to_le_bytes()).into(),
                Record::plain(&[1; 1000]),
            );
        }
        assert!(cache.bytes() <= 16 << 20);
        let samples = cache.samples.load(Relaxed);
        assert!((1..2 * u64::from(RECORDS)).contains(&samples), "{samples}");
    }

    #[test]
    fn versions_that_reads_have_assigned_count_against_the_bytes() {
        let cache = RecordCache::within(CACHE_BYTES, 1);
        let meta = Meta {
            version: read_versions::after(0),
            deadline: 0,
        };
        for number in 0..100_000_u32 {
            cache.put(
                0,
                (&number.to_le_bytes()).into(),
                Record {
                    value: &[1; 16],
                    meta,
                },
            );
        }
        assert!(cache.records.read_version_bytes() > CACHE_BYTES / 8);
        assert!(cache.bytes() <= CACHE_BYTES, "{}", cache.bytes());
    }

    #[test]
    fn a_value_that_is_too_long_removes_the_cached_one() {
        let cache = RecordCache::within(CACHE_BYTES, PARTITIONS);
        assert!(!cache.put(0, "key".into(), Record::plain(b"old")));
        let long = vec![1; (CACHE_BYTES / RECORD_SHARE) as usize];
        assert!(cache.put(0, "key".into(), Record::plain(&long)));
        assert_eq!(cache.get(0, "key".into(), &mut Vec::new()), None);
    }
}
