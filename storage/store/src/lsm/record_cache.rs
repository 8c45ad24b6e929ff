//! A cache of the records that were written or read last: a get that finds its record here searches neither tables nor files.

use ahash::RandomState;
use lsm_tree::Slice;
use quick_cache::Weighter;
use quick_cache::sync::{Cache, DefaultLifecycle};

/// The approximate overhead of a record, besides its key and value.
const ENTRY_BYTES: u64 = 128;
/// The record size that the cache is laid out for; other sizes only make it less even.
const TYPICAL_BYTES: u64 = ENTRY_BYTES + 128;

/// Callers lock a key's stripe before they insert or remove its record here.
pub(super) struct RecordCache(Cache<Slice, Slice, Bytes, RandomState>);

#[derive(Clone)]
struct Bytes;

impl Weighter<Slice, Slice> for Bytes {
    fn weight(&self, key: &Slice, value: &Slice) -> u64 {
        ENTRY_BYTES + (key.len() + value.len()) as u64
    }
}

impl RecordCache {
    pub(super) fn within(bytes: u64) -> Self {
        let records = (bytes / TYPICAL_BYTES) as usize;
        let (hasher, lifecycle) = (RandomState::new(), DefaultLifecycle::default());
        Self(Cache::with(records, bytes, Bytes, hasher, lifecycle))
    }

    pub(super) fn get(&self, key: &Slice) -> Option<Slice> {
        self.0.get(key)
    }

    pub(super) fn contains(&self, key: &Slice) -> bool {
        self.0.contains_key(key)
    }

    pub(super) fn put(&self, key: Slice, value: Slice) {
        self.0.insert(key, value);
    }

    pub(super) fn remove(&self, key: &Slice) {
        self.0.remove(key);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.weight()
    }
}
