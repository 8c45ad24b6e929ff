//! The reasons why servers refuse operations.

use crate::frame::Malformed;
use crate::limits::{DEADLINE_MILLIS_MAX, VALUE_BYTES_MAX};
use crate::wire::Reader;

/// Why the server refused an operation. The operation was certainly not applied this time, except for
/// [`Unsettled`](Self::Unsettled).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The put needs more memory than the server, or a replica of its partition, may use.
    #[error(
        "the server's memory limit is reached: delete records, or raise --max-memory; `batchkv-admin status` shows the sizes"
    )]
    OutOfMemory,
    /// The group has a flag that this server does not know.
    #[error("the group has a flag that the server does not know")]
    UnknownFlag,
    /// The group asks for an option that only clusters have.
    #[error("the server is in no cluster: it has no sessions, no levels and no versions")]
    NoCluster,
    /// The partition has no leader at the moment.
    #[error("the partition has no leader at the moment")]
    NoLeader,
    /// The partition cannot take the group yet. For example, it has reached its limit of waiting groups or of remembered answers.
    /// A leader also answers this if it cannot tell whether all replicas have memory for the group.
    #[error("the partition is busy: try again when groups have been answered")]
    Busy,
    /// The leader changed before the group was committed, so it may still take effect. A group with a sequence can be resent.
    /// Without a sequence the outcome stays unknown.
    #[error(
        "the partition's leader has changed before the group was committed: it may take effect, or not"
    )]
    Unsettled,
    /// The session was not opened in this partition, or it was unused for too long. If the group was sent before, it is unknown
    /// whether it took effect then.
    #[error("the partition does not know the session")]
    SessionExpired,
    /// The group's number is below the lowest for which the session's client waits. Or the group has taken effect, and the partition
    /// had no memory to keep its long answer.
    #[error("the group was answered before, as its session says")]
    Answered,
    /// The group's number is too far above the lowest for which the session's client waits.
    #[error("the group is too far ahead of the session's lowest unanswered one")]
    TooFarAhead,
    /// The record does not have the version that the put expects.
    #[error("the record has version {found}")]
    VersionMismatch {
        /// The record's version; 0 = there is no record.
        found: u64,
    },
    /// The get was already answered once. Its value was too long to be remembered for a resent group. The writes of the group
    /// have taken effect.
    #[error("the get was answered before, and its value was too long to be cached")]
    Forgotten,
    /// The put's value is longer than allowed.
    #[error("the value is too long: allowed are up to {VALUE_BYTES_MAX} bytes")]
    ValueTooLong,
    /// The server's disk is full.
    #[error(
        "the server's disk is full: delete records, or enlarge the disk; `batchkv-admin status` shows the sizes"
    )]
    DiskFull,
    /// The server cannot read the record from its disk. Or a write to that disk has failed, so the server can store nothing more.
    #[error(
        "the server's disk has failed, and its log has the cause; after a failed write the server refuses writes until it is restarted"
    )]
    DiskFailed,
    /// The key is too long for the files of the server's engine.
    #[error("the key is too long for the engine that keeps the server's records")]
    KeyTooLong,
    /// The server does not keep its records in order, or has only a part of them.
    #[error("the server cannot scan: that needs a single server with --engine lsm")]
    NoScans,
    /// The user lacks the role `read` or `write`, which an operation of the group needs.
    #[error(
        "the user may not do that: gets need the role read, puts and deletes the role write. Increments and writes that return a value need both"
    )]
    NotAllowed,
    /// The cluster was upgraded from a release without updates and listings, and not all its members have started since.
    #[error(
        "the upgraded cluster has not enabled updates yet, such as expiry times, counters, transactions and puts over HTTP: start or remove the members that its log names"
    )]
    NoUpdates,
    /// The time to live or the deadline is 0, or too far away.
    #[error(
        "a time of {millis} ms: allowed is at least 1 ms, and an expiry time up to {DEADLINE_MILLIS_MAX} ms after 1970"
    )]
    InvalidTime {
        /// The time.
        millis: u64,
    },
    /// The increment found a value that is not a [number](crate::record::parse_number).
    #[error(
        "the record's value of {bytes} bytes is not a decimal integer from {} to {}: put one, or delete the record",
        i64::MIN,
        i64::MAX
    )]
    NotANumber {
        /// The value's length.
        bytes: u64,
    },
    /// The sum of an increment does not fit 64 bits.
    #[error(
        "the increment of {found} would overflow: a counter holds {} to {}",
        i64::MIN,
        i64::MAX
    )]
    Overflow {
        /// The counter's value.
        found: i64,
    },
    /// The append would make the value too long.
    #[error("the append would make a value of {bytes} bytes: allowed are up to {VALUE_BYTES_MAX}")]
    AppendTooLong {
        /// The length that the value would have.
        bytes: u64,
    },
    /// The cursor of a listing is damaged, or belongs to another store or prefix.
    #[error("this store has not returned the cursor for this prefix: list again without a cursor")]
    InvalidCursor,
    /// The value does not fit into the memory for the group's answers, or an earlier operation on the key was refused for that.
    /// The library resends such operations.
    #[error(
        "the batch returns more values from one partition than the server has memory for: send smaller batches"
    )]
    TooMuchReturned,
}

impl Refusal {
    /// The reason's code in a frame.
    #[must_use]
    pub fn code(self) -> u8 {
        match self {
            Self::OutOfMemory => 0,
            Self::UnknownFlag => 1,
            Self::NoCluster => 2,
            Self::NoLeader => 3,
            Self::Busy => 4,
            Self::Unsettled => 5,
            Self::SessionExpired => 6,
            Self::Answered => 7,
            Self::TooFarAhead => 8,
            Self::VersionMismatch { .. } => 9,
            Self::Forgotten => 10,
            Self::ValueTooLong => 11,
            Self::DiskFull => 12,
            Self::DiskFailed => 13,
            Self::KeyTooLong => 14,
            Self::NoScans => 15,
            Self::NotAllowed => 16,
            Self::NoUpdates => 17,
            Self::InvalidTime { .. } => 18,
            Self::NotANumber { .. } => 19,
            Self::Overflow { .. } => 20,
            Self::AppendTooLong { .. } => 21,
            Self::InvalidCursor => 22,
            Self::TooMuchReturned => 23,
        }
    }

    /// The number after the code, if the reason has one.
    #[must_use]
    pub fn number(self) -> Option<u64> {
        match self {
            Self::VersionMismatch { found } => Some(found),
            Self::InvalidTime { millis } => Some(millis),
            Self::NotANumber { bytes } | Self::AppendTooLong { bytes } => Some(bytes),
            Self::Overflow { found } => Some(found as u64),
            _ => None,
        }
    }

    /// The reason with this code, and with this [number](Self::number) if it has one.
    #[must_use]
    pub fn of(code: u8, number: u64) -> Option<Self> {
        Some(match code {
            0 => Self::OutOfMemory,
            1 => Self::UnknownFlag,
            2 => Self::NoCluster,
            3 => Self::NoLeader,
            4 => Self::Busy,
            5 => Self::Unsettled,
            6 => Self::SessionExpired,
            7 => Self::Answered,
            8 => Self::TooFarAhead,
            9 => Self::VersionMismatch { found: number },
            10 => Self::Forgotten,
            11 => Self::ValueTooLong,
            12 => Self::DiskFull,
            13 => Self::DiskFailed,
            14 => Self::KeyTooLong,
            15 => Self::NoScans,
            16 => Self::NotAllowed,
            17 => Self::NoUpdates,
            18 => Self::InvalidTime { millis: number },
            19 => Self::NotANumber { bytes: number },
            20 => Self::Overflow {
                found: number as i64,
            },
            21 => Self::AppendTooLong { bytes: number },
            22 => Self::InvalidCursor,
            23 => Self::TooMuchReturned,
            _ => return None,
        })
    }

    /// Whether the server may accept the same group later.
    #[must_use]
    pub fn passes(self) -> bool {
        matches!(
            self,
            Self::NoLeader | Self::Busy | Self::Unsettled | Self::TooFarAhead
        )
    }
}

/// Reads a reason, and the number after it if there is one.
pub(super) fn read(reader: &mut Reader<'_>) -> Result<Refusal, Malformed> {
    let code = reader.byte("refusal reason")?;
    let number = match Refusal::of(code, 0).and_then(Refusal::number) {
        Some(_) => reader.varint("number of a refusal")?,
        None => 0,
    };
    Refusal::of(code, number).ok_or(Malformed::Unknown {
        what: "refusal reason",
        value: code.into(),
    })
}
