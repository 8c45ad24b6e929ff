//! The raw outcome of a run, from which the results are built.

use std::sync::Arc;

use batchkv_report::measurement::clock_offset::{Offset, Rate};
use batchkv_telemetry::Series as Samples;

use crate::history::recorder::WorkerRecording;
use crate::load::report::WorkerTotals;
use crate::load::server_registry::ServerRegistry;
use crate::observation::member_readers::ReadMembers;
use crate::observation::snapshots::Snapshots;

/// What is known of a run, and at its end everything.
#[derive(Debug, Default)]
pub(super) struct RunOutcome {
    /// Identifies the run. The values contain its low 16 bits.
    pub(super) run: u64,
    pub(super) roster: Arc<ServerRegistry>,
    /// One for each worker that could still report.
    pub(super) workers: Vec<WorkerTotals>,
    /// The failures, as sentences.
    pub(super) failures: Vec<String>,
    /// The finding that another store breaks the order in a pipeline. It fails the run without ending it.
    pub(super) wrong_order: Option<String>,
    /// Whether a user ended the run early.
    pub(super) interrupted: bool,
    /// The window's start, in seconds since 1970 by the clock of client 0.
    pub(super) start_unix_time: f64,
    /// From this client's clock to client 0's.
    pub(super) clock: Offset,
    /// The rate of client 0's clock against this client's.
    pub(super) clock_rate: Option<Rate>,
    pub(super) snapshots: Snapshots,
    /// Whether all written records, or their sample, were read back.
    pub(super) has_read_back: bool,
    /// Whether one of `failures` is certainly the store's: it hangs, has not recovered, or has not returned a record.
    pub(super) has_store_failed: bool,
    /// See `Summary::has_wrong_order`.
    pub(super) has_wrong_order: bool,
    /// Whether a time limit has ended the reading back.
    pub(super) has_partial_audit: bool,
    /// Present if this client has read each member.
    pub(super) read_members: Option<ReadMembers>,
    /// The resources that this machine used; `None` if the kernel does not count them.
    pub(super) samples: Option<Samples>,
}

impl RunOutcome {
    pub(super) fn recordings(&self) -> impl Iterator<Item = &WorkerRecording> {
        self.workers.iter().filter_map(|it| it.recording.as_ref())
    }

    /// Whether the run has failed, or an operation has failed or got a wrong answer.
    pub(super) fn has_faults(&self) -> bool {
        !self.failures.is_empty() || self.workers.iter().any(|it| !it.examples.is_empty())
    }
}
