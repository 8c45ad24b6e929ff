//! Drives [`ProposalBatcher`]: accepts proposals from callers, proposes entries, and answers the proposals that were not
//! applied.

use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use tokio::sync::{mpsc, oneshot};

use super::lease_renewal;
use crate::error::ProposeError;
use crate::journal::{EntrySource, GroupJournal};
use crate::limits::CAPACITY_POLL_TIME;
use crate::monotonic_clock;
use crate::proposal_batcher::{BatchDecision, ProposalBatcher};
use crate::raft_log::SharedLog;
use crate::state_machine_adapter::{Raft, WaitingProposal, WaitingRounds};
use crate::types::{ProposalBatch, Types};

/// How long proposals are retried at a new leader. A new leader refuses proposals for some milliseconds before it accepts
/// them.
const NEW_LEADER_TIMEOUT: Duration = Duration::from_millis(100);
/// The pause between these retries.
const NEW_LEADER_STEP: Duration = Duration::from_millis(2);

/// A proposal on its way to the consensus thread.
pub(crate) struct Submission {
    pub(crate) bytes: Bytes,
    pub(crate) waiting: WaitingProposal,
}

/// Proposes for one group until its callers are gone or it stops.
pub(crate) struct Proposer {
    pub(crate) node: u64,
    pub(crate) raft: Raft,
    pub(crate) log: SharedLog,
    pub(crate) tickets: WaitingRounds,
    pub(crate) time_limit: Duration,
    pub(crate) lease: Duration,
}

impl Proposer {
    pub(crate) async fn run(self, mut submissions: mpsc::UnboundedReceiver<Submission>) {
        let this = Rc::new(self);
        let mut rounds = ProposalBatcher::<WaitingProposal>::default();
        let mut under_way = FuturesUnordered::new();
        let mut ticket = 0;
        let mut cancellations = this.cancellations();
        loop {
            if std::mem::replace(&mut cancellations, this.cancellations()) != cancellations {
                rounds
                    .cancel()
                    .for_each(|waiting| waiting.caller.refuse(&ProposeError::Busy));
            }
            let now = monotonic_clock::now();
            // A former leader appends nothing, and sends its callers away at once.
            let must_wait = !this.log.has_capacity(EntrySource::Proposer) && this.is_leader();
            let decision = if must_wait {
                BatchDecision::WaitUntil(now + CAPACITY_POLL_TIME)
            } else {
                rounds.next(now)
            };
            let wake = match decision {
                BatchDecision::Propose(begun, round) => {
                    ticket += 1;
                    let answered = this.propose(ticket, round);
                    under_way.push(async move {
                        answered.await;
                        begun
                    });
                    continue;
                }
                BatchDecision::WaitUntil(moment) => moment.saturating_sub(monotonic_clock::now()),
                BatchDecision::Wait => Duration::MAX,
            };
            tokio::select! {
                biased;
                Some(begun) = under_way.next() => rounds.done(begun),
                submission = submissions.recv() => {
                    let Some(submission) = submission else { break };
                    if rounds.is_empty() {
                        cancellations = this.cancellations();
                    }
                    rounds.push(submission.bytes, submission.waiting);
                    while let Ok(more) = submissions.try_recv() {
                        rounds.push(more.bytes, more.waiting);
                    }
                }
                () = tokio::time::sleep(wake), if wake < Duration::MAX => {}
            }
        }
    }

    /// Proposes a batch; the future ends when its callers are answered.
    fn propose(
        self: &Rc<Self>,
        ticket: u64,
        round: Vec<(Bytes, WaitingProposal)>,
    ) -> impl Future<Output = ()> + use<> {
        let term = self.term();
        let (round, stale): (Vec<_>, Vec<_>) = { round.into_iter() }
            .partition(|(_, waiting)| waiting.term.is_none_or(|wanted| wanted == term));
        for (_, waiting) in stale {
            waiting
                .caller
                .refuse(&ProposeError::NotLeader { leader: None });
        }
        let is_bound = round.iter().any(|(_, waiting)| waiting.term.is_some());
        let term = is_bound.then_some(term);
        let (proposals, waiting): (Vec<_>, Vec<_>) = round.into_iter().unzip();
        #[cfg(test)]
        let waiting = crate::sim::operation_log::answer_early(waiting);
        self.tickets.borrow_mut().insert(ticket, waiting);
        let round = ProposalBatch {
            ticket,
            time_millis: self.log.time_millis(),
            proposals: proposals.into(),
        };
        let this = Rc::clone(self);
        async move {
            if round.proposals.is_empty() {
                return give_up(&this.tickets, ticket, &ProposeError::Unknown);
            }
            let written = tokio::time::timeout(this.time_limit, this.write(round, term)).await;
            let error = match written {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error,
                Err(_elapsed) => ProposeError::Unknown,
            };
            give_up(&this.tickets, ticket, &error);
        }
    }

    fn cancellations(&self) -> u64 {
        self.log.journal().map_or(0, GroupJournal::cancellations)
    }

    /// The newest term that this member knows.
    fn term(&self) -> u64 {
        self.raft
            .server_metrics()
            .borrow_watched()
            .vote
            .leader_id
            .term
    }

    /// Returns when this member has applied the batch, and its callers have their answers. If `term` is given, nothing is
    /// appended in another term.
    async fn write(&self, round: ProposalBatch, term: Option<u64>) -> Result<(), ProposeError> {
        let began = monotonic_clock::now();
        loop {
            // Between this check and the append no leader can be deposed and elected again.
            if term.is_some_and(|term| term != self.term()) {
                return Err(ProposeError::NotLeader { leader: None });
            }
            let error = match self.raft.client_write(round.clone()).await {
                Ok(_) => return Ok(()),
                Err(RaftError::APIError(error)) => error,
                Err(RaftError::Fatal(_)) => return Err(ProposeError::Unknown),
            };
            let ClientWriteError::ForwardToLeader(to) = error else {
                return Err(ProposeError::Unknown);
            };
            if !self.leads(&to) || monotonic_clock::now() - began > NEW_LEADER_TIMEOUT {
                let leader = to.leader_id.filter(|leader| *leader != self.node);
                return Err(ProposeError::NotLeader { leader });
            }
            tokio::time::sleep(NEW_LEADER_STEP).await;
            lease_renewal::wait(&self.raft, self.lease).await;
        }
    }

    /// Whether the refusal came from this member as a leader that is not ready yet, and names no other leader.
    fn leads(&self, refused: &ForwardToLeader<Types>) -> bool {
        let elsewhere = refused.leader_id.is_some_and(|leader| leader != self.node);
        !elsewhere && self.is_leader()
    }

    fn is_leader(&self) -> bool {
        self.raft
            .server_metrics()
            .borrow_watched()
            .state
            .is_leader()
    }
}

/// Answers the callers of a batch that was not applied, and that may never be.
fn give_up(tickets: &WaitingRounds, ticket: u64, error: &ProposeError) {
    let waiting = tickets.borrow_mut().remove(&ticket);
    for waiting in waiting.into_iter().flatten() {
        waiting.caller.refuse(error);
    }
}

/// Answers all waiting callers when the group stops.
pub(crate) fn give_up_all(tickets: &WaitingRounds) {
    let all: HashMap<_, _> = tickets.take();
    for waiting in all.into_values().flatten() {
        waiting.caller.refuse(&ProposeError::Unknown);
    }
}

/// The channel on which a caller waits for a read index.
pub(crate) type ReadIndexReply = oneshot::Sender<Result<u64, crate::error::ReadError>>;

/// Returns `first` and all items that wait in `queue`.
pub(crate) fn drain<T>(first: T, queue: &mut mpsc::UnboundedReceiver<T>) -> Vec<T> {
    let mut all = vec![first];
    while let Some(Some(more)) = queue.recv().now_or_never() {
        all.push(more);
    }
    all
}
