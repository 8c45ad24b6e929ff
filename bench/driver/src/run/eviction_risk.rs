//! Finds that a run could make a cache evict the user's other records. No `--key-prefix` protects those.

use batchkv_targets::CacheUsage;

use crate::command::config::Config;
use crate::load::survey::ValueLengths;
use crate::load::task_set::READ_BACK_MAX;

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
    pub(super) own_lengths: ValueLengths,
    /// The lengths of the values that earlier runs have left at the run's keys.
    pub(super) earlier_lengths: ValueLengths,
    /// Whether the run replaces the earlier values before it reads any.
    pub(super) has_load: bool,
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
        let memory = |count: u64, bytes: f64| count as f64 * (SIZE_FACTOR * bytes + OVERHEAD_BYTES);
        let bytes = memory(records, self.record_bytes) + memory(buffered, self.reply_bytes());
        // Each size class that the values reach may leave most of a page unused.
        let unused_bytes = self.new_size_classes().min(records as f64) * cache.page_bytes as f64;
        bytes + unused_bytes > cache.free_bytes as f64
    }

    /// A run without a load may read longer values than it writes, and the longest one may be at the hottest key.
    fn reply_bytes(self) -> f64 {
        let earlier_bytes = self.earlier_lengths.bytes_max;
        if !self.has_load && earlier_bytes > self.own_lengths.bytes_max {
            self.record_bytes.max(earlier_bytes as f64)
        } else {
            self.record_bytes
        }
    }

    /// The size classes that an earlier run has reached have their pages already.
    fn new_size_classes(self) -> f64 {
        let overlap = ValueLengths {
            bytes_min: self
                .own_lengths
                .bytes_min
                .max(self.earlier_lengths.bytes_min),
            bytes_max: self
                .own_lengths
                .bytes_max
                .min(self.earlier_lengths.bytes_max),
        };
        further_size_classes(self.own_lengths) - further_size_classes(overlap)
    }
}

/// The number of memcached's size classes that the values reach, besides the first one.
fn further_size_classes(lengths: ValueLengths) -> f64 {
    let size = |value_bytes: u64| value_bytes as f64 + OVERHEAD_BYTES;
    let ratio = size(lengths.bytes_max) / size(lengths.bytes_min);
    ratio.log(SIZE_FACTOR).ceil().max(0.0)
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
