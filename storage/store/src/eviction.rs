//! Chooses the records that a full cache gives up. The caller deletes them as a client would, through its log if it has one.
//!
//! A cursor circles through each partition. Of each page of keys, the quarter with the lowest [scores](crate::use_scores) goes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};

use batchkv_protocol::Key;
use batchkv_protocol::record::{Meta, Update, When};

use crate::engine::{ExportCursor, Exportable, KeyPage};
use crate::memory_limit;
use crate::use_scores::UseScores;

/// The scores take one part in this many of the memory limit. The store keeps more than that free.
const SCORES_PART: u64 = 32;
const SCORES_BYTES_MAX: u64 = 1 << 30;
/// A page has one part in this many of all records, within these bounds.
const PAGE_PART: usize = 128;
const PAGE_KEYS_MIN: usize = 16;
const PAGE_KEYS_MAX: usize = 4096;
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
    scores: UseScores,
    cursors: Mutex<BTreeMap<u32, ExportCursor>>,
    evicted: AtomicU64,
}

impl Evictor {
    /// For a server with the limit `max_bytes`.
    #[must_use]
    pub fn new(policy: EvictionPolicy, max_bytes: u64) -> Self {
        Self {
            policy,
            max_bytes,
            scores: UseScores::within((max_bytes / SCORES_PART).min(SCORES_BYTES_MAX) as usize),
            cursors: Mutex::default(),
            evicted: AtomicU64::new(0),
        }
    }

    /// The records that may be evicted.
    #[must_use]
    pub fn policy(&self) -> EvictionPolicy {
        self.policy
    }

    /// The server's limit.
    #[must_use]
    pub fn max_bytes(&self) -> u64 {
        self.max_bytes
    }

    /// Number of victims so far.
    #[must_use]
    pub fn evicted(&self) -> u64 {
        self.evicted.load(Relaxed)
    }

    /// Counts a read or a write. Returns `false` if the key is so hot that this changes nothing.
    #[inline]
    pub fn count_use(&self, key: Key<'_>) -> bool {
        self.scores.count(key)
    }

    /// The room that the store should have before it takes `put_bytes`. `None` if that would cost most of its records.
    #[must_use]
    pub fn wanted_room(&self, put_bytes: u64) -> Option<u64> {
        let reserve = memory_limit::full_below(self.max_bytes) * 5 / 4;
        (put_bytes <= self.max_bytes / 2).then_some(put_bytes + reserve)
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

    /// The next victims, from the largest of `partitions` that has any, and that partition.
    pub fn victims(
        &self,
        engine: &dyn Exportable,
        partitions: impl Iterator<Item = u32>,
        now: u64,
    ) -> Option<(u32, Vec<Box<[u8]>>)> {
        let is_any = self.policy == EvictionPolicy::Any;
        let sizes = partitions.map(|partition| (engine.records(partition) as usize, partition));
        let mut sizes: Vec<_> = sizes
            .filter(|(records, partition)| {
                *records > 0 && (is_any || engine.earliest_deadline(*partition).get().is_some())
            })
            .collect();
        sizes.sort_unstable();
        let records: usize = sizes.iter().map(|(records, _)| records).sum();
        let keys_max = (records / PAGE_PART).clamp(PAGE_KEYS_MIN, PAGE_KEYS_MAX);
        let mut cursors = self.cursors.lock().unwrap_or_else(PoisonError::into_inner);
        for (_, partition) in sizes.into_iter().rev() {
            let mut is_candidate = |meta: Meta| is_any || meta.deadline != 0;
            let mut page = KeyPage::new(b"", keys_max, &mut is_candidate);
            let cursor = cursors.entry(partition).or_default();
            for _ in 0..EMPTY_PAGES_MAX {
                let next = engine.keys(partition, cursor, &mut page).ok()?;
                let is_whole = next.is_none() && *cursor == ExportCursor::default();
                *cursor = next.unwrap_or_default();
                // The last few keys of a partition may all be hot.
                if is_whole || page.keys.len() >= PAGE_KEYS_MIN {
                    break;
                }
            }
            let mut keys = page.keys;
            keys.sort_by_cached_key(|(key, meta)| {
                (!meta.is_expired(now), self.scores.score(key.into()))
            });
            keys.truncate(keys.len().div_ceil(VICTIMS_PART));
            if !keys.is_empty() {
                self.evicted.fetch_add(keys.len() as u64, Relaxed);
                self.scores.decay(keys.len() as f64 / records as f64);
                return Some((partition, keys.into_iter().map(|(key, _)| key).collect()));
            }
        }
        None
    }
}
