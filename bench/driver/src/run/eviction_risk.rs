//! Finds that a run could make a cache evict the user's other records. No `--key-prefix` protects those.

use batchkv_targets::CacheUsage;

/// A store needs more memory than the keys and values have. memcached rounds up by a quarter, and Redis adds up to 100 bytes.
const SIZE_FACTOR: f64 = 1.25;
const OVERHEAD_BYTES: f64 = 100.0;

/// The figures from which a run's need for memory follows. They cover all clients.
#[derive(Debug, Clone, Copy)]
pub(super) struct MemoryDemand {
    /// How many keys the run may write.
    pub(super) written_keys: u64,
    /// How many of them hold an earlier run's value of the same size, and so have their memory already.
    pub(super) reusable_keys: u64,
    pub(super) operations_in_flight: u64,
    /// The mean size of a key with its value.
    pub(super) record_bytes: f64,
}

impl MemoryDemand {
    pub(super) fn may_overfill(self, cache: CacheUsage) -> bool {
        // Even an overwrite allocates the new record before it frees the old one.
        let overwrite = self.written_keys.min(1);
        let records = self
            .written_keys
            .saturating_sub(self.reusable_keys)
            .max(overwrite);
        let buffered = u64::from(cache.counts_buffers) * self.operations_in_flight;
        let bytes_each = SIZE_FACTOR * self.record_bytes + OVERHEAD_BYTES;
        records.saturating_add(buffered) as f64 * bytes_each > cache.free_bytes as f64
    }
}
