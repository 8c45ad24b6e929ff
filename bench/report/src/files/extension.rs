//! The keys of `summary.json` for which [`Summary`](super::summary::Summary) has no field. Users can build that struct, so it gets none.

use std::collections::BTreeMap;

use batchkv_workload::Kind;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::bridge_cpu::BridgeCpu;
use super::busiest_threads::{BusiestThread, one_per_program};
use super::series::Series;
use super::server_cpu::ServerCpu;
use crate::history::history_row::PlacedRow;
use crate::history::member_reads::MemberReads;
use crate::history::violation::Violation;
use crate::measurement::latency::{Latencies, LatencyMicros};
use crate::measurement::pauses::Pauses;

/// See the module. Files of older programs lack some of the fields.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SummaryExtension {
    /// One for each program that names its threads, the busiest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub busiest_threads: Vec<BusiestThread>,
    /// The total latency of each kind of operation, by its name in a mix.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub latency_by_kind_us: BTreeMap<String, KindLatency>,
    /// The share of the measured window's operations that another store has failed, if it has failed any in the run.
    /// The other stages repeat their failed operations, so a share of the whole run would be too high.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) failed_share: Option<f64>,
    /// Whether another store has closed a connection with unanswered operations, or the client has left a silent member.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_hang_ups: bool,
    /// Whether another store has answered an operation with an error that leaves its outcome unknown.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_error_replies: bool,
    /// Whether the store has caused the finding `failed` by ceasing to serve. A refused load, a slow store and the client do not count.
    /// With bridges, the merge clears this flag only if it blames a bridge.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_store_failed: bool,
    /// Whether another store has executed a pipeline in a wrong order. That sets `has_store_failed`, too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_wrong_order: bool,
    /// Whether the study `check` has ended the audit at its time limit.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_partial_audit: bool,
    /// Present in a run with events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pauses: Option<Pauses>,
    /// Present if members were read. Of several clients only the first reads them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member_reads: Option<MemberReads>,
    /// The operations that prove a wrong answer of the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub violation: Option<Violation>,
    /// A client's only: the column `member` of `history.csv`.
    #[serde(skip)]
    pub history_members: Vec<Option<u16>>,
    /// A client's only: the rows of `member_history.csv`.
    #[serde(skip)]
    pub member_history: Option<Vec<PlacedRow>>,
    /// Only a merged summary has it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) server_cpu: Vec<ServerCpu>,
    /// Only a merged summary of a run with bridges has it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) bridge_cpu: Vec<BridgeCpu>,
    /// Those of [`LAUNCHER_KEYS`] that an earlier summary of the same run had.
    #[serde(flatten, skip_deserializing)]
    pub(super) launcher_keys: Map<String, Value>,
}

/// The launcher adds these keys after its merge, and no other file has their values.
const LAUNCHER_KEYS: [&str; 5] = ["hardware", "store", "server_args", "projection", "programs"];

/// Reads the launcher's keys from the text of `summary.json`.
pub(super) fn launcher_keys(text: &str) -> Result<Map<String, Value>, String> {
    let mut keys: Map<String, Value> =
        serde_json::from_str(text).map_err(|error| error.to_string())?;
    keys.retain(|key, _| LAUNCHER_KEYS.contains(&key.as_str()));
    Ok(keys)
}

/// The operations of one kind in the measured window.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KindLatency {
    pub ops: u64,
    #[serde(flatten)]
    pub micros: LatencyMicros,
}

impl SummaryExtension {
    /// `latencies` are those of the whole window.
    pub fn new(threads: Vec<BusiestThread>, latencies: &Latencies) -> Self {
        let of_kind = |kind: Kind| {
            let totals = latencies.of_kind(kind)?;
            let latency = KindLatency {
                ops: totals.len(),
                micros: LatencyMicros::of(totals)?,
            };
            Some((kind.name().to_owned(), latency))
        };
        Self {
            busiest_threads: one_per_program(threads),
            latency_by_kind_us: Kind::ALL.into_iter().filter_map(of_kind).collect(),
            ..Self::default()
        }
    }

    /// Takes the share of failed operations from the seconds of a run in which another store has failed some.
    pub fn take_failures(&mut self, series: &Series) {
        let rows = || series.rows.iter();
        let failed: u64 = rows().map(|row| row.errors + row.trouble.unknown).sum();
        let ended = failed + rows().map(|row| row.ops()).sum::<u64>();
        self.failed_share = (ended > 0).then(|| failed as f64 / ended as f64);
    }

    /// Reads its keys from the text of `summary.json`.
    ///
    /// # Errors
    /// When the text is no JSON, or a key has another type.
    pub fn from_json(text: &str) -> Result<Self, String> {
        serde_json::from_str(text).map_err(|error| error.to_string())
    }

    /// In the order of a mix.
    pub(super) fn kinds(&self) -> impl Iterator<Item = (&'static str, LatencyMicros)> {
        let known = |name: &'static str| Some((name, self.latency_by_kind_us.get(name)?.micros));
        Kind::ALL.map(Kind::name).into_iter().filter_map(known)
    }
}
