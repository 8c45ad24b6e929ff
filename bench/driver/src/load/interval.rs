//! The figures of one second.

use batchkv_client::internal::connection::Traffic;

use batchkv_report::measurement::add_each;
use batchkv_report::measurement::cluster::Trouble;
use batchkv_report::measurement::counts::{Counts, Offered};
use batchkv_report::measurement::latency::Latencies;

/// The bytes on the connections, and the part that was keys and values. The rest is framing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Volume {
    /// All bytes.
    pub(crate) traffic: Traffic,
    /// Keys and values. They are counted when a frame is written or read, which may be up to a frame before or after its bytes
    /// are counted.
    pub(crate) payload: Traffic,
    /// The number of requests that were queued.
    pub(crate) batches: u64,
}

impl Volume {
    fn add(&mut self, other: &Self) {
        self.traffic += other.traffic;
        self.payload += other.payload;
        self.batches += other.batches;
    }

    pub(super) fn since(&self, before: &Self) -> Self {
        Self {
            traffic: self.traffic - before.traffic,
            payload: self.payload - before.payload,
            batches: self.batches - before.batches,
        }
    }
}

/// One second, or a part of one if its stage ended; or several added up.
#[derive(Debug)]
pub(crate) struct Interval {
    pub(crate) counts: Counts,
    pub(crate) errors: u64,
    /// Values that were damaged, stale or lost.
    pub(crate) wrong_answers: u64,
    /// The retries on a cluster, and the operations of unknown outcome.
    pub(crate) trouble: Trouble,
    /// The number of operations by server, up to the last one that has answered.
    pub(crate) server_ops: Vec<u64>,
    pub(crate) latencies: Latencies,
    /// The sum of the nanoseconds for which operations were in progress, that is generated and not yet answered.
    pub(crate) progress_nanos: u128,
    /// An open loop's arrivals of the window.
    pub(crate) arrivals: Offered,
    /// The bytes in this second, over all connections.
    pub(crate) volume: Volume,
}

impl Default for Interval {
    fn default() -> Self {
        Self::new(Latencies::default())
    }
}

impl Interval {
    pub(super) fn new(latencies: Latencies) -> Self {
        Self {
            counts: Counts::default(),
            errors: 0,
            wrong_answers: 0,
            trouble: Trouble::default(),
            server_ops: Vec::new(),
            latencies,
            progress_nanos: 0,
            arrivals: Offered::default(),
            volume: Volume::default(),
        }
    }

    /// An empty interval in the memory of used histograms. The page faults of new ones take a millisecond, which a worker on
    /// the same core would add to a latency.
    pub(crate) fn reusing(mut latencies: Latencies) -> Self {
        latencies.clear();
        Self::new(latencies)
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.counts.add(&other.counts);
        self.errors += other.errors;
        self.wrong_answers += other.wrong_answers;
        self.trouble.add(&other.trouble);
        add_each(&mut self.server_ops, &other.server_ops);
        self.latencies.add(&other.latencies);
        self.progress_nanos += other.progress_nanos;
        self.arrivals.add(&other.arrivals);
        self.volume.add(&other.volume);
    }
}
