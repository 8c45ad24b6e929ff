//! What connections to members of a cluster carry: a group that may have been sent before, or the opening of a session.

use super::GroupSender;
use crate::backoff::Backoff;
use crate::cluster::partition_group::{GroupRequirements, PartitionGroup, Sending};
use crate::cluster::retry_policy::{RetryDecision, RetryPolicy};
use crate::error::ConnectionError;
use crate::wire::operation_kind::AnswerMismatch;
use crate::wire::pipelined_request::{LostRequest, PipelinedRequest};
use batchkv_protocol::{Answer, AnswerFrame, Freshness, GroupOptions, Refusal, RequestWriter};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A request to a member of a cluster, made by a [`GroupSender`]. It is the type of the requests of the sender's connections.
pub struct GroupRequest<G: PartitionGroup>(pub(super) RequestKind<G>);

pub(super) enum RequestKind<G: PartitionGroup> {
    Group(Box<InFlightGroup<G>>),
    OpenSession(SessionOpening),
}

/// A group that is not settled, and what its [`GroupSender`] knows of it.
pub(super) struct InFlightGroup<G: PartitionGroup> {
    pub(super) sender: Arc<GroupSender<G>>,
    pub(super) group: G,
    pub(super) needs: GroupRequirements,
    pub(super) deadline: Instant,
    pub(super) backoff: Backoff,
    pub(super) policy: RetryPolicy,
    /// The session's name, and the group's number in it.
    pub(super) numbered: Option<(u64, u64)>,
    /// The sender's number for the current sending, its epoch and its options.
    sending: (u64, u64, GroupOptions),
    /// What an answer to the current sending asks for.
    pub(super) decision: Option<RetryDecision>,
    /// The last refusal that was no final answer.
    refusal: Option<Answer<'static>>,
    /// Why the last sending was lost, or there was none.
    pub(super) cause: Option<Arc<ConnectionError>>,
    /// Operations with a final answer: the first ones. `answered_now` counts those since the last frame.
    answered: usize,
    answered_now: usize,
    /// The number of updates of the routing table before the last sending.
    pub(super) generation: u64,
    pub(super) was_sent: bool,
    was_written: bool,
    pub(super) was_redirected: bool,
    /// Whether a refusal named the server that the group goes to next.
    pub(super) is_redirected: bool,
}

impl<G: PartitionGroup> InFlightGroup<G> {
    pub(super) fn new(sender: Arc<GroupSender<G>>, group: G) -> Self {
        let needs = group.requirements();
        Self {
            sender,
            group,
            needs,
            deadline: Instant::now() + needs.deadline,
            backoff: Backoff::default(),
            policy: RetryPolicy::default(),
            numbered: None,
            sending: (0, 0, GroupOptions::default()),
            decision: None,
            refusal: None,
            cause: None,
            answered: 0,
            answered_now: 0,
            generation: 0,
            was_sent: false,
            was_written: false,
            was_redirected: false,
            is_redirected: false,
        }
    }

    /// The group has waited behind others until now. A group that was sent keeps its deadline.
    pub(super) fn restart_deadline(&mut self) {
        if !self.was_sent {
            self.deadline = Instant::now() + self.needs.deadline;
        }
    }

    pub(super) fn begin_sending(
        &mut self,
        number: u64,
        epoch: u64,
        options: GroupOptions,
        sending: Sending,
    ) {
        self.sending = (number, epoch, options);
        self.was_sent = true;
        self.group.sent_over(sending);
    }

    fn begin_group(&mut self, frame: &mut RequestWriter<'_>) -> bool {
        let (partition, (_, epoch, options)) = (self.needs.partition, &mut self.sending);
        // Other answers may have come since the group was queued.
        if let Some(newest) = &mut options.any {
            *newest = self.sender.newest(partition).load(Ordering::Relaxed);
        }
        let fits = frame.begin_group((partition, *epoch), options, self.needs.bytes_max);
        if fits {
            self.group.begin_group(*epoch, self.was_written);
        }
        fits
    }

    /// Whether the answer to operation `index` is the next one to take.
    #[inline]
    fn is_next(&self, index: usize) -> bool {
        self.decision.is_none() && index == self.answered
    }

    #[inline]
    fn took(&mut self, answers: usize) {
        self.answered += answers;
        self.answered_now += answers;
    }

    /// Whether a refusal is no final answer. The rest of the sending's answers is then ignored.
    #[cold]
    fn is_transient(&mut self, refusal: Answer<'static>) -> bool {
        if refusal == Answer::Refused(Refusal::Busy) {
            self.sender.session(self.needs.partition).set_busy();
        }
        let decision = self.policy.decide(&refusal);
        if decision == RetryDecision::Done {
            return false;
        }
        (self.decision, self.refusal) = (Some(decision), Some(refusal));
        true
    }

    /// A connection has ended the group: all is answered, or the connection was lost.
    fn sending_ended(mut self: Box<Self>, outcome: Result<(), LostRequest>) {
        self.sender.remove_in_flight(self.sending.0);
        match (self.decision, outcome) {
            (None, Ok(())) => {
                self.sender.count_settled();
                return self.end(Ok(()));
            }
            (None, Err(lost)) => {
                if lost.sent > 0 {
                    self.policy.unanswered();
                }
                self.refusal = None;
                self.cause = Some(lost.cause);
            }
            (Some(RetryDecision::Unknown), _) => return self.give_up(),
            (Some(_), _) => self.cause = None,
        }
        let sender = Arc::clone(&self.sender);
        sender.deliver_later(self);
    }

    /// Ends a group for which the partition opens no session.
    pub(super) fn refuse(mut self, reason: Refusal) {
        self.refusal = Some(Answer::Refused(reason));
        self.give_up();
    }

    /// Ends a group that will not be sent again. If it may have taken effect, the outcome of what has no answer is unknown.
    pub(super) fn give_up(mut self) {
        let (operations, answered) = (self.group.operations(), self.answered);
        let may_be_applied = self.policy.may_be_applied;
        if let (false, Some(refusal)) = (may_be_applied, self.refusal) {
            self.group.refused(answered, refusal);
        }
        let no_answer = || {
            let (partition, deadline) = (self.needs.partition, self.needs.deadline);
            self.sender.no_answer(partition, deadline)
        };
        let cause = self.cause.take().unwrap_or_else(no_answer);
        let sent = if may_be_applied { operations } else { answered };
        self.end(Err(LostRequest {
            sent,
            answered,
            cause,
        }));
    }

    fn end(self, outcome: Result<(), LostRequest>) {
        let session = self.sender.session(self.needs.partition);
        session.settle(self.numbered);
        self.group.ended(outcome);
    }
}

impl<G: PartitionGroup> PipelinedRequest for GroupRequest<G> {
    fn operations(&self) -> usize {
        match &self.0 {
            RequestKind::Group(group) => group.group.operations(),
            RequestKind::OpenSession(_) => 1,
        }
    }

    fn write(&mut self, index: usize, frame: &mut RequestWriter<'_>) -> bool {
        match &mut self.0 {
            RequestKind::Group(group) => {
                (index > 0 || group.begin_group(frame)) && group.group.write(index, frame)
            }
            RequestKind::OpenSession(opening) => {
                frame.open_session(opening.partition, opening.epoch)
            }
        }
    }

    #[inline]
    fn write_some(&mut self, index: usize, frame: &mut RequestWriter<'_>) -> usize {
        match &mut self.0 {
            RequestKind::Group(group) => match index > 0 || group.begin_group(frame) {
                true => group.group.write_some(index, frame),
                false => 0,
            },
            RequestKind::OpenSession(_) => usize::from(self.write(index, frame)),
        }
    }

    fn written(&mut self, operations: usize) {
        if let RequestKind::Group(group) = &mut self.0
            && !std::mem::replace(&mut group.was_written, true)
        {
            group.group.written(operations);
        }
    }

    #[inline]
    fn answer(&mut self, index: usize, answer: Answer<'_>) -> Result<(), AnswerMismatch> {
        let group = match &mut self.0 {
            RequestKind::Group(group) => group,
            RequestKind::OpenSession(opening) => return opening.answer(&answer),
        };
        let is_ignored = !group.is_next(index)
            || match answer {
                Answer::Refused(reason) => group.is_transient(Answer::Refused(reason)),
                Answer::WrongOwner(leader) => group.is_transient(Answer::WrongOwner(leader)),
                _ => false,
            };
        if is_ignored {
            return Ok(());
        }
        group.took(1);
        group.group.answer(index, answer)
    }

    #[inline]
    fn take_values(&mut self, index: usize, frame: &mut AnswerFrame<'_>) -> usize {
        match &mut self.0 {
            RequestKind::Group(group) if group.is_next(index) => {
                let taken = group.group.take_values(index, frame);
                group.took(taken);
                taken
            }
            _ => 0,
        }
    }

    fn served(&mut self, server_time: Duration) {
        if let RequestKind::Group(group) = &mut self.0 {
            group.group.served(server_time);
        }
    }

    fn answered(&mut self, _operations: usize) {
        if let RequestKind::Group(group) = &mut self.0 {
            let answered = std::mem::take(&mut group.answered_now);
            group.group.answered(answered);
        }
    }

    fn fresh(&mut self, freshness: Freshness) {
        if let RequestKind::Group(group) = &mut self.0 {
            let newest = group.sender.newest(group.needs.partition);
            newest.fetch_max(freshness.entry, Ordering::Relaxed);
            group.group.fresh(freshness);
        }
    }

    fn ended(self, outcome: Result<(), LostRequest>) {
        match self.0 {
            RequestKind::Group(group) => group.sending_ended(outcome),
            RequestKind::OpenSession(opening) => {
                // The task that asked for it may have stopped waiting.
                let _ = opening.done.send(opening.opened);
            }
        }
    }
}

/// The opening of a client session in a partition.
#[derive(Debug)]
pub(super) struct SessionOpening {
    partition: u32,
    epoch: u64,
    opened: OpenedSession,
    done: oneshot::Sender<OpenedSession>,
}

/// The session's name, or the server's refusal if there was an answer.
pub(super) type OpenedSession = Result<u64, Option<Answer<'static>>>;

impl SessionOpening {
    pub(super) fn new(partition: u32, epoch: u64) -> (Self, oneshot::Receiver<OpenedSession>) {
        let (done, receiver) = oneshot::channel();
        let opening = Self {
            partition,
            epoch,
            opened: Err(None),
            done,
        };
        (opening, receiver)
    }

    fn answer(&mut self, answer: &Answer<'_>) -> Result<(), AnswerMismatch> {
        self.opened = match *answer {
            Answer::Opened { session } => Ok(session),
            Answer::WrongOwner(known) => Err(Some(Answer::WrongOwner(known))),
            Answer::Refused(reason) => Err(Some(Answer::Refused(reason))),
            _ => return Err(AnswerMismatch::of_opening(answer)),
        };
        Ok(())
    }
}
