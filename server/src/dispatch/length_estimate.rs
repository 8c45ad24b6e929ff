//! The expected length of values that are not read yet, from the recent ones.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use batchkv_protocol::limits::VALUE_BYTES_MAX;

/// One observation lowers the estimate by at most one part in this many.
const FALL_PART: usize = 16;

/// It begins with the greatest length, rises at once, and falls slowly.
pub(crate) struct LengthEstimate(AtomicUsize);

impl Default for LengthEstimate {
    fn default() -> Self {
        Self(AtomicUsize::new(VALUE_BYTES_MAX))
    }
}

impl LengthEstimate {
    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Relaxed)
    }

    pub(crate) fn observe(&self, bytes: usize) {
        let before = self.bytes();
        self.0
            .store(bytes.max(before - before / FALL_PART), Relaxed);
    }
}
