//! The expected length of values that are not read yet, from the recent ones.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use batchkv_protocol::limits::VALUE_BYTES_MAX;

/// One observation lowers the estimate by at most one part in this many.
const FALL_PART: usize = 16;

/// The estimate starts at [`VALUE_BYTES_MAX`], rises at once, and falls slowly.
pub(super) struct LengthEstimate(AtomicUsize);

impl Default for LengthEstimate {
    fn default() -> Self {
        Self(AtomicUsize::new(VALUE_BYTES_MAX))
    }
}

impl LengthEstimate {
    pub(super) fn bytes(&self) -> usize {
        self.0.load(Relaxed)
    }

    pub(super) fn observe(&self, bytes: usize) {
        let next = |before: usize| bytes.max(before - before / FALL_PART);
        self.0.update(Relaxed, Relaxed, next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_falls_slowly_and_rises_at_once() {
        let estimate = LengthEstimate::default();
        estimate.observe(100);
        assert!(estimate.bytes() > VALUE_BYTES_MAX / 2);
        (0..200).for_each(|_| estimate.observe(100));
        assert_eq!(estimate.bytes(), 100);
        estimate.observe(5000);
        assert_eq!(estimate.bytes(), 5000);
    }
}
