//! Looks before the first write whether the run's keys hold values that no benchmark wrote.

use batchkv_protocol::record::parse_number;
use batchkv_targets::SampledRecord;
use batchkv_workload::counters::{self, FIRST_RECORD};
use batchkv_workload::{Kind, Spec, ValueFormat, keys};

use super::size_classes::SizeClasses;
use crate::command::config::Config;

/// The checksum of a shorter value has at most two bytes, so a user's value may pass it by chance.
const PROVEN_BYTES_MIN: usize = 5;
/// The records that a request should cover. With more, a store would have to buffer much of an earlier run's long values.
const BATCH_BYTES: f64 = 128_000.0;
/// Only the run's own batches may be longer.
const BATCH_SIZE_MAX: usize = 1024;

/// Records whose values no benchmark wrote, and the number of the others.
#[derive(Debug, Clone, Default)]
pub(crate) struct UserRecords {
    pub(crate) count: u64,
    pub(crate) lowest: Option<u64>,
    /// Present if some records count only because the store did not show them.
    pub(crate) read_failure: Option<String>,
    /// The records with a value of an earlier run.
    pub(crate) of_benchmark: u64,
    /// The earlier records whose length is between this run's mean and maximum. Overwriting them needs no new memory.
    pub(crate) reusable: u64,
    /// The sizes of the earlier runs' values.
    pub(crate) earlier_sizes: SizeClasses,
}

impl UserRecords {
    pub(super) fn add(&mut self, record: u64) {
        self.merge(Self {
            count: 1,
            lowest: Some(record),
            ..Self::default()
        });
    }

    pub(super) fn add_of_benchmark(&mut self, spec: &Spec, value: &[u8]) {
        // memcached cannot reuse the memory of a much longer value, because that belongs to another size class.
        let sizes = spec.value_sizes();
        let is_reusable =
            value.len() as f64 >= sizes.bytes_mean() && value.len() <= sizes.bytes_max();
        self.of_benchmark += 1;
        self.reusable += u64::from(is_reusable);
        self.earlier_sizes.insert(value.len());
    }

    pub(super) fn add_unread(&mut self, record: u64, reason: impl FnOnce() -> String) {
        self.add(record);
        self.read_failure.get_or_insert_with(reason);
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.count += other.count;
        self.of_benchmark += other.of_benchmark;
        self.reusable += other.reusable;
        self.earlier_sizes.0 |= other.earlier_sizes.0;
        self.read_failure = self.read_failure.take().or(other.read_failure);
        self.lowest = self.lowest.into_iter().chain(other.lowest).min();
    }
}

/// Whether the run writes the records below `--records`, and not only new ones.
pub(crate) fn overwrites_records(config: &Config) -> bool {
    let has = |kind| config.spec.mix().share(kind) > 0.0;
    let writes = [
        Kind::Update,
        Kind::ReadModifyWrite,
        Kind::CompareAndSet,
        Kind::Delete,
    ];
    // A check of histories ends with puts, and a cache's misses cause puts.
    config.load || config.cache || config.watch_list.is_some() || writes.into_iter().any(has)
}

/// Gets in a request. With the batches of a run for latencies, the survey of a distant store would take minutes.
pub(super) fn batch_size(config: &Config) -> usize {
    let fitting = (BATCH_BYTES / config.spec.record_bytes()) as usize;
    config.batch_size.max(fitting.min(BATCH_SIZE_MAX))
}

/// Whether a run of the benchmark has left this value in this record.
pub(super) fn is_of_benchmark(spec: &Spec, record: u64, value: &[u8]) -> bool {
    if record >= FIRST_RECORD {
        return is_counter(value);
    }
    has_checksum(spec, spec.keys().key(record).hash(), value)
}

/// Whether a run of the benchmark has left this record, with any prefix or style of keys.
pub(crate) fn is_sample_of_benchmark(spec: &Spec, record: &SampledRecord) -> bool {
    is_counter(&record.value)
        || has_checksum(spec, keys::hash(record.key.as_bytes()), &record.value)
}

fn is_counter(value: &[u8]) -> bool {
    parse_number(value).and_then(counters::increments).is_some()
}

/// Whether the value has a benchmark's checksum. A value below [`PROVEN_BYTES_MIN`] passes only if this run writes values that short.
fn has_checksum(spec: &Spec, key_hash: u64, value: &[u8]) -> bool {
    if value.len() < PROVEN_BYTES_MIN.min(spec.value_sizes().bytes_min()) {
        return false;
    }
    let formats = [ValueFormat::Binary, ValueFormat::Text];
    formats
        .into_iter()
        .any(|format| format.check(key_hash, value).is_ok())
}
