//! The handle through which other threads use a group.

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot, watch};

use super::full_replication::FullReplicationRequest;
use super::last_contact::LastContact;
use super::membership::{MembershipChange, MembershipRequest};
use super::proposer::{ReadIndexReply, Submission};
use super::read_index::LeaderCheck;
use super::status::{Role, Status};
use crate::dyn_state_machine::ProposalReply;
use crate::error::{ChangeError, ProposeError, ReadError};
use crate::limits::PROPOSAL_BYTES_MAX;
use crate::proposal_bytes::ProposalBytes;
use crate::single_voter::SingleVoterTerm;
use crate::state_machine::StateMachine;
use crate::state_machine_adapter::WaitingProposal;

/// The consensus thread's ends of a handle's channels.
pub(crate) struct HandleReceivers {
    pub(super) submissions: mpsc::UnboundedReceiver<Submission>,
    pub(super) confirms: mpsc::UnboundedReceiver<ReadIndexReply>,
    pub(super) leases: mpsc::UnboundedReceiver<ReadIndexReply>,
    pub(super) holders: mpsc::UnboundedReceiver<FullReplicationRequest>,
    pub(super) changes: mpsc::UnboundedReceiver<MembershipRequest>,
    pub(super) applied: watch::Sender<u64>,
    pub(super) status: watch::Sender<Status>,
    pub(super) last_contact: LastContact,
    pub(super) single_voter: SingleVoterTerm,
}

/// One group on one node, usable from any thread. It uses channels; no lock is held while a caller waits. Clones are cheap
/// and share the same group. `crate::limits::PROPOSALS_BYTES_MAX` bounds the proposals that wait in its channels.
pub struct GroupHandle<S: StateMachine> {
    pub(super) machine: PhantomData<fn() -> S>,
    pub(super) node: u64,
    pub(super) group: u32,
    pub(super) submit: mpsc::UnboundedSender<Submission>,
    pub(super) confirm: mpsc::UnboundedSender<ReadIndexReply>,
    pub(super) lease: mpsc::UnboundedSender<ReadIndexReply>,
    pub(super) hold: mpsc::UnboundedSender<FullReplicationRequest>,
    pub(super) change: mpsc::UnboundedSender<MembershipRequest>,
    pub(super) waiting_bytes: Arc<AtomicUsize>,
    pub(super) applied: watch::Receiver<u64>,
    pub(super) status: watch::Receiver<Status>,
    pub(super) last_contact: LastContact,
    pub(super) single_voter: SingleVoterTerm,
}

impl<S: StateMachine> Clone for GroupHandle<S> {
    fn clone(&self) -> Self {
        Self {
            machine: PhantomData,
            node: self.node,
            group: self.group,
            submit: self.submit.clone(),
            confirm: self.confirm.clone(),
            lease: self.lease.clone(),
            hold: self.hold.clone(),
            change: self.change.clone(),
            waiting_bytes: Arc::clone(&self.waiting_bytes),
            applied: self.applied.clone(),
            status: self.status.clone(),
            last_contact: self.last_contact.clone(),
            single_voter: self.single_voter.clone(),
        }
    }
}

impl<S: StateMachine> std::fmt::Debug for GroupHandle<S> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "group {} on node {}", self.group, self.node)
    }
}

impl<S: StateMachine> GroupHandle<S> {
    /// The group's id.
    pub fn group(&self) -> u32 {
        self.group
    }

    /// The id of the node that this handle belongs to.
    pub fn node(&self) -> u64 {
        self.node
    }

    /// Proposes bytes. The answer arrives when they are committed and applied on this member, which must lead the group.
    /// `context` stays on this member and is passed to [`StateMachine::apply`] with the bytes.
    ///
    /// The proposal is sent when this function returns, not when the future is first polled. Proposals that wait at the same
    /// time are applied in the order of their calls. The exception is two proposals in two concurrent batches of which the
    /// first is refused. Dropping the future does not cancel the proposal.
    pub fn propose(
        &self,
        bytes: Bytes,
        context: S::Context,
    ) -> impl Future<Output = Result<S::Answer, ProposeError>> + use<S> {
        let answer = self.submit(None, bytes, context);
        async move {
            // The sender is dropped without an answer only when a group stops.
            answer?.await.unwrap_or(Err(ProposeError::Unknown))
        }
    }

    /// Like [`propose`](Self::propose), but only in one term: if this member leads in another term by then, it refuses the
    /// proposal. After such a refusal no later proposal for the same `term` is appended.
    pub fn propose_in(
        &self,
        term: u64,
        bytes: Bytes,
        context: S::Context,
    ) -> impl Future<Output = Result<S::Answer, ProposeError>> + use<S> {
        let answer = self.submit(Some(term), bytes, context);
        async move { answer?.await.unwrap_or(Err(ProposeError::Unknown)) }
    }

    fn submit(
        &self,
        term: Option<u64>,
        bytes: Bytes,
        context: S::Context,
    ) -> Result<oneshot::Receiver<Result<S::Answer, ProposeError>>, ProposeError> {
        let refuse = |context, error| {
            S::refused(context, &error);
            Err(error)
        };
        if bytes.len() > PROPOSAL_BYTES_MAX {
            let bytes = bytes.len();
            return refuse(context, ProposeError::TooLong { bytes });
        }
        let Some(reserved) = ProposalBytes::take(&self.waiting_bytes, bytes.len()) else {
            return refuse(context, ProposeError::Busy);
        };
        let (reply, answer) = oneshot::channel();
        let caller = ProposalReply::<S> {
            context,
            reply,
            reserved,
        };
        let waiting = WaitingProposal {
            caller: Box::new(caller),
            term,
        };
        match self.submit.send(Submission { bytes, waiting }) {
            Ok(()) => Ok(answer),
            Err(unsent) => {
                let caller = ProposalReply::<S>::of(unsent.0.waiting.caller);
                refuse(caller.context, ProposeError::Stopped)
            }
        }
    }

    /// Returns a read index: a state at this index or later includes every write that was acknowledged before the call. Wait
    /// for it with [`Self::wait_applied`], then read. Callers that wait at the same time share one confirmation.
    pub async fn read_point(&self, by: LeaderCheck) -> Result<u64, ReadError> {
        let (reply, point) = oneshot::channel();
        let queue = match by {
            LeaderCheck::Confirm => &self.confirm,
            LeaderCheck::Lease => &self.lease,
        };
        queue.send(reply).map_err(|_| ReadError::Stopped)?;
        point.await.unwrap_or(Err(ReadError::Stopped))
    }

    /// Returns the term in which this member leads as the group's only voter, having applied every acknowledged entry. While
    /// the term stays the same, reads need no [read index](Self::read_point).
    pub fn single_voter_term(&self) -> Option<u64> {
        self.single_voter.term()
    }

    /// Returns the index of the last entry that this member has applied.
    pub fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    /// Waits until this member, leader or not, has applied the entry at `index`.
    pub async fn wait_applied(&self, index: u64) -> Result<(), ReadError> {
        let mut applied = self.applied.clone();
        let reached = applied.wait_for(|applied| *applied >= index).await;
        reached.map(|_| ()).map_err(|_| ReadError::Stopped)
    }

    /// Waits until every current voter of the group is known to have the committed entry at `index`. It waits as long as a
    /// voter is unreachable. Only a leader can answer.
    pub async fn wait_held(&self, index: u64) -> Result<(), ReadError> {
        let (reply, replicated) = oneshot::channel();
        let order = FullReplicationRequest { index, reply };
        self.hold.send(order).map_err(|_| ReadError::Stopped)?;
        replicated.await.unwrap_or(Err(ReadError::Stopped))
    }

    /// Returns the group's status as this member knows it. Counters may be 50 ms old; leader and membership are current.
    pub fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    /// Returns the time since this member was last known to be up to date. For a follower that is its last contact with the
    /// leader; for a leader, the last confirmation by a majority.
    pub fn since_last_contact(&self) -> Duration {
        let status = self.status.borrow();
        match status.role {
            Role::Leader if status.voters().count() == 1 => Duration::ZERO,
            Role::Leader => status.since_quorum().unwrap_or_default(),
            _ => self.last_contact.since(),
        }
    }

    /// Returns a receiver that is notified whenever [`Self::status`] changes.
    pub fn watch(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// Creates the group with its first voters, by id and address; this node must be one of them. Call it once in the life of
    /// a group, on one member. It is refused if the group has entries or votes.
    pub async fn bootstrap(&self, voters: BTreeMap<u64, String>) -> Result<(), ChangeError> {
        self.order(MembershipChange::Bootstrap(voters), Duration::MAX)
            .await
    }

    /// Adds a learner, which then receives the group's state. Wait until the status shows that it has caught up before you
    /// make it a voter.
    pub async fn add_learner(
        &self,
        id: u64,
        address: &str,
        time_limit: Duration,
    ) -> Result<(), ChangeError> {
        let change = MembershipChange::AddLearner(id, address.to_owned());
        self.order(change, time_limit).await
    }

    /// Makes these members the voters; they must already be members. Voters that are not in the set are removed in the same
    /// change; learners stay. The change is committed by majorities of both the old and the new voters.
    ///
    /// A leader that is not in the set steps down when the change is done: transfer leadership first.
    pub async fn set_voters(
        &self,
        voters: BTreeSet<u64>,
        time_limit: Duration,
    ) -> Result<(), ChangeError> {
        self.order(MembershipChange::SetVoters(voters), time_limit)
            .await
    }

    /// Removes a learner.
    pub async fn remove_learner(&self, id: u64, time_limit: Duration) -> Result<(), ChangeError> {
        self.order(MembershipChange::RemoveLearner(id), time_limit)
            .await
    }

    /// Transfers the group's leadership to a voter. Returns when this member knows that the other one leads. During a
    /// transfer proposals are refused, and are certainly not appended. If it fails, the group elects a leader, but the call waits
    /// until `time_limit`. A transfer to a silent member times out before it begins.
    pub async fn transfer(&self, to: u64, time_limit: Duration) -> Result<(), ChangeError> {
        self.order(MembershipChange::Transfer(to), time_limit).await
    }

    async fn order(
        &self,
        change: MembershipChange,
        time_limit: Duration,
    ) -> Result<(), ChangeError> {
        let (reply, done) = oneshot::channel();
        self.change
            .send(MembershipRequest {
                change,
                time_limit,
                reply,
            })
            .map_err(|_| ChangeError::Stopped)?;
        done.await.unwrap_or(Err(ChangeError::Stopped))
    }
}
