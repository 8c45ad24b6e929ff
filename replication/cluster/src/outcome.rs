//! Outcomes of a group's writes, as plain data.

use crate::limits::{SHORT_ANSWER_BYTES, SHORT_GROUP_BYTES_MAX};
use batchkv_protocol::Refusal;
use std::sync::Arc;
use wincode::{SchemaRead, SchemaWrite};

/// The outcome of one write, or of a get that cannot be repeated because a later write of its group changes the key.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum WriteOutcome {
    /// The put took effect, and its record has this version.
    Stored {
        /// The record's version.
        version: u64,
    },
    /// The delete was executed.
    Deleted {
        /// Whether there was something to delete.
        existed: bool,
    },
    /// The conditional put found another version than it asked for, and changed nothing.
    Mismatch {
        /// The version found; 0 = absent.
        found: u64,
    },
    /// The get's value.
    Value {
        /// The record's version.
        version: u64,
        /// The record's value.
        value: Box<[u8]>,
    },
    /// The get found nothing.
    Missing,
    /// The get or update was answered once, with a value that was too long to remember. The writes of its group have taken
    /// effect.
    Forgotten,
    /// The [encoded](batchkv_protocol::record::UpdateAnswer::encode) answer to an update.
    Updated(Box<[u8]>),
    /// The update has changed nothing, for [this reason](batchkv_protocol::Refusal::of).
    Refused {
        /// The reason's code.
        code: u8,
        /// Its number, or 0.
        number: u64,
    },
}

// The table of sessions counts this size, so members of all versions must agree on it.
const _: () = assert!(size_of::<WriteOutcome>() == 32);

impl WriteOutcome {
    /// Whether a leader may [release](crate::node::LocalGroups::release_outcomes) the outcomes of this group.
    ///
    /// Counters and the short values of gets never make a group long. Busy clients have megabytes of them, and free them soon.
    #[must_use]
    pub fn are_long(outcomes: &[Self]) -> bool {
        let counted_bytes = |outcome: &Self| match outcome {
            Self::Updated(answer) if answer.len() > SHORT_ANSWER_BYTES => answer.len(),
            Self::Value { value, .. } if value.len() > SHORT_GROUP_BYTES_MAX => value.len(),
            _ => 0,
        };
        outcomes.iter().map(counted_bytes).sum::<usize>() > SHORT_GROUP_BYTES_MAX
    }

    pub(crate) fn refused(reason: Refusal) -> Self {
        Self::Refused {
            code: reason.code(),
            number: reason.number().unwrap_or(0),
        }
    }

    /// The length of its value, or of its encoded answer.
    pub(crate) fn value_bytes(&self) -> usize {
        match self {
            Self::Value { value, .. } | Self::Updated(value) => value.len(),
            _ => 0,
        }
    }

    /// Its size in memory, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.value_bytes()
    }
}

/// The outcomes of a group's writes, in their order.
pub type WriteOutcomes = Arc<[WriteOutcome]>;

/// Why a group, or a request to open a session, changed nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum GroupRefusal {
    /// The session was not opened in this partition, or received no group for
    /// [`SESSION_IDLE_MAX`](crate::limits::SESSION_IDLE_MAX). It is unknown whether the group took effect when it was
    /// first sent.
    #[error("the partition does not know the session")]
    SessionExpired,
    /// The number is below the session's floor: the client already has its answer, or the leader has released the outcomes.
    #[error("the group was answered before, as its session says")]
    Answered,
    /// The number is [`NUMBERS_AHEAD_MAX`](crate::limits::NUMBERS_AHEAD_MAX) or more above the lowest unanswered one.
    /// The group was certainly not applied.
    #[error("the group is too far ahead of the session's lowest unanswered one")]
    TooFarAhead,
    /// The remembered outcomes have reached the limit of the session or of the partition. The group was certainly not
    /// applied.
    #[error("the partition's session table is full: try again when groups have been answered")]
    Full,
}
