//! The types with which this crate configures openraft: entries, members and runtime. They are private to the crate.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use openraft::RaftTypeConfig;
use openraft::impls::{
    BoxedErrorSource, EntryPayload, InlineBatch, OneshotResponder, leader_id_std,
};
use openraft::raft::AppendEntriesRequest;
use openraft::type_config::alias::{self, CommittedLeaderIdOf};
use openraft_rt::deterministic_rng::DeterministicRng;

use crate::runtime::AlignedTimers;

/// Tokio's current thread, with random numbers (election timeouts) from the seed of the scope that a
/// task was spawned in.
pub(crate) type Runtime = DeterministicRng<AlignedTimers>;

pub(crate) type LogId = alias::LogIdOf<Types>;
pub(crate) type Vote = alias::VoteOf<Types>;
pub(crate) type Entry = alias::EntryOf<Types>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub(crate) type Membership = openraft::Membership<u64, MemberAddress>;

/// The openraft types of every group of this crate. All state machines share them, since an entry is bytes and answers do not
/// pass through openraft ([`crate::state_machine_adapter::WaitingProposal`]).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

impl RaftTypeConfig for Types {
    type D = ProposalBatch;
    type R = ();
    type NodeId = u64;
    type Node = MemberAddress;
    type Term = u64;
    // One leader a term, as in the paper; openraft's own default allows several.
    type LeaderId = leader_id_std::LeaderId<u64, u64>;
    type Vote = openraft::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, MemberAddress>;
    type Payload = EntryPayload<ProposalBatch, Membership>;
    type Entry = openraft::Entry<CommittedLeaderIdOf<Self>, Self::Payload>;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = OneshotResponder<Self, T>
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

/// The address of a member. It is part of the membership entries, so a leader can connect to new members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MemberAddress {
    pub(crate) address: Arc<str>,
}

/// The payload of an entry: the proposals that arrived while the previous batch was in progress.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ProposalBatch {
    /// Identifies the callers that wait for this batch on the member that proposed it; 0 elsewhere. It is not sent.
    pub(crate) ticket: u64,
    /// The leader's log time, in milliseconds ([`crate::log_clock::LogClock`]).
    pub(crate) time_millis: u64,
    pub(crate) proposals: Arc<[Bytes]>,
}

impl ProposalBatch {
    /// Returns the size of the batch's proposals in memory and on the wire, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.proposals.iter().map(Bytes::len).sum()
    }
}

/// Shows no key and no value, because openraft logs entries.
impl fmt::Debug for ProposalBatch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{self} of {} bytes", self.bytes())
    }
}

impl fmt::Display for ProposalBatch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} proposals", self.proposals.len())
    }
}

/// Returns the size of an entry, as counted for the limits of logs and messages.
pub(crate) fn entry_bytes(entry: &Entry) -> usize {
    /// Space for the log id, the payload tag, the counts and the log's own data for an entry.
    const OVERHEAD: usize = 64;
    OVERHEAD
        + match &entry.payload {
            EntryPayload::Normal(round) => round.bytes() + 16 * round.proposals.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        }
}

/// Returns the id of a request's last entry, or its `prev_log_id` if it has no entries.
pub(crate) fn last_log_id(append: &AppendEntriesRequest<Types>) -> Option<LogId> {
    let last = append.entries.last().map(|entry| entry.log_id);
    last.or(append.prev_log_id)
}

/// The vote and the last entry of a member when it left its group. If the member returns, it begins with an empty log. It
/// votes as if it still had these entries, because the group had counted on them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FormerState {
    pub(crate) vote: Vote,
    /// Its last entry.
    pub(crate) last: Option<LogId>,
}
