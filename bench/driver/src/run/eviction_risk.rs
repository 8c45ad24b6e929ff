//! Finds that a run could make a cache evict the user's other records. No `--key-prefix` protects those.

use batchkv_targets::CacheUsage;

use crate::command::config::Config;
use crate::load::size_classes::{GROWTH_FACTOR, OVERHEAD_BYTES, SizeClasses};
use crate::load::task_set::READ_BACK_MAX;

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
    pub(super) own_sizes: SizeClasses,
    /// The sizes of the values that earlier runs have left at the run's keys.
    pub(super) earlier_sizes: SizeClasses,
    /// Whether the run replaces the earlier values before it reads any.
    pub(super) has_load: bool,
}

/// An estimate of a run's memory that exceeds the free memory of a cache.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shortage {
    pub(super) records_bytes: f64,
    pub(super) replies_bytes: f64,
    pub(super) free_bytes: f64,
}

impl MemoryDemand {
    /// `None` if the run fits into the cache.
    pub(super) fn shortage(self, cache: CacheUsage) -> Option<Shortage> {
        // Even an overwrite allocates the new record before it frees the old one.
        let overwrite = self.written_keys.min(1);
        let records = self
            .written_keys
            .saturating_sub(self.reusable_keys)
            .max(overwrite);
        let buffered = u64::from(cache.counts_buffers) * self.operations_in_flight;
        // A store rounds each record up to its size class.
        let memory =
            |count: u64, bytes: f64| count as f64 * (GROWTH_FACTOR * bytes + OVERHEAD_BYTES);
        // memcached allocates a whole page for each new size class.
        // The first page is not counted, because `free_bytes` excludes a quarter of the cache's limit.
        let new_classes = self.own_sizes.count_missing_from(self.earlier_sizes);
        let unused_pages = u64::from(new_classes.saturating_sub(1)).min(records);
        let estimate = Shortage {
            records_bytes: memory(records, self.record_bytes)
                + (unused_pages * cache.page_bytes) as f64,
            replies_bytes: memory(buffered, self.reply_bytes()),
            free_bytes: cache.free_bytes as f64,
        };
        (estimate.records_bytes + estimate.replies_bytes > estimate.free_bytes).then_some(estimate)
    }

    /// A run without a load reads the values of earlier runs, and the longest one may be at the hottest key.
    fn reply_bytes(self) -> f64 {
        if self.has_load {
            self.record_bytes
        } else {
            self.record_bytes.max(self.earlier_sizes.bytes_max())
        }
    }
}

/// Estimates the most operations that all clients together have in flight, from the calibration to the end of the run.
pub(super) fn operations_in_flight(config: &Config) -> u64 {
    workload_in_flight(config).max(read_back_in_flight(config))
}

fn workload_in_flight(config: &Config) -> u64 {
    let clients = u64::from(config.position.clients);
    let mut per_client = config.in_flight_max();
    if let Some(offer) = config.offer {
        let secs = (config.warmup_secs + config.measured_secs) as f64;
        per_client = per_client.min((offer.ops_per_sec * secs) as u64);
    }
    let in_flight = per_client.saturating_mul(clients);
    // `--operations` limits neither a calibration nor a warm-up.
    match config.operations {
        Some(operations) if !config.has_calibration && config.warmup_secs == 0 => {
            in_flight.min(operations)
        }
        _ => in_flight,
    }
}

fn read_back_in_flight(config: &Config) -> u64 {
    if !config.verify {
        return 0;
    }
    let requests = config.loading_tasks as usize * config.loading_window * config.hosts.len();
    let mut per_client = requests.saturating_mul(config.batch_size);
    if !config.audit {
        per_client = per_client.min(READ_BACK_MAX);
    }
    let clients = u64::from(config.position.clients);
    (per_client as u64)
        .saturating_mul(clients)
        .min(config.spec.records())
}
