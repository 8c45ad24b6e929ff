//! Locks that keep the writes of a key in the log's order.

use std::hint::spin_loop;
use std::sync::{Mutex, MutexGuard, PoisonError};

use batchkv_protocol::Key;
use batchkv_store::{CHUNK_OPERATIONS, ChunkOperation};

/// The number of locks is 2 to this power. With so many, chunks of two threads seldom need the same lock, unless they
/// write the same key. The locks still fit into a core's first-level cache.
const STRIPES_BITS: u32 = 10;
pub(super) const STRIPES: usize = 1 << STRIPES_BITS;

/// How often a thread tries a lock that is taken before it sleeps. The attempts last about as long as a chunk takes.
///
/// Two chunks that write mostly conflict in the most popular key. To sleep and be woken takes ten times as long as
/// the other chunk.
const SPINS: usize = 1000;

/// One lock for each of the sets that keys are hashed into.
#[derive(Debug)]
pub(super) struct KeyLocks(Box<[Mutex<()>]>);

/// The locks for a chunk's writes, in the order in which they are taken. Each is taken once.
#[derive(Debug)]
pub(super) struct ChunkLocks {
    key_locks: [u16; CHUNK_OPERATIONS],
    count: usize,
}

impl ChunkLocks {
    /// The locks for `writes`, which are at most one chunk.
    pub(super) fn of<'a>(writes: impl Iterator<Item = &'a ChunkOperation<'a>>) -> Self {
        let mut wanted = Self {
            key_locks: [0; CHUNK_OPERATIONS],
            count: 0,
        };
        for write in writes {
            wanted.key_locks[wanted.count] = stripe(&write.operation.key());
            wanted.count += 1;
        }
        wanted.key_locks[..wanted.count].sort_unstable();
        wanted
    }
}

/// The index of a key's lock. The top bits of a product with the golden ratio's fraction depend on all bits of the
/// word.
#[inline]
pub(super) fn stripe(key: &Key<'_>) -> u16 {
    let word = key.short_word();
    let word = word.unwrap_or_else(|| crc32c::crc32c(key).into());
    (word.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - STRIPES_BITS)) as u16
}

impl KeyLocks {
    pub(super) fn new() -> Self {
        Self((0..STRIPES).map(|_| Mutex::new(())).collect())
    }

    /// Calls `work` once. Meanwhile no other thread writes keys of these locks.
    pub(super) fn within(&self, wanted: &ChunkLocks, work: &mut dyn FnMut()) {
        self.lock_all(&wanted.key_locks[..wanted.count], work);
    }

    /// Locks one key. The caller holds no other of these locks.
    pub(super) fn lock(&self, key: Key<'_>) -> MutexGuard<'_, ()> {
        lock(&self.0[usize::from(stripe(&key))])
    }

    fn lock_all(&self, wanted: &[u16], work: &mut dyn FnMut()) {
        let Some((&first, rest)) = wanted.split_first() else {
            return work();
        };
        let same = rest.iter().take_while(|&&next| next == first).count();
        let _locked = lock(&self.0[usize::from(first)]);
        self.lock_all(&rest[same..], work);
    }

    /// Waits until every call of [`within`](Self::within) that was running at the time of this call has returned.
    pub(super) fn pass_all(&self) {
        for stripe in &self.0 {
            drop(stripe.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }
}

fn lock(stripe: &Mutex<()>) -> MutexGuard<'_, ()> {
    let free = (0..SPINS).find_map(|_| {
        let locked = stripe.try_lock().ok();
        if locked.is_none() {
            spin_loop();
        }
        locked
    });
    free.unwrap_or_else(|| stripe.lock().unwrap_or_else(PoisonError::into_inner))
}
