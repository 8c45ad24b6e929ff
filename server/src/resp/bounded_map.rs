//! A map for all threads that forgets its oldest entries.

use std::collections::{HashMap, VecDeque};
use std::sync::{PoisonError, RwLock};

const BYTES_MAX: usize = 16 << 20;
/// The memory of an entry beside its key and value.
const ENTRY_BYTES: usize = 192;

#[derive(Default)]
pub(super) struct BoundedMap<V>(RwLock<Entries<V>>);

#[derive(Default)]
struct Entries<V> {
    values: HashMap<Vec<u8>, V, ahash::RandomState>,
    /// Each key and the bytes of its entry.
    oldest_first: VecDeque<(Vec<u8>, usize)>,
    bytes: usize,
}

impl<V: Clone + Default> BoundedMap<V> {
    pub(super) fn get(&self, key: &[u8]) -> Option<V> {
        self.0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .values
            .get(key)
            .cloned()
    }

    pub(super) fn insert(&self, key: Vec<u8>, value: V, value_bytes: usize) {
        let mut entries = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if entries.values.insert(key.clone(), value).is_none() {
            let bytes = ENTRY_BYTES + 2 * key.len() + value_bytes;
            entries.oldest_first.push_back((key, bytes));
            entries.bytes += bytes;
        }
        while entries.bytes > BYTES_MAX
            && let Some((key, bytes)) = entries.oldest_first.pop_front()
        {
            entries.values.remove(&key);
            entries.bytes -= bytes;
        }
    }

    pub(super) fn clear(&self) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Entries::default();
    }
}
