//! The reasons why servers refuse operations.

use crate::frame::Malformed;
use crate::limits::VALUE_BYTES_MAX;
use crate::wire::Reader;

/// The reason that is followed by a version.
pub(crate) const VERSION_MISMATCH: u8 = 9;

/// Why the server refused an operation. The operation was certainly not applied this time, except for
/// [`Unsettled`](Self::Unsettled).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The put needs more memory than the server, or a replica of its partition, may use.
    #[error("the server's memory limit is reached")]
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
    /// The partition has reached its limit of waiting groups or of remembered answers.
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
    /// The group's number is below the lowest for which the session's client waits.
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
    #[error("the server's disk is full")]
    DiskFull,
    /// A write to the server's disk has failed, so the server can store nothing more.
    #[error(
        "the server's disk has failed a write; the server refuses writes until it is restarted"
    )]
    DiskFailed,
    /// The key is too long for the files of the server's engine.
    #[error("the key is too long for the engine that keeps the server's records")]
    KeyTooLong,
    /// The server does not keep its records in order, or has only a part of them.
    #[error("the server cannot scan: that needs a single server with --engine lsm")]
    NoScans,
    /// The user lacks the role `read` or `write`, which an operation of the group needs.
    #[error("the user may not do that: gets need the role read, puts and deletes the role write")]
    NotAllowed,
}

impl Refusal {
    /// The reason's code in a frame.
    pub(crate) fn code(self) -> u8 {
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
            Self::VersionMismatch { .. } => VERSION_MISMATCH,
            Self::Forgotten => 10,
            Self::ValueTooLong => 11,
            Self::DiskFull => 12,
            Self::DiskFailed => 13,
            Self::KeyTooLong => 14,
            Self::NoScans => 15,
            Self::NotAllowed => 16,
        }
    }

    /// The reason with this code. `found` is the version, for the reason that has one.
    pub(crate) fn of(code: u8, found: u64) -> Option<Self> {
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
            VERSION_MISMATCH => Self::VersionMismatch { found },
            10 => Self::Forgotten,
            11 => Self::ValueTooLong,
            12 => Self::DiskFull,
            13 => Self::DiskFailed,
            14 => Self::KeyTooLong,
            15 => Self::NoScans,
            16 => Self::NotAllowed,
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

/// Reads a reason, and the version after it if there is one.
pub(super) fn read(reader: &mut Reader<'_>) -> Result<Refusal, Malformed> {
    let code = reader.byte("refusal reason")?;
    let found = match code {
        VERSION_MISMATCH => reader.varint("version found")?,
        _ => 0,
    };
    Refusal::of(code, found).ok_or(Malformed::Unknown {
        what: "refusal reason",
        value: code.into(),
    })
}
