//! Chooses the records that a full cache gives up. The caller deletes them as a client would, through its log if it has one.
//!
//! The search circles through each partition. Of each page of keys, the quarter with the lowest [scores](crate::use_scores) goes.
//! Threads [sample](Evictor::sample_victims) pages side by side. Where that finds too little, one [lists](Evictor::list_victims) keys.
//!
//! The scores lie beside the engine and need no lock. Only one thread evicts at a time in these cases:
//!
//! - The engine is `dashmap`.
//! - The store has fewer than 4,096 records, or fewer than 32 per partition.
//! - Few records may be evicted.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use batchkv_protocol::Key;
use batchkv_protocol::limits::PARTITIONS_MAX;
use batchkv_protocol::record::{Meta, Update, When};

use crate::engine::{ChunkOperation, ExportCursor, Exportable, KeyPage, PackedKeys};
use crate::memory_limit;
use crate::shared_mutex::SharedMutex;
use crate::use_scores::UseScores;

/// The scores take one part in this many of the memory limit. The store keeps more than that free.
const SCORES_PART: u64 = 32;
const SCORES_BYTES_MAX: u64 = 1 << 30;
/// A page has one part in this many of all records, within these bounds.
const PAGE_PART: usize = 128;
const PAGE_KEYS_MIN: usize = 16;
const PAGE_KEYS_MAX: usize = 4096;
/// The bounds for a sampled page. Smaller stores are listed, since threads that evict at once could take much of them. The blocks of
/// a page's victims fit into the cache of its thread, which uses them for its next puts.
const SAMPLE_KEYS_MIN: usize = 2 * PAGE_KEYS_MIN;
const SAMPLE_KEYS_MAX: usize = 512;
/// One key in this many of a page is evicted.
const VICTIMS_PART: usize = 4;
/// A search gives up after this many empty pages. The next one continues from there.
const EMPTY_PAGES_MAX: usize = 16;

/// The records that a full store may evict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EvictionPolicy {
    /// Those with a deadline.
    Expiring,
    /// All.
    Any,
}

/// The state of eviction for one engine.
#[derive(Debug)]
pub struct Evictor {
    policy: EvictionPolicy,
    max_bytes: u64,
    /// The live bytes for which the disk has space.
    disk_bytes_max: AtomicU64,
    scores: UseScores,
    progress: Box<SearchProgress>,
}

/// Changes with each page. It has its own lines, because each operation reads the fields of the evictor.
#[derive(Debug)]
#[repr(align(128))]
struct SearchProgress {
    /// The number of visits to partitions.
    visits: AtomicU64,
    /// The records of all partitions and of the largest, as of the last visit to the first partition.
    records: AtomicUsize,
    largest_records: AtomicUsize,
    /// For each partition, the start of the next sample.
    places: Box<[AtomicU64]>,
    cursors: SharedMutex<BTreeMap<u32, ExportCursor>>,
    evicted: AtomicU64,
}

impl Evictor {
    /// For a server with the limit `max_bytes`.
    #[must_use]
    pub fn new(policy: EvictionPolicy, max_bytes: u64) -> Self {
        Self {
            policy,
            max_bytes,
            disk_bytes_max: AtomicU64::new(u64::MAX),
            scores: UseScores::within((max_bytes / SCORES_PART).min(SCORES_BYTES_MAX) as usize),
            progress: Box::new(SearchProgress {
                visits: AtomicU64::new(0),
                records: AtomicUsize::new(0),
                largest_records: AtomicUsize::new(0),
                places: (0..PARTITIONS_MAX).map(|_| AtomicU64::new(0)).collect(),
                cursors: SharedMutex::default(),
                evicted: AtomicU64::new(0),
            }),
        }
    }

    /// The records that may be evicted.
    #[must_use]
    pub fn policy(&self) -> EvictionPolicy {
        self.policy
    }

    /// Makes a single server also evict once its records exceed `bytes`, because its disk has no space for more.
    pub fn limit_by_disk(&self, bytes: Option<u64>) {
        self.disk_bytes_max
            .store(bytes.unwrap_or(u64::MAX), Relaxed);
    }

    /// Number of evicted records so far.
    #[must_use]
    pub fn evicted(&self) -> u64 {
        self.progress.evicted.load(Relaxed)
    }

    /// Counts victims that the caller has removed.
    pub fn count_evicted(&self, records: u64) {
        self.progress.evicted.fetch_add(records, Relaxed);
    }

    /// As [`count_use`](Self::count_use) for each key of a chunk. Their cache misses overlap.
    pub fn count_uses(&self, chunk: &[ChunkOperation<'_>]) {
        self.scores.count_all(chunk);
    }

    /// Counts a read or a write. Returns `false` if the key is so hot that this changes nothing.
    #[inline]
    pub fn count_use(&self, key: Key<'_>) -> bool {
        self.scores.count(key)
    }

    /// The free memory that the store should have before it takes `put_bytes`. `None` if that would cost most of its records.
    #[must_use]
    pub fn wanted_free_bytes(&self, put_bytes: u64) -> Option<u64> {
        let reserve = memory_limit::full_below(self.max_bytes) * 5 / 4;
        (put_bytes <= self.max_bytes / 2).then_some(put_bytes + reserve)
    }

    /// The most memory that evictions may keep free beside a put's own: half of what the candidates take. A store that is full of
    /// permanent records could otherwise lose every candidate, and still miss its reserve.
    #[must_use]
    pub fn reserve_bytes_max(&self, engine: &dyn Exportable) -> u64 {
        match (self.policy, engine.keyspace_counter()) {
            (EvictionPolicy::Expiring, Some(counter)) => counter.expiring_bytes() / 2,
            _ => u64::MAX,
        }
    }

    /// Whether evictions can bring the live bytes below `bytes`. Otherwise they would remove all candidates and still miss that.
    #[must_use]
    pub fn can_shrink_to(&self, engine: &dyn Exportable, bytes: u64) -> bool {
        let candidate_bytes = self.reserve_bytes_max(engine).saturating_mul(2);
        engine.live_bytes().saturating_sub(candidate_bytes) < bytes
    }

    /// Whether a single server should evict before it takes `put_bytes`.
    #[must_use]
    pub fn lacks_memory(&self, engine: &dyn Exportable, put_bytes: u64) -> bool {
        let Some(wanted) = self.wanted_free_bytes(put_bytes) else {
            return false;
        };
        let disk_bytes_max = self.disk_bytes_max.load(Relaxed);
        let exceeds_disk = disk_bytes_max < self.max_bytes && engine.live_bytes() > disk_bytes_max;
        if exceeds_disk && self.can_shrink_to(engine, disk_bytes_max) {
            return true;
        }
        if memory_limit::has_free_memory(engine, self.max_bytes, wanted) {
            return false;
        }
        self.policy == EvictionPolicy::Any
            || memory_limit::bytes_until_limit(engine, self.max_bytes)
                < put_bytes.saturating_add(self.reserve_bytes_max(engine))
    }

    /// The encoded update that evicts a victim. It spares a record that has lost its deadline meanwhile, if the policy does.
    #[must_use]
    pub fn removal(&self) -> Vec<u8> {
        let when = match self.policy {
            EvictionPolicy::Expiring => When::Expiring,
            EvictionPolicy::Any => When::Always,
        };
        let mut bytes = Vec::new();
        Update::delete().when(when).encode(&mut bytes);
        bytes
    }

    /// The next victims, and their partition. The partitions below `partitions` take turns, and each gives the same share of its keys.
    ///
    /// It takes no lock, and concurrent calls read different pages. `None` if the store is small, has few candidates, or its engine
    /// takes no samples.
    pub fn sample_victims(
        &self,
        engine: &dyn Exportable,
        partitions: u32,
        now: u64,
    ) -> Option<(u32, PackedKeys)> {
        let partition = self.next_partition(engine, partitions)?;
        let records = self.progress.records.load(Relaxed);
        let largest = self.progress.largest_records.load(Relaxed);
        let page_keys = (records / PAGE_PART).min(largest).min(SAMPLE_KEYS_MAX);
        if page_keys < SAMPLE_KEYS_MIN {
            return None;
        }
        let length = u64::MAX / largest as u64 * page_keys as u64;
        let place = self.progress.places.get(partition as usize)?;
        let mut page = PackedKeys::default();
        // At most once around the circle, or the page would have keys twice.
        for _ in 0..EMPTY_PAGES_MAX.min(largest / page_keys) {
            let start = place.fetch_add(length, Relaxed);
            engine.sample_keys(partition, start, length, &mut |key, meta| {
                if self.is_candidate(meta) {
                    page.push(key, meta);
                }
            });
            if page.count() >= PAGE_KEYS_MIN {
                return Some((partition, self.choose(&page, records, now)));
            }
        }
        None
    }

    /// The next victims from the largest of `partitions` that has any, and that partition. Concurrent calls wait for each other.
    pub fn list_victims(
        &self,
        engine: &dyn Exportable,
        partitions: impl Iterator<Item = u32>,
        now: u64,
    ) -> Option<(u32, PackedKeys)> {
        let sizes = partitions.map(|partition| (self.size(engine, partition), partition));
        let mut sizes: Vec<_> = sizes.filter(|(records, _)| *records > 0).collect();
        sizes.sort_unstable();
        let records: usize = sizes.iter().map(|(records, _)| records).sum();
        let keys_max = (records / PAGE_PART).clamp(PAGE_KEYS_MIN, PAGE_KEYS_MAX);
        let mut cursors = self
            .progress
            .cursors
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        for (_, partition) in sizes.into_iter().rev() {
            let mut is_candidate = |meta| self.is_candidate(meta);
            let mut page = KeyPage::packed(b"", keys_max, &mut is_candidate);
            let cursor = cursors.entry(partition).or_default();
            for _ in 0..EMPTY_PAGES_MAX {
                let next = engine.keys(partition, cursor, &mut page).ok()?;
                let is_whole = next.is_none() && *cursor == ExportCursor::default();
                *cursor = next.unwrap_or_default();
                // The last few keys of a partition may all be hot.
                if is_whole || page.count() >= PAGE_KEYS_MIN {
                    break;
                }
            }
            if page.count() > 0 {
                return Some((partition, self.choose(&page.into_packed(), records, now)));
            }
        }
        None
    }

    /// The next partition that may have candidates. All are counted only once per round, so a page costs the same with many.
    fn next_partition(&self, engine: &dyn Exportable, partitions: u32) -> Option<u32> {
        let progress = &self.progress;
        for _ in 0..partitions {
            let partition = (progress.visits.fetch_add(1, Relaxed) % u64::from(partitions)) as u32;
            if partition == 0 {
                let sizes = (0..partitions).map(|it| self.size(engine, it));
                let (records, largest) =
                    sizes.fold((0, 0), |(sum, max), it| (sum + it, it.max(max)));
                progress.records.store(records, Relaxed);
                progress.largest_records.store(largest, Relaxed);
            }
            if self.size(engine, partition) > 0 {
                return Some(partition);
            }
        }
        None
    }

    fn is_candidate(&self, meta: Meta) -> bool {
        self.policy == EvictionPolicy::Any || meta.deadline != 0
    }

    /// The number of a partition's records; 0 if none is a candidate.
    fn size(&self, engine: &dyn Exportable, partition: u32) -> usize {
        if self.policy == EvictionPolicy::Expiring
            && engine.earliest_deadline(partition).get().is_none()
        {
            return 0;
        }
        engine.records(partition) as usize
    }

    /// The victims of a page with at least one key: expired records first, then those with the lowest scores. The scores decay by
    /// the victims' share of all `records`.
    fn choose(&self, page: &PackedKeys, records: usize, now: u64) -> PackedKeys {
        let rank = |number: usize| {
            let (key, meta) = page.get(number);
            u64::from(!meta.is_expired(now)) << 40
                | u64::from(self.scores.score(key)) << 32
                | number as u64
        };
        let mut ranks: Vec<u64> = (0..page.count()).map(rank).collect();
        let count = page.count().div_ceil(VICTIMS_PART);
        ranks.select_nth_unstable(count - 1);
        let mut victims = PackedKeys::default();
        for rank in &ranks[..count] {
            let (key, meta) = page.get(*rank as u32 as usize);
            victims.push(&key, meta);
        }
        self.scores.decay(count as f64 / records as f64);
        victims
    }
}
