//! Frames: how the byte stream is divided, and the kinds of frames.
//!
//! ```text
//! frame := length: u32 LE, bytes of the body | body
//! body  := one value of this enum, in bincode's format (the tag is a variable-length integer):
//!     0 ClientHello   1 ServerHello   2 CountersRequest   3 Counters   4 Error      see `control`
//!     5 Request                                                                     see `request`
//!     6 Answer                                                                      see `answer`
//!     7 StatusRequest   8 Status                                                    see `control`
//!     9 TimedAnswer                                                                 see `answer`
//!    10 PeerHello   11 OperatorHello   12 Map                                       see `hello`, `control`
//!    13 FreshAnswer                                                                 see `answer`
//!    14 OperatorRequest   15 OperatorAnswer                                         see `operator`
//!    16 FullStatus                                                                  see `control`
//!    17 Login                                                                       see `hello`
//!    18 DetailedStatus                                                              see `control`
//!    20 JoinRequest   21 JoinAnswer                                                see `join`
//! ```
//!
//! A body with unused bytes at its end is malformed. A frame longer than
//! [`REQUEST_FRAME_BYTES`](crate::limits::REQUEST_FRAME_BYTES) must have exactly one operation. A frame longer than
//! [`FRAME_BYTES`](crate::limits::FRAME_BYTES) must have exactly one answer, or a map, or an answer to an operator.

use crate::limits::FRAME_BYTES_MAX;

/// Length of the prefix before each body, which has the body's length.
pub const LENGTH_BYTES: usize = 4;

pub(crate) const TAG_REQUEST: u8 = 5;
pub(crate) const TAG_ANSWER: u8 = 6;
const TAG_STATUS_REQUEST: u8 = 7;
pub(crate) const TAG_TIMED_ANSWER: u8 = 9;
const TAG_PEER_HELLO: u8 = 10;
const TAG_MAP: u8 = 12;
pub(crate) const TAG_FRESH_ANSWER: u8 = 13;
pub(crate) const TAG_OPERATOR_REQUEST: u8 = 14;
pub(crate) const TAG_LOGIN: u8 = 17;
const TAG_DETAILED_STATUS: u8 = 18;
const TAG_JOIN_REQUEST: u8 = 20;
const TAG_JOIN_ANSWER: u8 = 21;

/// The kind of a body, according to its tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Hello, counters, status, map, error, or a request of an operator or its answer: decode it with
    /// [`Control::decode`](crate::Control::decode).
    Control,
    /// Operations: parse them with [`RequestFrame::parse`](crate::RequestFrame::parse).
    Request,
    /// Answers: parse them with [`AnswerFrame::parse`](crate::AnswerFrame::parse).
    Answer,
}

/// How bytes from a peer violate the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The bytes end inside the named field.
    #[error("the frame ends inside its {0}")]
    Truncated(&'static str),
    /// Bytes follow the last field of the body.
    #[error("{0} bytes follow the end of the frame's content")]
    Trailing(usize),
    /// A tag or flag is unknown at this place.
    #[error("unknown {what} {value}")]
    Unknown {
        /// The name of the field.
        what: &'static str,
        /// Its value.
        value: u64,
    },
    /// A length or count is outside its limits.
    #[error("{what} is {value}: allowed are {min} to {max}")]
    OutOfRange {
        /// The name of the field.
        what: &'static str,
        /// Its value.
        value: u64,
        /// Lowest allowed value.
        min: u64,
        /// Highest allowed value.
        max: u64,
    },
    /// A key does not belong to the partition of its group.
    #[error("a key of partition {actual} is in a group of partition {claimed}")]
    WrongPartition {
        /// The group's partition.
        claimed: u32,
        /// The key's partition according to its hash.
        actual: u32,
    },
    /// A control frame cannot be decoded.
    #[error("a control frame does not decode")]
    Control,
}

/// The kind of a body, from its first byte.
///
/// # Errors
/// When the body is empty or its tag is unknown.
#[inline]
pub fn kind(body: &[u8]) -> Result<Kind, Malformed> {
    match body.first() {
        None => Err(Malformed::Truncated("tag")),
        Some(
            0..TAG_REQUEST
            | &TAG_STATUS_REQUEST
            | TAG_PEER_HELLO..=TAG_MAP
            | TAG_OPERATOR_REQUEST..=TAG_DETAILED_STATUS
            | TAG_JOIN_REQUEST..=TAG_JOIN_ANSWER,
        ) => Ok(Kind::Control),
        Some(&TAG_REQUEST) => Ok(Kind::Request),
        Some(&(TAG_ANSWER | TAG_TIMED_ANSWER | TAG_FRESH_ANSWER)) => Ok(Kind::Answer),
        Some(&tag) => Err(Malformed::Unknown {
            what: "frame tag",
            value: u64::from(tag),
        }),
    }
}

/// The length of the first frame in `bytes`, including the prefix. `None` if there are fewer than [`LENGTH_BYTES`] bytes.
///
/// # Errors
/// When the length is zero or makes the frame longer than [`FRAME_BYTES_MAX`].
#[inline]
pub(crate) fn frame_bytes(bytes: &[u8]) -> Result<Option<usize>, Malformed> {
    let Some((prefix, _)) = bytes.split_first_chunk::<LENGTH_BYTES>() else {
        return Ok(None);
    };
    let body_bytes = u32::from_le_bytes(*prefix) as usize;
    within(
        "frame length",
        body_bytes,
        1,
        FRAME_BYTES_MAX - LENGTH_BYTES,
    )?;
    Ok(Some(LENGTH_BYTES + body_bytes))
}

#[inline]
pub(crate) fn within(
    what: &'static str,
    value: usize,
    min: usize,
    max: usize,
) -> Result<(), Malformed> {
    if (min..=max).contains(&value) {
        return Ok(());
    }
    Err(Malformed::OutOfRange {
        what,
        value: value as u64,
        min: min as u64,
        max: max as u64,
    })
}
