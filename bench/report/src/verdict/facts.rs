//! The facts of a run that the rules judge.

use std::time::Duration;

use batchkv_telemetry::Usage;
use batchkv_workload::{Mix, SkewSample};
use hdrhistogram::Histogram;

use super::examples::Example;
use crate::history::audit::Audit;
use crate::history::increments::IncrementAudit;
use crate::history::member_reads::MemberReads;
use crate::history::violation::Violation;
use crate::measurement::clock_offset::Rate;
use crate::measurement::cluster_figures::ClusterFigures;
use crate::measurement::counts::{Account, Checks, Counts, Kinds, Offered};
use crate::measurement::latency::LatencyMicros;

/// The facts of one client's run.
#[derive(Debug, Clone)]
pub struct Facts {
    /// The counts of the measured window.
    pub counts: Counts,
    pub mix: Mix,
    /// The mean number of operations that wait to be sent or answered, where reads and writes are answered separately, as in a
    /// cluster. With compare-and-sets it is a part of that number; else 0.
    pub answered_apart: u64,
    /// The ranks that the client's streams draw.
    pub skew: SkewSample,
    /// Whether this run's clients loaded every record before the first read.
    pub loaded: bool,
    /// Whether the store may evict records.
    pub is_cache: bool,
    pub verify: bool,
    /// Whether it is known for each get without a value if that result can be correct.
    pub misses_judged: bool,
    /// The number of records that were written or deleted, by worker.
    pub written: u64,
    /// The checks from the first to the last request.
    pub checks: Checks,
    /// The first faults of each kind.
    pub examples: Vec<Example>,
    pub accounts: Vec<Account>,
    /// Whether another store is measured. The client's own relay then reports the counts of the accounts.
    pub is_relayed: bool,
    /// The number of the store's servers, if the client reaches them through a bridge.
    pub bridged_servers: Option<usize>,
    /// The operations of all connections and clients that the other store counted during the run, if it counts them.
    pub store_executed: Option<Kinds>,
    /// `None` if the servers are in no cluster.
    pub cluster: Option<ClusterFigures>,
    /// The failures, as sentences.
    pub failures: Vec<String>,
    pub interrupted: bool,
    /// Seconds between the system clock and the steady clock that measured, at the end of the run.
    pub wall_strayed_secs: f64,
    pub stalls: Stalls,
    /// `None` if the consistency levels allow stale reads.
    pub stale_reads: Option<StaleReads>,
    /// The sampled delays of the window, by program: the client, then the servers.
    pub delays: Vec<(String, Delays)>,
    /// The clocks of the servers and of client 0.
    pub clocks: Vec<ClockComparison>,
    /// The offered load; present in an open loop.
    pub offered: Option<Offered>,
    /// An operation's latency; `None` when nothing was measured.
    pub latency_us: Option<LatencyMicros>,
    /// Whether servers answer repeated operations of a frame once.
    pub repeated_answers: bool,
    /// Whether servers run on the client's machine on purpose.
    pub shares_machine: bool,
    /// The part of the window, 0 to 1, in which the busiest worker's thread was busy; `None` when it is not known.
    pub busiest_worker: Option<f64>,
    pub servers: Vec<ObservedServer>,
    /// The cores that a container allows the client, and those that were used of them in the window; `None` without a limit.
    pub container_cores: Option<(f64, f64)>,
    /// Whether another store may evict records without telling it.
    pub hides_evictions: bool,
    /// Whether another store has moved keys between its servers.
    pub has_moved_keys: bool,
    /// Whether the run expects that a server of another store goes down and returns.
    pub may_restart: bool,
    /// A record that was there before the load, and that the run does not load.
    pub leftover: Option<Leftover>,
    /// Present if another store has recovered from its planned faults, and the audit has run.
    pub failed_operations: Option<FailedOperations>,
}

impl Facts {
    /// The operations of the whole run whose outcome is unknown.
    pub fn unknown_operations(&self) -> u64 {
        self.accounts.iter().map(|it| it.unknown.total()).sum()
    }
}

/// The refused operations and those of unknown outcome, in a run with events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FailedOperations {
    /// Those during a planned fault, or within `recovery_secs` after its end.
    pub planned: u64,
    pub unplanned: u64,
    pub recovery_secs: u64,
}

/// A record of an earlier run, by its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leftover {
    /// One of the first that this run inserts.
    Inserted(u64),
    /// One that lies far above the run's records.
    Surplus(u64),
}

/// The facts of all clients together.
#[derive(Debug, Clone)]
pub(crate) struct RunFacts {
    /// What does not belong together in the files of clients and servers, as sentences; `None` if none were read, or they
    /// have no run id.
    pub(crate) misfits: Option<Vec<String>>,
    /// Operations answered in each second of the window.
    pub(crate) ops: Vec<u64>,
    /// The clients' windows.
    pub(crate) windows: Vec<Window>,
    pub(crate) measured_secs: f64,
    pub(crate) is_open_loop: bool,
    /// The total latency of each measured operation.
    pub(crate) latency_nanos: Histogram<u64>,
    /// The mean number of operations in progress, which the client counts directly, divided by throughput times mean latency.
    /// In an open loop the arrival rate replaces the throughput. `None` when nothing was measured.
    pub(crate) littles_law_ratio: Option<f64>,
    /// The number of operations in the recorded histories that were checked; `None` when none were recorded. It is 0
    /// if no read followed a write.
    pub(crate) histories: Option<u64>,
    /// A recorded history that is not linearizable, as text.
    pub(crate) violation: Option<String>,
    /// The number of records with deletes. The histories leave out their gets that found nothing.
    pub(crate) deleted_records: u64,
    /// `None` if no member was read.
    pub(crate) member_reads: Option<MemberReads>,
    /// The first stale read of a member, unless the store allows those.
    pub(crate) member_violation: Option<Violation>,
    /// The outcome of the audit of acknowledged writes; `None` when it was not asked for.
    pub(crate) audit: Option<Audit>,
    /// `None` if the mix has no increments.
    pub(crate) increments: Option<IncrementAudit>,
    pub(crate) machines: Vec<Machine>,
    /// Whether the links are those of a testbed, which is built to fill them.
    pub(crate) has_emulated_links: bool,
    /// The servers that told how much they served in the window.
    pub(crate) served: Vec<ServedRate>,
}

/// A server's operations a second in the window.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ServedRate {
    pub(crate) address: String,
    /// By the counts of all clients.
    pub(crate) answered: f64,
    /// By the server's own counts and clock.
    pub(crate) served: f64,
    /// What both may differ by, because they look at slightly different moments.
    pub(crate) slack: f64,
}

/// The resources of a machine in the window.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Machine {
    /// The name that reasons use: `client-node1`, `the servers' machines`.
    pub(crate) name: String,
    /// `None` when there are no samples of the window.
    pub(crate) usage: Option<Usage>,
    /// The cores that the run's own programs used there, on average.
    pub(crate) own_cores: f64,
}

/// When a client measured, by client 0's clock.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Window {
    pub(crate) client: String,
    /// The start, in seconds since 1970.
    pub(crate) start_secs: f64,
    /// The error bound of the start.
    pub(crate) bound_secs: f64,
}

/// The result of comparing sampled reads with the writes of all workers of a client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StaleReads {
    /// The reads that were sent after a write was acknowledged.
    pub compared: u64,
    pub stale: u64,
    /// The first stale read, as text.
    pub example: Option<String>,
    /// [`COMPARED_MIN`](Self::COMPARED_MIN) reads were answered within this time of their write's sending; `None` with fewer.
    pub resolution: Option<Duration>,
}

impl StaleReads {
    /// With fewer compared reads a store may pass by chance.
    pub const COMPARED_MIN: usize = 100;
}

/// A sample is late if it takes this much longer than the fastest one before it.
pub(super) const LATE_SECS: f64 = 0.02;

/// The sampled delays of one program.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Delays {
    /// The part of the window in which a server's busiest thread ran, if the server reports it.
    pub busy: Option<f64>,
    pub(super) samples: u64,
    pub(super) late: u64,
    pub(super) longest_secs: f64,
    pub(super) sum_secs: f64,
    shortest_secs: Option<f64>,
}

impl Delays {
    /// Counts a sample that took `secs`.
    pub fn add(&mut self, secs: f64) {
        let shortest_secs = self
            .shortest_secs
            .map_or(secs, |shortest| shortest.min(secs));
        self.shortest_secs = Some(shortest_secs);
        self.samples += 1;
        self.late += u64::from(secs - shortest_secs > LATE_SECS);
        self.longest_secs = self.longest_secs.max(secs);
        self.sum_secs += secs;
    }
}

/// The stalls in a client's window.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Stalls {
    /// Seconds with hardly any answers.
    pub gaps: Vec<Gap>,
    /// The longest time for which operations waited to be sent or answered.
    pub longest_secs: f64,
    /// The longest delay after which the client itself noticed the end of a second.
    pub client_late_secs: f64,
    /// When that was, in seconds since the start of the window.
    pub client_late_at_secs: f64,
}

/// Consecutive seconds with less than a tenth of the usual number of answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    /// The source of the answers: a server's address, or `every server`.
    pub(super) who: String,
    /// The first second, counted from 1.
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl Gap {
    pub(super) fn secs(&self) -> u64 {
        self.last - self.first + 1
    }
}

/// A client's comparison with another clock.
#[derive(Debug, Clone, PartialEq)]
pub struct ClockComparison {
    /// The owner of the clock: an address, or `client 0`.
    pub name: String,
    /// `None` when the clocks were not compared at both ends of the run.
    pub rate: Option<Rate>,
}

/// A server, as one client has observed it.
#[derive(Debug, Clone, PartialEq)]
pub struct ObservedServer {
    pub address: String,
    /// Whether it runs on the client's machine; `None` when it did not report its machine.
    pub on_client_machine: Option<bool>,
    /// The part of the window, 0 to 1, in which its busiest thread was busy; `None` when it is not known.
    pub busiest_thread: Option<f64>,
}
