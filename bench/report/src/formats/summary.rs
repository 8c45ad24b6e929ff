//! `summary.json`: the same for a client and for a whole run.

use std::collections::BTreeMap;

use batchkv_workload::Kind;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::bridge_cpu::BridgeCpu;
use super::busiest_threads::BusiestThread;
use super::deployment::{Deployment, Testbed};
use super::flags::Flags;
use super::kind_latency::{KindLatency, by_kind};
use super::limits::{Bottleneck, ConnectionAdvice};
use super::nodes::{NodeUsage, Role};
use super::series::Series;
use super::server_cpu::ServerCpu;
use crate::formats::host::Host;
use crate::formats::server_report::ServerReport;
use crate::history::audit::Audit;
use crate::history::increments::IncrementAudit;
use crate::history::linearizability::Linearizability;
use crate::history::member_reads::MemberReads;
use crate::history::violation::Violation;
use crate::measurement::clock_offset::Offset;
use crate::measurement::cluster_figures::ClusterFigures;
use crate::measurement::counts::{Counts, Kinds, Offered};
use crate::measurement::latency::{Latencies, LatencyMicros, LatencyPart};
use crate::measurement::pauses::Pauses;
use crate::verdict::{CheckedRule, Finding, Verdict, is_store_on_loopback};

/// Version of the file; it changes when a key changes its meaning or goes away.
pub const FORMAT_VERSION: u32 = 2;
/// The launcher adds these keys after its merge, and no other file has their values.
const LAUNCHER_KEYS: [&str; 5] = ["hardware", "store", "server_args", "projection", "programs"];

/// What a run came to. Rates and counts are of the measured window unless they say otherwise; an
/// operation counts when its answer was decoded. Files of older programs lack some of the fields.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// [`FORMAT_VERSION`].
    pub format_version: u32,
    /// The run's id, which all its clients and files have; new for each run.
    pub run: String,
    pub verdict: Verdict,
    /// Sentences: what was expected, what was seen, what to do.
    pub reasons: Vec<String>,
    /// The reasons with the rules that gave them.
    pub findings: Vec<Finding>,
    /// Every rule: what came of it, on how much it looked.
    pub checked: Vec<CheckedRule>,
    pub ops_per_sec: f64,
    pub reads_per_sec: f64,
    pub writes_per_sec: f64,
    /// Gets that found a value, of all gets; null without gets.
    pub hit_rate: Option<f64>,
    /// Values that were checked, from the first to the last request.
    pub verified: u64,
    /// Values that were wrong or stale, from the first to the last request.
    pub verify_failures: u64,
    /// Operations that were refused, from the first to the last request.
    pub errors: u64,
    /// Operations without answer, from the first to the last request.
    pub unknown_ops: u64,
    /// Length of the measured window.
    pub measured_secs: f64,
    /// When operations began, in words: a closed loop and its window, or an open one and its schedule.
    pub pacing: String,
    /// Per operation, from its generation to its answer's decoding, see [`LatencyPart::Total`]; null when
    /// nothing was measured. In an open loop this is the response time, from the intended start.
    pub latency_us: Option<LatencyMicros>,
    /// The parts of that; their means add up to its mean.
    pub latency_parts_us: Option<LatencyParts>,
    /// Operations generated and not yet answered, on average.
    pub in_progress_mean: f64,
    /// These over throughput times mean latency: 1 by Little's law, but for the window's ends. Null when
    /// nothing was measured.
    pub littles_law_ratio: Option<f64>,
    /// An open loop's arrivals; null for a closed loop.
    pub offered: Option<Offered>,
    pub per_server: Vec<ServerFigures>,
    /// Null where the servers are in no cluster.
    pub cluster: Option<ClusterFigures>,
    /// Null unless run-cluster.sh has started the programs.
    pub deployment: Option<Deployment>,
    /// Over all connections, framing included.
    pub bytes_sent: u64,
    pub bytes_received: u64,
    /// What of these bytes is neither key nor value; null when nothing was measured.
    pub framing_bytes: Option<Framing>,
    /// Answers that referred to a value in their frame; null without --dedup-answers.
    pub reference_answers: Option<u64>,
    /// What the recorded histories came to; null without --check-linearizability.
    pub linearizability: Option<Linearizability>,
    /// What became of acknowledged writes; null without --audit.
    pub audit: Option<Audit>,
    /// The audit of increments; absent if the mix has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub increments: Option<IncrementAudit>,
    /// Where the load's skew limits the run; null with a single server.
    pub hottest_server: Option<Hottest>,
    pub counts: Counts,
    /// What each node used that could be looked at.
    pub nodes: Vec<NodeUsage>,
    /// The part of the window, 0 to 1, that the busiest worker thread was busy; null when it is not known.
    pub busiest_worker: Option<f64>,
    /// The client's clock against that of client 0, whose times are in these files; the bound is the
    /// greatest of all clients.
    pub clock: Offset,
    /// The faults that run-cluster.sh injected, and their effects. It adds them itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub events: Option<Value>,
    /// Clients that are in these figures.
    pub clients: u32,
    /// Name and value of all that defines the workload, and its fingerprint.
    pub workload: BTreeMap<String, String>,
    /// What the run was done with, by the names of its flags; the launcher's `command.txt` repeats it.
    pub flags: Flags,
    pub host: Host,
    /// The source's commit.
    pub commit: String,
    /// This and the next field follow from the others. Each judgement sets them anew, so they are never read from a file.
    #[serde(skip_deserializing)]
    pub bottleneck: Option<Bottleneck>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub connection_advice: Option<ConnectionAdvice>,
    /// One for each program that names its threads, the busiest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub busiest_threads: Vec<BusiestThread>,
    /// The total latency of each kind of operation, by its name in a mix.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub latency_by_kind_us: BTreeMap<String, KindLatency>,
    /// The share of the measured window's operations that another store has failed, if it has failed any in the run.
    /// The other stages repeat their failed operations, so a share of the whole run would be too high.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_share: Option<f64>,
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
    /// Only a merged summary has it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub server_cpu: Vec<ServerCpu>,
    /// Only a merged summary of a run with bridges has it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bridge_cpu: Vec<BridgeCpu>,
    /// The keys that the launcher has added to an earlier summary of the same run.
    #[serde(flatten, skip_deserializing)]
    pub launcher_keys: Map<String, Value>,
}

/// See [`LatencyPart`].
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct LatencyParts {
    pub fill: LatencyMicros,
    pub queue: LatencyMicros,
    pub service: LatencyMicros,
    /// The servers' share of the service time and the network's; absent without --server-time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<LatencyMicros>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<LatencyMicros>,
}

/// Bytes on the wire beside keys and values. A read-modify-write asks twice.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Framing {
    /// Sent, for each operation.
    pub(crate) per_operation: f64,
    /// Received, for each answer.
    pub(crate) per_answer: f64,
}

impl Framing {
    /// From all bytes of framing, sent and received, and what they framed.
    pub fn new(sent: u64, received: u64, counts: &Counts) -> Option<Self> {
        let asked = counts.asked();
        (asked > 0).then(|| Self {
            per_operation: sent as f64 / asked as f64,
            per_answer: received as f64 / asked as f64,
        })
    }
}

/// The server that most operations went to.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Hottest {
    /// Its index.
    pub(crate) server: usize,
    /// Of all operations, 0 to 1.
    share: f64,
    /// Throughput when this server is at its limit, over that of an evenly spread load: at most 1.
    pub(crate) ceiling: f64,
}

impl Hottest {
    /// Of the servers of a run; `None` when it had one, or no operations.
    pub fn of(parts: &[ServerFigures]) -> Option<Self> {
        let by_share = |a: &(usize, f64), b: &(usize, f64)| a.1.total_cmp(&b.1);
        let shares = parts.iter().map(|part| part.share).enumerate();
        let (server, share) = shares.max_by(by_share)?;
        (parts.len() > 1 && share > 0.0).then(|| Self {
            server,
            share,
            ceiling: 1.0 / (share * parts.len() as f64),
        })
    }
}

/// One server's part in the run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ServerFigures {
    pub address: String,
    pub(crate) ops_per_sec: f64,
    /// Median over the window's seconds.
    pub(crate) median_ops_per_sec: f64,
    /// Of all operations, 0 to 1.
    pub(crate) share: f64,
    /// What the chooser's probabilities and the partitions' owners make of it; null with a
    /// single server, and where it changes during the run.
    #[serde(default)]
    pub expected_share: Option<f64>,
    /// Of the partitions, 0 to 1, on average of the window's begin and the run's end: those that it owned, or led. Null
    /// when no worker could tell.
    #[serde(default)]
    pub partitions_share: Option<f64>,
    /// What the server answered, from the first to the last request.
    pub answered: Kinds,
    /// What it was sent and did not answer, from the first to the last request.
    pub unknown: Kinds,
    /// The server's engine and commit; with a data directory the sync policy and the kind of its file system. Empty when it does
    /// not tell them.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// What the server told of itself; null when it does not answer such questions.
    pub told: Option<ServerReport>,
}

impl Summary {
    /// Names run and client, or `all`, in every file.
    pub fn stamp(&self) -> String {
        match self.flags.client() {
            Some((index, _)) => format!("{}.{index}", self.run),
            None => format!("{}.all", self.run),
        }
    }

    /// The testbed, if the run's links were emulated.
    pub(crate) fn testbed(&self) -> Option<&Testbed> {
        self.deployment.as_ref()?.testbed.as_ref()
    }

    /// The name of another store, with the version that it tells. `None` for batchkv's own protocol.
    pub(crate) fn store_name(&self) -> Option<String> {
        let name = self.flags.store_name()?;
        let mut servers = self.per_server.iter();
        Some(match servers.find_map(|it| it.settings.get("store")) {
            Some(version) => format!("{name} ({version})"),
            None => name.to_owned(),
        })
    }

    /// Whether the run has bridges and `--colocate` on real nodes. Programs then share a machine if their nodes have the same name.
    pub(crate) fn is_colocated_with_bridges(&self) -> bool {
        let is_colocated = self.deployment.as_ref().is_some_and(|it| it.colocated);
        let mut servers = self.per_server.iter();
        let is_on_loopback = servers.any(|it| is_store_on_loopback(&it.address));
        self.flags.is_bridged() && is_colocated && !is_on_loopback && self.testbed().is_none()
    }

    /// Takes the window's latencies; throughput and operations in progress must be there.
    pub fn take_latencies(&mut self, latencies: &Latencies) {
        self.latency_us = latencies.micros(LatencyPart::Total);
        self.latency_by_kind_us = by_kind(latencies);
        let parts = [LatencyPart::Fill, LatencyPart::Queue, LatencyPart::Service];
        let parts = parts.map(|part| latencies.micros(part));
        self.latency_parts_us = match parts {
            [Some(fill), Some(queue), Some(service)] => Some(LatencyParts {
                fill,
                queue,
                service,
                server: latencies.micros(LatencyPart::Server),
                network: latencies.micros(LatencyPart::Network),
            }),
            _ => None,
        };
        self.littles_law_ratio = self.latency_us.map(|latency| {
            // An open loop's latencies are of what arrived in the window, whenever it was answered.
            let operations = latencies.of(LatencyPart::Total).len() as f64;
            let expected = operations / self.measured_secs.max(1.0) * latency.mean / 1e6;
            // As many digits as such a figure is worth.
            (self.in_progress_mean / expected * 1e4).round() / 1e4
        });
    }

    /// The part of the window, 0 to 1, in which the busiest thread of any server was busy.
    pub(crate) fn busiest_server_thread(&self) -> Option<f64> {
        let reports = self.per_server.iter().filter_map(|server| server.told);
        let named = self.busiest_threads.iter();
        reports
            .filter_map(|report| report.busiest_thread)
            .chain(named.filter(|it| it.role == Role::Server).map(|it| it.busy))
            .reduce(f64::max)
    }

    /// Takes the share of failed operations from the seconds of a run in which another store has failed some.
    pub fn take_failures(&mut self, series: &Series) {
        let rows = || series.rows.iter();
        let failed: u64 = rows().map(|row| row.errors + row.trouble.unknown).sum();
        let ended = failed + rows().map(|row| row.ops()).sum::<u64>();
        self.failed_share = (ended > 0).then(|| failed as f64 / ended as f64);
    }

    /// The latency of each kind of operation, in the order of a mix.
    pub(crate) fn kind_latencies(&self) -> impl Iterator<Item = (&'static str, LatencyMicros)> {
        let known = |name: &'static str| Some((name, self.latency_by_kind_us.get(name)?.micros));
        Kind::ALL.map(Kind::name).into_iter().filter_map(known)
    }

    /// The text of `summary.json`.
    pub(crate) fn to_json(&self) -> String {
        let json = serde_json::to_string_pretty(self);
        json.expect("maps with text keys and plain values have no encoding that fails") + "\n"
    }

    /// Reads the text of `summary.json`.
    pub(crate) fn from_json(text: &str) -> Result<Self, String> {
        let summary: Self = serde_json::from_str(text).map_err(|error| error.to_string())?;
        if summary.format_version != FORMAT_VERSION {
            let version = summary.format_version;
            return Err(format!(
                "its format_version is {version} instead of {FORMAT_VERSION}"
            ));
        }
        Ok(summary)
    }
}

/// Reads the launcher's keys from the text of `summary.json`.
pub(crate) fn launcher_keys(text: &str) -> Result<Map<String, Value>, String> {
    let mut keys: Map<String, Value> =
        serde_json::from_str(text).map_err(|error| error.to_string())?;
    keys.retain(|key, _| LAUNCHER_KEYS.contains(&key.as_str()));
    Ok(keys)
}

#[cfg(test)]
#[path = "summary_tests.rs"]
pub(crate) mod tests;
