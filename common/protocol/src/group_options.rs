//! The options of groups: the flags, and the values before the operations that some flags need.
//!
//! ```text
//! flags   := sum of   1 sequence   2 any   4 all   8 leader   16 versions   32 opens   64 scans   128 limited
//! options := [session number floor] with the flag sequence
//!            [entry]                with the flag any
//!            [records]              with the flag scans
//!            [bytes]                with the flag limited
//! ```
//!
//! The group's `length` counts the options.
//! All flags except *scans* need the feature [`FEATURE_CLUSTER`](crate::control::FEATURE_CLUSTER). Servers without it refuse
//! the group.
//!
//! - *sequence*: the client may resend the group until its answer has come, with the same number and the same operations.
//!   The group takes effect once.
//! - *any*: any replica that has applied `entry` may answer a group that only reads, whatever the group's epoch.
//!   - Its answers come in frames that report [how fresh](crate::answer::Freshness) they are. This also holds for groups that
//!     write. Refusals may come in any frame.
//!   - A client should send the highest entry of the partition that any answer has reported. It then never reads older data
//!     than it read or wrote before.
//!   - After a partition was reset because of a loss, its entries are above all earlier ones.
//! - *all* or *leader*, not both: how many members must have the group's writes before the server answers, see [`Ack`].
//! - *versions*: records have versions, which are 8 bytes, little-endian.
//!   - A get's value is followed by the record's version. A put is answered with the record's new version.
//!   - A put's value is followed by 8 bytes that are not stored: the version that the record must have. 0 means that there
//!     must be no record, and [`ANY_VERSION`] allows any. With [`RESTORED`] it is the version that the record gets.
//! - *opens*, alone: the group opens a session. Its only answer is the session's name. The 3 bytes `3 0 0` replace the
//!   operations.
//! - *scans*, alone: each operation is a get. Its answer has the partition's records from the get's key on, in the order of the
//!   keys' bytes.
//!   - The answer has at most `records` records and [`SCAN_BYTES_MAX`](crate::limits::SCAN_BYTES_MAX) bytes, see
//!     [`Records`](crate::answer::Records). Each record is as it was at some moment of the scan.
//!   - This flag needs the feature [`FEATURE_SCANS`](crate::control::FEATURE_SCANS). Servers without it refuse the group.
//! - *limited*, not with *any*: no answer has a value of more than `bytes`.
//!   - An operation that would return a longer one is refused with [`TooMuchReturned`](crate::Refusal::TooMuchReturned).
//!     So are the group's later writes of that key, so that the client can resend them in their order. A later read may be answered.
//!   - Members set it for the operations that they forward, once all members know it. Servers of 0.1.3 refuse the group.

use crate::frame::{Malformed, within};
pub use crate::limits::VERSION_BYTES;
use crate::limits::{FRAME_BYTES_MAX, OPENING_BYTES, SCAN_RECORDS_MAX};
use crate::wire::{Reader, VARINT_BYTES_MAX, put_varint};
use wincode::{SchemaRead, SchemaWrite};

/// Flag: the client may resend the group.
pub const SEQUENCE: u8 = 1;
/// Flag: any replica may answer.
pub const ANY: u8 = 2;
/// Flag: the server answers when all voters have the group's writes.
pub const ALL: u8 = 4;
/// Flag: the server answers when the leader has the group's writes.
pub const LEADER: u8 = 8;
/// Flag: values come with versions.
pub const VERSIONS: u8 = 16;
/// Flag: the group opens a session.
pub const OPENS: u8 = 32;
/// Flag: the group's gets are scans.
pub const SCANS: u8 = 64;
/// Flag: the length of returned values is limited.
pub const LIMITED: u8 = 128;

/// The expected version of an unconditional put.
pub const ANY_VERSION: u64 = u64::MAX;
/// Bit in a put's version: the record gets this version, unless it already has this or a later one. The partition must
/// [no longer assign](crate::OperatorRequest::RaiseVersions) this version itself.
pub const RESTORED: u64 = 1 << 63;

/// The bytes that replace the operations in a group that opens a session.
pub(crate) const OPENING: [u8; OPENING_BYTES] = [3, 0, 0];
/// Longest options: the three integers of a sequence, and an entry or a limit.
pub(crate) const OPTIONS_BYTES_MAX: usize = 4 * VARINT_BYTES_MAX;

/// Identifies a group within a session, and says which answers the client has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Sequence {
    /// The session's name, from the answer to its opening.
    pub session: u64,
    /// The group's number among the session's groups in this partition. Numbers start at 0 and increase.
    pub number: u64,
    /// The lowest number without an answer at the client; it is at most `number`.
    pub floor: u64,
}

/// How many members must have a group's writes before the server answers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Ack {
    /// A majority. No acknowledged write is lost while a majority lives.
    #[default]
    Quorum,
    /// All voters.
    All,
    /// The leader alone. Acknowledged writes may be lost if it dies. This applies only to groups whose writes are unconditional
    /// puts; others are answered as with `Quorum`.
    Leader,
}

/// The options of a group. The default is a group without flags.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupOptions {
    /// Allows the client to resend the group safely.
    pub sequence: Option<Sequence>,
    /// Any replica that has applied this log entry may answer. It is the newest entry of the partition that the client has seen;
    /// 0 = none.
    pub any: Option<u64>,
    /// When the server answers the group.
    pub ack: Ack,
    /// Values come with versions, and puts are conditional.
    pub versions: bool,
    /// The group opens a session; it has no other options.
    pub opens: bool,
    /// The group's gets are scans for at most this many records each, from 1 to [`SCAN_RECORDS_MAX`]. The group has no other
    /// options.
    pub scan: Option<u32>,
    /// The longest value that an answer may have. It excludes `any`.
    pub value_bytes_max: Option<u32>,
}

impl GroupOptions {
    /// The options of a group that opens a session.
    pub const OPENING: Self = Self {
        sequence: None,
        any: None,
        ack: Ack::Quorum,
        versions: false,
        opens: true,
        scan: None,
        value_bytes_max: None,
    };

    /// The group's flags.
    #[must_use]
    pub(crate) fn flags(&self) -> u8 {
        let ack = match self.ack {
            Ack::Quorum => 0,
            Ack::All => ALL,
            Ack::Leader => LEADER,
        };
        let flag = |is_set: bool, flag| u8::from(is_set) * flag;
        flag(self.sequence.is_some(), SEQUENCE)
            | flag(self.any.is_some(), ANY)
            | ack
            | flag(self.versions, VERSIONS)
            | flag(self.opens, OPENS)
            | flag(self.scan.is_some(), SCANS)
            | flag(self.value_bytes_max.is_some(), LIMITED)
    }

    /// Reads the options at the start of a group's body. Returns them and their length; the operations follow. A group that opens
    /// a session has no options.
    ///
    /// # Errors
    /// When a flag is not allowed with the others; when the body ends inside the options; when a sequence's floor is
    /// above its number; or when a scan asks for no records or too many.
    pub fn read(flags: u8, body: &[u8]) -> Result<(Self, usize), Malformed> {
        let ack = match flags & (ALL | LEADER) {
            0 => Ack::Quorum,
            ALL => Ack::All,
            LEADER => Ack::Leader,
            _ => return Err(unknown(flags)),
        };
        let stands_alone = |flag| flags & flag == 0 || flags == flag;
        if !stands_alone(OPENS) || !stands_alone(SCANS) || flags & (ANY | LIMITED) == ANY | LIMITED
        {
            return Err(unknown(flags));
        }
        let mut reader = Reader { bytes: body, at: 0 };
        let sequence = match flags & SEQUENCE {
            0 => None,
            _ => Some(read_sequence(&mut reader)?),
        };
        let any = match flags & ANY {
            0 => None,
            _ => Some(reader.varint("entry")?),
        };
        let scan = match flags & SCANS {
            0 => None,
            _ => Some(read_scan(&mut reader)?),
        };
        let value_bytes_max = match flags & LIMITED {
            0 => None,
            _ => Some(reader.count(FRAME_BYTES_MAX, "limit of values")? as u32),
        };
        let options = Self {
            sequence,
            any,
            ack,
            versions: flags & VERSIONS != 0,
            opens: flags & OPENS != 0,
            scan,
            value_bytes_max,
        };
        Ok((options, reader.at))
    }

    /// Writes the options at `bytes[at..]` and returns the offset after them. The caller has reserved the space.
    pub(crate) fn put(&self, bytes: &mut [u8], mut at: usize) -> usize {
        if let Some(sequence) = self.sequence {
            at = put_varint(bytes, at, sequence.session);
            at = put_varint(bytes, at, sequence.number);
            at = put_varint(bytes, at, sequence.floor);
        }
        let number = self
            .any
            .or(self.scan.or(self.value_bytes_max).map(u64::from));
        number.map_or(at, |number| put_varint(bytes, at, number))
    }
}

fn read_sequence(reader: &mut Reader<'_>) -> Result<Sequence, Malformed> {
    let session = reader.varint("session")?;
    let number = reader.varint("number")?;
    let floor = reader.varint("floor")?;
    if floor > number {
        return Err(Malformed::OutOfRange {
            what: "floor",
            value: floor,
            min: 0,
            max: number,
        });
    }
    Ok(Sequence {
        session,
        number,
        floor,
    })
}

fn read_scan(reader: &mut Reader<'_>) -> Result<u32, Malformed> {
    let max = SCAN_RECORDS_MAX as usize;
    let records = reader.count(max, "records of a scan")?;
    within("records of a scan", records, 1, max)?;
    Ok(records as u32)
}

/// Checks the bytes that replace the operations in a group that opens a session.
pub(crate) fn check_opening(operations: u16, body: &[u8]) -> Result<(), Malformed> {
    within("number of sessions to open", operations.into(), 1, 1)?;
    match body == OPENING {
        true => Ok(()),
        false => Err(Malformed::Unknown {
            what: "opening of a session, of length",
            value: body.len() as u64,
        }),
    }
}

fn unknown(flags: u8) -> Malformed {
    Malformed::Unknown {
        what: "group flags",
        value: flags.into(),
    }
}
