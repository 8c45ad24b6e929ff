//! Looks during the load for records that an earlier run has left, and that this run does not load again.

use batchkv_report::verdict::Leftover;
use batchkv_workload::Kind;

use crate::command::config::Config;

/// The records that are asked for at each place, since the earlier run may have deleted some.
const SAMPLE: u64 = 4;
/// A store counts as larger if it has this part of `--records` more. A few earlier inserts change no figure.
const SURPLUS_PART: u64 = 4;

/// The records that worker `index` asks for. One worker's look is enough, and a cache keeps what it likes.
pub(super) fn sought(config: &Config, index: usize) -> Vec<u64> {
    let mut sought = Vec::new();
    if config.cache || config.position.client > 0 || index > 0 {
        return sought;
    }
    let records = config.spec.records();
    if has_inserts(config) {
        sought.extend(records..records + SAMPLE);
    }
    // Without a load, the run has its finding already.
    if config.load {
        let first = records + records / SURPLUS_PART;
        sought.extend(first..first + SAMPLE);
    }
    sought
}

/// What it means that a sought record is there.
pub(crate) fn found(config: &Config, record: u64) -> Leftover {
    if has_inserts(config) && record < config.spec.records() + SAMPLE {
        return Leftover::Inserted(record);
    }
    Leftover::Surplus(record)
}

fn has_inserts(config: &Config) -> bool {
    config.spec.mix().share(Kind::Insert) > 0.0
}
