//! Finds that a run could make a cache evict the user's other records. No `--key-prefix` protects those.

use batchkv_targets::CacheUsage;

use crate::command::config::Config;

/// A store needs more memory than the keys and values have. memcached rounds up by a quarter, and Redis adds up to 100 bytes.
const SIZE_FACTOR: f64 = 1.25;
const OVERHEAD_BYTES: f64 = 100.0;

/// The inputs for estimating a run's memory, summed over all clients.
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

/// An upper bound on the operations that all clients have in flight, in the workload or when they read their records back.
pub(super) fn operations_in_flight(config: &Config) -> u64 {
    let clients = u64::from(config.position.clients);
    let secs = (config.warmup_secs + config.measured_secs) as f64;
    let offered = config.offer.map(|offer| (offer.ops_per_sec * secs) as u64);
    // `--operations` does not limit a warm-up.
    let counted = config.operations.filter(|_| config.warmup_secs == 0);
    let own = config.in_flight_max().min(offered.unwrap_or(u64::MAX));
    let workload = own.saturating_mul(clients).min(counted.unwrap_or(u64::MAX));
    let requests = config.loading_tasks as usize * config.loading_window * config.hosts.len();
    let reading_back = (requests.saturating_mul(config.batch_size) as u64).saturating_mul(clients);
    workload.max(reading_back.min(config.spec.records()))
}
