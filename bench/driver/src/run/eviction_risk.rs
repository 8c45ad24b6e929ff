//! Finds that a run's records could make a cache evict the user's other records. No `--key-prefix` protects those.

use batchkv_targets::CacheUsage;

/// A store needs more memory than the keys and values have. memcached rounds up by a quarter, and Redis adds up to 100 bytes.
const SIZE_FACTOR: f64 = 1.25;
const OVERHEAD_BYTES: f64 = 100.0;

/// The keys that a run may write, according to its survey.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SurveyedKeys {
    pub(super) count: u64,
    /// Those that hold a value of an earlier run.
    pub(super) of_benchmark: u64,
}

/// The number of records at other keys than the run's, if there are any and the run's records may not fit beside them.
pub(super) fn endangered_records(
    cache: CacheUsage,
    keys: SurveyedKeys,
    record_bytes: f64,
) -> Option<u64> {
    let needed_bytes = keys.count as f64 * (SIZE_FACTOR * record_bytes + OVERHEAD_BYTES);
    let others = cache.records.saturating_sub(keys.of_benchmark);
    (others > 0 && needed_bytes > cache.free_bytes as f64).then_some(others)
}
