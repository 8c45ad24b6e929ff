//! The format of the messages between members.
//!
//! ```text
//! message    := kind u8 | group u32 | call u64 | body          integers are little-endian, of fixed width
//!
//! append     1  vote | option prev | option commit | count u32 | { entry } | shared u64
//! vote       2  vote | option last | ordered u8                pre-vote 3: the same
//!                                                              ordered: by the previous term's leader, as a transfer
//! transfer   4  vote | to u64 | option last
//! begin      5  vote | transfer u64 | time u64 | option last | option members-at | members
//! chunk      6  transfer u64 | number u64 | crc32c u32 | bytes
//! end        7  vote | transfer u64 | chunks u64
//! ask        8                                                 asks for a member's vote, last entry and role
//! poll       9  count u32 | { group u32 }                      belongs to no group
//!
//! appended 129  0 success | 1 partly: option position | 2 conflict | 3 higher: vote
//! voted    130  vote | granted u8 | option last
//! handed   131  0 accepted | 1 vote changed: vote vote | 2 not flushed: option position, option position
//! next     132  number u64                                     the next expected chunk
//! ended    133  vote
//! refused  134  0 no such group | 1 no such transfer | 2 failed
//! standing 135  vote | option last | leads u8 | recovers u8
//! reports  136  count u32 | { option (vote | option commit | current leader u8 | sets u16 | { count u16 | { id u64 } }) }
//!
//! message  200  bytes                                          belongs to no group, and is not answered
//!
//! entry      := position | 0 blank | 1 batch | 2 members
//! batch      := time u64 | count u32 | { length u32 } | { bytes }
//! members    := sets u16 | { count u16 | { id u64 } } | count u16 | { id u64 | length u16 | address }
//! vote       := term u64 | node u64 | committed u8
//! position   := term u64 | index u64                           option x := 0 u8 | 1 u8 x
//! ```
//!
//! A message is malformed if it is cut short, has extra bytes, or has a value out of range. It then ends the connection that
//! it arrived on. `call` is chosen by the caller, and matches a reply with its request.

mod raft_messages;
mod read;
mod write;

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, TransferLeaderRequest, TransferLeaderResponse, VoteResponse,
};

use crate::poll::report::Report;
use crate::types::{LogId, SnapshotMeta, Types, Vote};

pub(crate) use raft_messages::{AppendReply, Candidacy};
pub(crate) use read::{Reader, read};
pub(crate) use write::{Writer, write};

/// A message with an invalid format, and the reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed message between members: {0}")]
pub struct Malformed(pub(crate) &'static str);

/// The group and the call that a message belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Envelope {
    pub(crate) group: u32,
    pub(crate) call: u64,
}

/// The content of a message.
#[derive(Debug, Clone)]
pub(crate) enum Body {
    Request(Request),
    Reply(Reply),
    /// A message between two nodes that belongs to no group.
    Message(Bytes),
}

/// Begins the transfer of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Begin {
    pub(crate) vote: Vote,
    pub(crate) transfer: u64,
    pub(crate) time_millis: u64,
    pub(crate) meta: SnapshotMeta,
}

#[derive(Debug, Clone)]
pub(crate) enum Request {
    /// With the index of the last entry that all members have.
    Append(AppendEntriesRequest<Types>, u64),
    Vote(Candidacy),
    PreVote(Candidacy),
    Transfer(TransferLeaderRequest<Types>),
    Begin(Box<Begin>),
    Chunk {
        transfer: u64,
        number: u64,
        crc: u32,
        bytes: Bytes,
    },
    End {
        vote: Vote,
        transfer: u64,
        chunks: u64,
    },
    /// Sent by a recovering member.
    Ask,
    /// Asks for a report about each of these groups.
    Poll(Vec<u32>),
}

/// The vote, the last entry and the role of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VoterState {
    pub(crate) vote: Vote,
    /// Its last entry.
    pub(crate) last: Option<LogId>,
    /// Whether it leads, in the term of its vote.
    pub(crate) leads: bool,
    /// Whether it may have lost entries that it had acknowledged.
    pub(crate) recovers: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reply {
    Appended(AppendReply),
    Voted(VoteResponse<Types>),
    Transferred(TransferLeaderResponse<Types>),
    Next { number: u64 },
    Ended { vote: Vote },
    VoterState(VoterState),
    Reports(Vec<Option<Report>>),
    Refused(RefusedRequest),
}

/// Why a request was not carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RefusedRequest {
    #[error("the group does not run there")]
    NoGroup,
    #[error("the snapshot's transfer is not known there")]
    NoTransfer,
    #[error("the group failed or stopped there")]
    Failed,
}

/// Whether a message contains a chunk of a snapshot.
pub(crate) fn is_chunk(message: &[u8]) -> bool {
    message.first() == Some(&kind::CHUNK)
}

/// The kinds of messages, as the format above numbers them.
mod kind {
    pub(super) const APPEND: u8 = 1;
    pub(super) const VOTE: u8 = 2;
    pub(super) const PRE_VOTE: u8 = 3;
    pub(super) const TRANSFER: u8 = 4;
    pub(super) const BEGIN: u8 = 5;
    pub(super) const CHUNK: u8 = 6;
    pub(super) const END: u8 = 7;
    pub(super) const ASK: u8 = 8;
    pub(super) const POLL: u8 = 9;
    pub(super) const APPENDED: u8 = 129;
    pub(super) const VOTED: u8 = 130;
    pub(super) const TRANSFERRED: u8 = 131;
    pub(super) const NEXT: u8 = 132;
    pub(super) const ENDED: u8 = 133;
    pub(super) const REFUSED: u8 = 134;
    pub(super) const VOTER_STATE: u8 = 135;
    pub(super) const REPORTS: u8 = 136;
    pub(super) const NOTE: u8 = 200;
}

#[cfg(test)]
mod tests;
