//! Counts of operations, by kind and by outcome.

use batchkv_protocol::Counters;
use serde::{Deserialize, Serialize};

use super::add_fields;

/// The operations of the measured window by kind, and the results of the gets among them. A read-modify-write counts as one
/// operation when its put was answered. Its get counts among hits and misses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub reads: u64,
    pub updates: u64,
    pub inserts: u64,
    pub read_modify_writes: u64,
    pub deletes: u64,
    #[serde(default)]
    pub scans: u64,
    #[serde(default)]
    pub increments: u64,
    /// Compare-and-sets that wrote their record.
    #[serde(default)]
    pub compare_and_sets: u64,
    /// Compare-and-sets that wrote nothing, because the version had changed.
    #[serde(default)]
    pub conflicts: u64,
    /// Puts that followed a miss, with `--cache`. Each is a part of its read.
    #[serde(default)]
    pub fills: u64,
    /// Records that scans returned.
    #[serde(default)]
    pub scanned_records: u64,
    /// Gets that found a value, and scans that found a record.
    pub hits: u64,
    pub misses: u64,
}

impl Counts {
    /// Operations of all kinds.
    pub fn ops(&self) -> u64 {
        self.lookups() + self.writes()
    }

    /// Operations that change nothing: reads, scans and conflicts.
    pub fn lookups(&self) -> u64 {
        self.reads + self.scans + self.conflicts
    }

    /// Operations on the wire, where a read-modify-write, a compare-and-set or a read with a fill counts as two.
    pub(crate) fn asked(&self) -> u64 {
        self.ops() + self.read_modify_writes + self.compare_and_sets + self.conflicts + self.fills
    }

    /// Operations that change something.
    pub fn writes(&self) -> u64 {
        self.updates
            + self.inserts
            + self.read_modify_writes
            + self.deletes
            + self.increments
            + self.compare_and_sets
    }

    /// Operations by the workload's kind.
    pub fn by_kind(&self) -> [u64; 8] {
        [
            self.reads,
            self.updates,
            self.inserts,
            self.read_modify_writes,
            self.deletes,
            self.scans,
            self.increments,
            self.compare_and_sets + self.conflicts,
        ]
    }

    /// The share of the gets that found a value.
    pub fn hit_rate(&self) -> Option<f64> {
        let gets = self.hits + self.misses;
        (gets > 0).then(|| self.hits as f64 / gets as f64)
    }

    pub fn add(&mut self, other: &Self) {
        add_fields!(self, other: reads updates inserts read_modify_writes deletes);
        add_fields!(self, other: scans scanned_records hits misses);
        add_fields!(self, other: increments compare_and_sets conflicts fills);
    }
}

/// Executed operations by kind, over the whole life of a connection or a client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kinds {
    /// Gets and scans.
    pub gets: u64,
    /// The gets and scans that found a record.
    pub hits: u64,
    pub puts: u64,
    pub deletes: u64,
}

impl Kinds {
    /// Operations of all kinds.
    pub fn total(&self) -> u64 {
        self.gets + self.puts + self.deletes
    }

    pub fn add(&mut self, other: &Self) {
        add_fields!(self, other: gets hits puts deletes);
    }
}

impl From<Counters> for Kinds {
    fn from(counters: Counters) -> Self {
        Self {
            gets: counters.gets,
            hits: counters.hits,
            puts: counters.puts,
            deletes: counters.deletes,
        }
    }
}

/// The operations of one connection or one server, as client and server counted them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    /// The name in reasons: `10.10.1.1:8080, connection 3`.
    pub name: String,
    /// The operations that were answered.
    pub answered: Kinds,
    /// The operations that were sent and not answered.
    pub unknown: Kinds,
    /// The operations that the server executed; `None` when the server cannot be asked any more.
    pub served: Option<Kinds>,
    /// Whether a connection to a cluster was lost before the server reported its counts. Its unanswered requests were resent.
    pub is_lost: bool,
}

impl Account {
    /// Whether every request was answered, so that the server can still be asked.
    pub(crate) fn is_whole(&self) -> bool {
        self.unknown.total() == 0 && !self.is_lost
    }
}

/// The results of checking the values that were read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Checks {
    /// The number of values that were checked.
    pub verified: u64,
    /// Values that are damaged or belong to another key.
    pub damaged: u64,
    /// Values that are older than an acknowledged write of the same worker, or another run's in place of that write.
    pub stale: u64,
    /// Values that were compared with an earlier acknowledged write of the same worker.
    pub compared: u64,
    /// Values of another run.
    pub foreign: u64,
    /// Gets after the load that found no value, unless the record may have expired.
    pub misses: u64,
    /// Those of records that certainly existed.
    pub lost: u64,
    /// Gets after the window, of records that were written.
    pub read_back: u64,
    /// Records whose value, when read back, had certainly been replaced by an acknowledged write of any worker.
    pub replaced: u64,
    /// Conditional puts that succeeded although the same worker had replaced their version.
    pub not_atomic: u64,
    /// Operations that were refused.
    pub errors: u64,
}

impl Checks {
    pub fn add(&mut self, other: &Self) {
        add_fields!(self, other: verified damaged stale foreign compared);
        add_fields!(self, other: misses lost read_back replaced not_atomic errors);
    }

    /// The number of values that make the run invalid. Those of another run count if this run has `loaded` the records.
    pub fn failures(&self, loaded: bool) -> u64 {
        self.damaged + self.stale + if loaded { self.foreign } else { 0 }
    }
}

/// The arrivals of an open loop in a second or in the window. The latencies include all of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offered {
    /// The arrivals that the rate requires; known only for a whole window.
    pub intended: u64,
    /// The arrivals by the schedule.
    pub arrived: u64,
    /// Those that were answered after the window's end.
    pub late: u64,
    /// Those that were sent but not answered before the client stopped waiting. Their latency is at least that time.
    pub unanswered: u64,
    /// Those that were never sent, because too many requests were unanswered until the client stopped waiting. Their latency is
    /// at least that time.
    pub dropped: u64,
    /// The total time that the operations of ready batches waited because too many requests were unanswered.
    pub blocked_micros: u64,
    /// The total time that they waited for the client itself, although they could have been sent.
    pub tardy_micros: u64,
}

impl Offered {
    pub fn add(&mut self, other: &Self) {
        add_fields!(self, other: intended arrived late unanswered);
        add_fields!(self, other: dropped blocked_micros tardy_micros);
    }

    /// The mean waits of an operation in microseconds: for unanswered requests, and for the client itself.
    pub(crate) fn waits_us(&self) -> (f64, f64) {
        let each = |micros: u64| micros as f64 / (self.arrived as f64).max(1.0);
        (each(self.blocked_micros), each(self.tardy_micros))
    }
}
