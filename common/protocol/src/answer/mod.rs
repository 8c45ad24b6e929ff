//! Answers. A frame has pieces of groups: groups come in any order, the answers within a group in the group's order.
//!
//! ```text
//! Answer := tag 6 | request id | last: 0 or 1 | pieces: 2 bytes | piece ...
//! piece  := group | first | answers: 2 bytes | answer ...
//! answer := 0 value              the get's value
//!         | 1                    missing: the get found no record
//!         | 2                    stored
//!         | 3 existed: 0 or 1    deleted, with or without effect
//!         | 4 reason: 1 byte     refused; some reasons are followed by a number, see [`Refusal`]
//!         | 5 owner epoch        wrong owner, certainly not applied
//!         | 6 distance           the get's value: that of the answer whose first byte is `distance`
//!                                bytes before the first byte of this one, in the same frame and with tag 0
//!         | 7 session            the session is open under this name
//!         | 8 version            stored, as this version of the record
//!         | 9 records            the records that the scan found, see [`Records`]
//!         | 10 answer            the answer to an update, as a byte string
//!         | 11 page              the answer to a listing, as a byte string
//! ```
//!
//! Tags 7 to 9 answer groups with [options](crate::group_options): groups that open a session, ask for versions, or scan.
//!
//! `group` is the number of the group in its request. `first` is the number of the first answered operation in that group.
//! Both count from 0. `last` is 1 in the frame with the last answer to the request.
//!
//! The server sends references (tag 6) only if the feature [`FEATURE_REFERENCES`](crate::control::FEATURE_REFERENCES) is
//! enabled. It still executes each get. A reference says that the get read the same bytes as the earlier one.
//!
//! If the feature [`FEATURE_SERVER_TIME`](crate::control::FEATURE_SERVER_TIME) is enabled, every answer frame reports how
//! long the server took for it. Nothing else changes:
//! ```text
//! TimedAnswer := tag 9 | request id | last | pieces: 2 bytes | server time: 8 bytes, nanoseconds | piece ...
//! ```
//!
//! The server's time begins when the server has read the last byte of the request frame from the socket. It ends when the
//! answer frame is finished.
//!
//! Answers to a group with the flag *any* come in frames without answers to other groups. These frames report how fresh
//! the answers are:
//!
//! ```text
//! FreshAnswer := tag 13 | request id | last | pieces: 2 bytes | server time: 8 bytes | entry: 8 bytes
//!                       | behind: 8 bytes | heard: 8 bytes | piece ...
//! ```
//!
//! The server's time is 0 there if that feature is not enabled. The other fields are those of [`Freshness`]. Refusals and
//! "wrong owner" may come in any frame.

mod frame;
mod records;
mod refusal;
mod writer;

pub use frame::{AnswerFrame, Piece, References};
pub use records::{Found, Records};
pub use refusal::Refusal;
pub use writer::AnswerWriter;
pub(crate) use writer::Mark;

use crate::partition_map::Ownership;
use crate::wire::VARINT_BYTES_MAX;
use std::time::Duration;

const TAG_VALUE: u8 = 0;
const TAG_MISSING: u8 = 1;
const TAG_STORED: u8 = 2;
const TAG_DELETED: u8 = 3;
const TAG_REFUSED: u8 = 4;
const TAG_WRONG_OWNER: u8 = 5;
const TAG_REFERENCE: u8 = 6;
const TAG_OPENED: u8 = 7;
const TAG_STORED_AS: u8 = 8;
const TAG_RECORDS: u8 = 9;
const TAG_UPDATED: u8 = 10;
const TAG_KEYS: u8 = 11;

const PIECES_BYTES: usize = 2;
const SERVER_TIME_BYTES: usize = 8;
const PIECE_HEADER_BYTES_MAX: usize = 5 + 3 + 2;
/// Longest answer without a value: "wrong owner".
const STATUS_BYTES_MAX: usize = 1 + 5 + VARINT_BYTES_MAX;
/// Longest reference. In a frame of several answers, distances have 16 bits.
const REFERENCE_BYTES_MAX: usize = 1 + 3;

/// The answer to one operation. A value borrows from the frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer<'a> {
    /// The get's value.
    Value(&'a [u8]),
    /// The get found no record.
    Missing,
    /// The put took effect.
    Stored,
    /// The delete took effect, or there was no record.
    Deleted {
        /// Whether there was a record to delete.
        existed: bool,
    },
    /// The operation was not applied.
    Refused(Refusal),
    /// The operation was not applied: this server knows that another one owns the partition.
    WrongOwner(Ownership),
    /// The session is open.
    Opened {
        /// The session's name, which its groups must carry, see [`Sequence`](crate::group_options::Sequence).
        session: u64,
    },
    /// The put took effect. This answers puts in a group that asks for versions.
    StoredAs {
        /// The record's version.
        version: u64,
    },
    /// The records that the scan found.
    Records(Records<'a>),
    /// The [encoded](crate::record::UpdateAnswer::decode) answer to an update.
    Updated(&'a [u8]),
    /// The [encoded](crate::listing::ListedKeys::decode) answer to a listing.
    Keys(&'a [u8]),
}

/// How fresh the data was from which a replica answered a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Freshness {
    /// The newest log entry of the partition that the answers may reflect. The replica has applied it, or was about to.
    pub entry: u64,
    /// Number of entries that the replica knew to be committed but had not applied.
    pub behind: u64,
    /// Time since the replica last heard from its leader; its knowledge of committed entries is that old. On the leader:
    /// time since a majority last confirmed its leadership.
    pub heard: Duration,
}

/// The position of an operation in its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The group's number in the request.
    pub group: u32,
    /// The operation's number in the group.
    pub operation: u32,
}
