//! The latency of each kind of operation: the key `latency_by_kind_us` of `summary.json`.

use std::collections::BTreeMap;

use batchkv_workload::Kind;
use serde::{Deserialize, Serialize};

use crate::measurement::latency::{Latencies, LatencyMicros};

/// The operations of one kind in the measured window.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct KindLatency {
    ops: u64,
    #[serde(flatten)]
    pub(super) micros: LatencyMicros,
}

/// The kinds that occur in `latencies`, by their names in a mix.
pub(super) fn by_kind(latencies: &Latencies) -> BTreeMap<String, KindLatency> {
    let of_kind = |kind: Kind| {
        let totals = latencies.of_kind(kind)?;
        let latency = KindLatency {
            ops: totals.len(),
            micros: LatencyMicros::of(totals)?,
        };
        Some((kind.name().to_owned(), latency))
    };
    Kind::ALL.into_iter().filter_map(of_kind).collect()
}
