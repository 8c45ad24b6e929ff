//! A request to a cluster: a single group, which the client library's sender may send several times.
//!
//! - A resent write has the same stamp as before: within a group stamps follow one another.
//! - For stamps, floors, certainties, histories and latencies only the first sending counts, and the last answer. So two groups
//!   of a task that are under way together have no order, whichever of them is resent.

use std::time::Duration;

use batchkv_client::Reads;
use batchkv_client::internal::cluster::PartitionGroup;
use batchkv_client::internal::cluster::partition_group::{GroupRequirements, Sending};
use batchkv_client::internal::operation_kind::OperationKind;
use batchkv_client::internal::pipelined_request::LostRequest;
use batchkv_protocol::{Ack, Answer};
use batchkv_report::measurement::cluster::Trouble;

use super::Request;
use crate::clock;
use crate::load::cluster_stats::{ClusterStats, DEADLINE, LOAD_DEADLINE};
use crate::load::step::{Step, StepKind};

/// What the sender has told about the group.
#[derive(Default)]
pub(super) struct GroupState {
    /// The number of the last connection.
    connection: usize,
    /// Operations that were answered in the last frame.
    pub(super) answered_now: usize,
    /// Why the cluster refused the group last, if it did so until the deadline.
    refusal: Option<String>,
}

impl PartitionGroup for Request {
    const REMEMBERS_CONNECTIONS: bool = true;

    fn requirements(&self) -> GroupRequirements {
        let steps = &self.memory.steps;
        let cluster = self.cluster();
        let is_write = |step: &Step| step.kind().operation() != OperationKind::Get;
        GroupRequirements {
            partition: steps[0].partition(),
            writes: steps.iter().any(is_write),
            versions: false,
            value_bytes_max: None,
            // A replica that lags could lack a user's record, and the survey must find each one.
            reads: if steps[0].kind() == StepKind::SurveyGet {
                Reads::Linearizable
            } else {
                cluster.reads()
            },
            ack: if self.memory.loads() {
                Ack::default()
            } else {
                cluster.levels.ack
            },
            bytes_max: cluster.group_bytes(steps.len()),
            deadline: self.deadline(),
            connection_index: self.inflight.link,
        }
    }

    fn begin_group(&mut self, epoch: u64, is_resent: bool) {
        let partition = self.memory.steps[0].partition();
        self.encoder.begin_group(partition, epoch, is_resent);
    }

    fn sent_over(&mut self, sending: Sending) {
        self.checker.server = self.cluster().sent(sending, &self.worker.routes);
        self.group_state.connection = sending.connection;
    }

    fn refused(&mut self, _first: usize, refusal: Answer<'static>) {
        self.group_state.refusal = Some(match refusal {
            Answer::Refused(reason) => reason.to_string(),
            _ => "none of the servers that were asked led its partition".into(),
        });
    }
}

impl Request {
    fn cluster(&self) -> &ClusterStats {
        let cluster = self.worker.cluster.as_ref();
        cluster.expect("only requests to a cluster are groups")
    }

    fn deadline(&self) -> Duration {
        if self.memory.loads() {
            LOAD_DEADLINE
        } else {
            DEADLINE
        }
    }

    /// Registers how long the group took, if a part of that time was in the window.
    pub(super) fn note_pause(&self) {
        let queued = self.queued;
        let now = clock::now();
        let span = self.worker.span();
        if span.is_some_and(|(start, end)| now >= start && queued < end) {
            self.cluster().count(&Trouble {
                longest_pause_millis: (now - queued).as_millis() as u64,
                ..Trouble::default()
            });
            if let Some(log) = &self.worker.fault_log {
                log.borrow_mut().pause(queued, now);
            }
        }
    }

    /// Accounts for a group without a final answer at its deadline. If it may have taken effect, its operations are unknown.
    /// Otherwise they count as refused.
    pub(super) fn unsettled(&mut self, lost: &LostRequest) {
        let is_answered = |index: u32| (index as usize) < lost.answered;
        self.memory.notes.retain(|noted| !is_answered(noted.index));
        let why = match self.group_state.refusal.take() {
            Some(reason) => format!("refused for {} s: {reason}", self.deadline().as_secs()),
            None => lost.cause.to_string(),
        };
        let is_unknown = lost.unknown() > 0;
        if is_unknown {
            let unknown = self.give_up(lost.sent);
            let connection = self.group_state.connection;
            self.worker.add_unknown(connection, &unknown);
            if self.memory.loads() {
                let why =
                    format!("the outcome of a write is unknown: {why}; look at the servers' logs");
                self.worker.load_failed(&why);
            }
        } else {
            self.timing.give_up(&self.worker, &self.memory, 0);
            self.checker.refuse_rest(&self.memory, lost.answered, &why);
        }
        self.encoder.forgo_writes(&mut self.memory, is_unknown);
    }
}
