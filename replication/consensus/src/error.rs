//! The errors of the crate, grouped by what a caller can do about them.

use std::io;

/// Why a proposal was not answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This member does not lead the group. The proposal was certainly not appended: send it to the leader.
    #[error("this member does not lead the group; leader: {leader:?}")]
    NotLeader {
        /// The group's leader, if this member knows it.
        leader: Option<u64>,
    },
    /// Too many bytes of proposals are waiting. The proposal was certainly not appended: retry later.
    #[error("the group's queue of proposals is full")]
    Busy,
    /// The proposal is longer than [`crate::limits::PROPOSAL_BYTES_MAX`]. It was certainly not appended.
    #[error(
        "a proposal of {bytes} bytes is longer than {}",
        crate::limits::PROPOSAL_BYTES_MAX
    )]
    TooLong {
        /// Its length.
        bytes: usize,
    },
    /// The proposal may or may not take effect: its leader was deposed, or a majority did not answer in time.
    #[error("it is unknown whether the proposal takes effect")]
    Unknown,
    /// The group was stopped on this member. Earlier proposals may still take effect.
    #[error("the group is stopped on this member")]
    Stopped,
}

/// Why a read did not get a read index.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This member does not lead the group, or does not yet: ask the leader.
    #[error("this member does not lead the group; leader: {leader:?}")]
    NotLeader {
        /// The group's leader, if this member knows it.
        leader: Option<u64>,
    },
    /// A majority did not confirm the leader in time, or the leader's lease has expired. Retry.
    #[error("a majority of the group did not confirm its leader")]
    NoQuorum,
    /// The group was stopped on this member.
    #[error("the group is stopped on this member")]
    Stopped,
}

/// Why a change of the membership or of the leader failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This member does not lead the group: ask the leader.
    #[error("this member does not lead the group; leader: {leader:?}")]
    NotLeader {
        /// The group's leader, if this member knows it.
        leader: Option<u64>,
    },
    /// Another change is in progress. Only one can be at a time: wait for it.
    #[error("another membership change is in progress")]
    InProgress,
    /// The change names no voter, a node that is not a member, or a member with a different address.
    #[error("the change is not allowed: {0}")]
    NotAllowed(String),
    /// The change was not finished within the timeout. It may still happen: check the membership before you retry.
    #[error("the change timed out")]
    TimedOut,
    /// The leader was deposed, so it is unknown whether the change happened: check the membership.
    #[error("it is unknown whether the change happened")]
    Unknown,
    /// The group was stopped on this member.
    #[error("the group is stopped on this member")]
    Stopped,
}

/// Why a node or a group could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The group already runs on this node.
    #[error("group {0} runs on this node already")]
    GroupExists(u32),
    /// A setting contradicts another.
    #[error("settings: {0}")]
    Config(String),
    /// The system could not provide a thread or a socket.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The node was stopped.
    #[error("the node is stopped")]
    Stopped,
}
