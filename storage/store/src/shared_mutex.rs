//! A lock that operations on any key may need. Each thread counts how often it takes one.
//!
//! Such locks limit a server with many threads. The count shows that even on a machine with few cores.

use std::cell::Cell;
use std::sync::{LockResult, TryLockResult};

use crate::system::{Mutex, MutexGuard};

thread_local! {
    static ACQUISITIONS: Cell<u64> = const { Cell::new(0) };
}

/// How often the calling thread has asked for a shared lock of [`Partitioned`](crate::Partitioned) or of an
/// [`Evictor`](crate::Evictor). The lock of a bucket, which has a few keys, and that of the thread's own cache do not count.
#[must_use]
pub fn shared_lock_acquisitions() -> u64 {
    ACQUISITIONS.get()
}

pub(crate) fn count_acquisition() {
    ACQUISITIONS.set(ACQUISITIONS.get() + 1);
}

#[derive(Debug, Default)]
pub(crate) struct SharedMutex<T>(Mutex<T>);

impl<T> SharedMutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> LockResult<MutexGuard<'_, T>> {
        count_acquisition();
        self.0.lock()
    }

    pub(crate) fn try_lock(&self) -> TryLockResult<MutexGuard<'_, T>> {
        count_acquisition();
        self.0.try_lock()
    }
}
