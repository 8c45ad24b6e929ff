//! A request to a cluster: a single group, which the client library's sender may send several times.
//!
//! - A resent write has the same stamp as before: within a group stamps follow one another.
//! - For stamps, floors, certainties, histories and latencies only the first sending counts, and the last answer. So two groups
//!   of a task that are under way together have no order, whichever of them is resent.

use std::time::{Duration, Instant};

use batchkv_client::cluster::PartitionGroup;
use batchkv_client::cluster::partition_group::{GroupRequirements, Sending};
use batchkv_client::operation_kind::OperationKind;
use batchkv_client::pipelined_request::LostRequest;
use batchkv_protocol::{Ack, Answer};
use batchkv_report::measurement::cluster::Trouble;

use super::Request;
use crate::load::cluster_stats::{ClusterStats, DEADLINE, LOAD_DEADLINE};
use crate::load::step::{Step, StepKind};

impl PartitionGroup for Request {
    const REMEMBERS_CONNECTIONS: bool = true;

    fn requirements(&self) -> GroupRequirements {
        let (steps, cluster) = (&self.memory.steps, self.cluster());
        let is_write = |step: &Step| step.kind().operation() != OperationKind::Get;
        GroupRequirements {
            partition: steps[0].partition(),
            writes: steps.iter().any(is_write),
            versions: false,
            reads: cluster.reads(),
            ack: if self.loads() {
                Ack::default()
            } else {
                cluster.levels.ack
            },
            bytes_max: cluster.group_bytes(steps.len()),
            deadline: self.deadline(),
            turn: self.inflight.link,
        }
    }

    fn has_updates(&self) -> bool {
        self.worker.spec.needs_updates()
    }

    fn begin_group(&mut self, epoch: u64, is_resent: bool) {
        self.group = Some((self.memory.steps[0].partition(), epoch));
        self.group_state.writes_again = is_resent;
        self.group_state.rewritten = 0;
    }

    fn sent_over(&mut self, sending: Sending) {
        self.server = self.cluster().sent(sending, &self.worker.routes);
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

    /// Whether the request loads records.
    pub(super) fn loads(&self) -> bool {
        self.memory.steps[0].kind() == StepKind::Load
    }

    fn deadline(&self) -> Duration {
        if self.loads() {
            LOAD_DEADLINE
        } else {
            DEADLINE
        }
    }

    /// Registers how long the group took, if a part of that time was in the window.
    pub(super) fn note_pause(&self) {
        let (queued, now) = (self.sending.queued, Instant::now());
        let span = self.worker.span();
        if span.is_some_and(|(start, end)| now >= start && queued < end) {
            self.cluster().count(&Trouble {
                longest_pause_millis: (now - queued).as_millis() as u64,
                ..Trouble::default()
            });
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
            let unknown = self.unanswered(lost.sent);
            self.record_unknown(lost.sent);
            self.give_up_times(lost.sent);
            let connection = self.group_state.connection;
            self.worker.add_unknown(connection, &unknown);
            if self.loads() {
                let why =
                    format!("the outcome of a write is unknown: {why}; look at the servers' logs");
                self.worker.load_failed(&why);
            }
        } else {
            self.give_up_times(0);
            self.refuse_rest(lost.answered, &why);
        }
        self.forgo_writes(is_unknown);
    }

    /// Nobody waits any more for the answers to this request's writes. They may still take effect, or certainly did not.
    pub(super) fn forgo_writes(&mut self, is_unknown: bool) {
        let Some(ticket) = self.ticket.take() else {
            return;
        };
        self.worker.witness.borrow_mut().give_up(ticket);
        let first_sequence = self.group_state.first_sequence;
        let (Some(first), Some(recorder)) = (first_sequence, self.worker.recorder()) else {
            return;
        };
        let steps = &self.memory.steps;
        let is_write = |step: &&Step| step.kind().operation() != OperationKind::Get;
        let end = match self.worker.cluster {
            Some(_) => first + steps.iter().filter(is_write).count() as u64,
            // The frames of other requests may lie between its own.
            None => self.worker.writer.borrow().next_sequence(),
        };
        let deletes = steps.iter().filter(|step| step.kind() == StepKind::Delete);
        if let (true, Some(ledger)) = (is_unknown, &mut recorder.borrow_mut().ledger) {
            ledger.unknown(first..end, deletes.map(|step| step.record()));
        }
    }

    fn refuse_rest(&mut self, answered: usize, why: &str) {
        let (now, record) = (Instant::now(), self.memory.steps[0].record());
        let rest = &self.memory.steps[answered..];
        self.gain.checks.errors += rest.iter().filter(|step| step.is_operation()).count() as u64;
        if self.loads() {
            let why = format!("a write failed: {why}; look at the servers' logs");
            self.worker.load_failed(&why);
        }
        self.worker.close_seconds(now);
        let mut stats = self.worker.stats.borrow_mut();
        stats.example(|| format!("record {record} and others: {why}"));
        stats.add(now, self.server, &self.gain);
    }
}
