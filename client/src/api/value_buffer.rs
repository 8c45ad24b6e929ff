//! The memory that holds the values of a request. Large buffers are used again: the system's allocator would return them to the
//! kernel, and the next request would pay for new pages. The buffer that was freed last is also the one that is most likely still
//! in the CPU's cache.

use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Smaller buffers are cheap to allocate.
const REUSED_BYTES_MIN: usize = 32 << 10;
/// Larger buffers are rare, and would hold too much memory.
const REUSED_BYTES_MAX: usize = 4 << 20;
/// Most bytes of free buffers in the program. A batch to a cluster has a buffer for each partition.
const FREE_BYTES_MAX: usize = 8 << 20;

static FREE: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

/// A buffer that is used again after it is dropped, if it is large.
#[derive(Debug, Default)]
pub(crate) struct ValueBuffer(Vec<u8>);

impl ValueBuffer {
    /// An empty buffer with capacity for about `bytes`.
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        let bytes = bytes.min(REUSED_BYTES_MAX);
        let reused = (bytes >= REUSED_BYTES_MIN).then(|| free().pop());
        let mut buffer = reused.flatten().unwrap_or_default();
        buffer.reserve(bytes);
        Self(buffer)
    }
}

impl Drop for ValueBuffer {
    fn drop(&mut self) {
        if (REUSED_BYTES_MIN..=REUSED_BYTES_MAX).contains(&self.0.capacity()) {
            self.0.clear();
            let mut free = free();
            if free.iter().map(Vec::capacity).sum::<usize>() < FREE_BYTES_MAX {
                free.push(std::mem::take(&mut self.0));
            }
        }
    }
}

/// Nothing can leave the list in a wrong state, so a panic elsewhere does no harm.
fn free() -> MutexGuard<'static, Vec<Vec<u8>>> {
    FREE.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Deref for ValueBuffer {
    type Target = Vec<u8>;

    #[inline]
    fn deref(&self) -> &Vec<u8> {
        &self.0
    }
}

impl DerefMut for ValueBuffer {
    #[inline]
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}
