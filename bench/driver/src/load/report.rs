//! What a worker's thread says to the main thread.

use std::time::{Duration, Instant};

use batchkv_protocol::PartitionMap;
use batchkv_report::history::increments::IncrementAudit;
use batchkv_report::measurement::cluster_figures::ClusterFigures;
use batchkv_report::measurement::counts::{Account, Checks};
use batchkv_report::verdict::Example;

use crate::command::config_error::ConfigError;
use crate::history::recorder::WorkerRecording;
use crate::load::fault_log::FaultTotals;
use crate::load::interval::Interval;
use crate::load::survey::UserRecords;
use crate::load::worker_stats::FinishedSecond;

/// What a worker says.
#[derive(Debug)]
pub(crate) enum Message {
    /// All connections are made; so many.
    Connected(usize),
    /// A second is over.
    Second(Box<FinishedSecond>),
    /// Sent twice per second, and before `Done`.
    Progress(WorkerProgress),
    /// Another store's reason for one of the first failed operations.
    StoreError(String),
    /// The connection to the server at this place has failed, as the text says.
    ServerLost(usize, String),
    /// Every task of the stage has ended.
    Done,
    /// Before `Done` of a survey that has found some.
    UserRecords(UserRecords),
    /// The servers do not fit a flag.
    WrongFlag(ConfigError),
    /// Something went wrong; a sentence.
    Failed(String),
    /// The audit's gets of a record kept failing; a sentence.
    Unreadable(String),
    /// The last message.
    Finished(Box<WorkerTotals>),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct WorkerProgress {
    pub(crate) worker: usize,
    pub(crate) last_answer: Instant,
    /// The operations of the whole run that have ended.
    pub(crate) ended: u64,
    /// The operations that are left in this stage. In the workload: those that are generated and unanswered.
    pub(crate) left: u64,
}

/// What a worker's life came to.
#[derive(Debug)]
pub(crate) struct WorkerTotals {
    /// Present where the servers are members of a cluster.
    pub(crate) cluster: Option<ClusterFigures>,
    /// As the servers told it, when the run ended.
    pub(crate) map: PartitionMap,
    /// By connection, with the server's index.
    pub(crate) accounts: Vec<(usize, Account)>,
    pub(crate) checks: Checks,
    pub(crate) increments: IncrementAudit,
    pub(crate) examples: Vec<Example>,
    /// The longest delay after which the worker noticed the end of a second of the window, and when that was.
    pub(crate) late: (Duration, Instant),
    /// Records that it wrote or deleted.
    pub(crate) written: u64,
    /// A record of an earlier run that it found during the load.
    pub(crate) leftover: Option<u64>,
    /// What belongs to an open loop's window beyond its whole seconds.
    pub(crate) rest: Option<Interval>,
    /// Present in a run with events.
    pub(crate) faults: Option<FaultTotals>,
    /// What it recorded of listed records.
    pub(crate) recording: Option<WorkerRecording>,
}
