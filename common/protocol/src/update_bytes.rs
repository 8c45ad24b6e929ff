//! The bytes of [updates](Update) and of their answers. Batches, frames, proposals and sessions carry them without reading them.
//!
//! ```text
//! update := when | expiry | returns | change
//! when   := 0 always | 1 absent | 2 present | 3 version: u64 | 4 not this version: u64 | 5 expiring
//! expiry := 0 keep | 1 never | 2 in: u64 | 3 keep or in: u64 | 4 at: u64
//! returns:= 0 nothing | 1 old | 2 new
//! change := 0 keep | 1 set: rest | 2 append: rest | 3 add: i64 | 4 remove | 5 restore: version: u64, rest
//!
//! answer := flags | version: u64 | length of the value: u32 | [deadline: u64 | time to live: u64] | [value: rest]
//! flags  := 0 unmet, 1 unchanged, 2 stored or 3 deleted;  plus 4 existed, 8 has a deadline, 16 has a value
//! ```
//!
//! Tags and flags have one byte, and integers are little-endian. `rest` is all remaining bytes.

use crate::answer::Answer;
use crate::frame::{Malformed, within};
use crate::limits::VALUE_BYTES_MAX;
use crate::record::{Change, Expiry, Meta, Returns, Update, UpdateAnswer, UpdateStatus, When};

const STATUSES: [UpdateStatus; 4] = [
    UpdateStatus::Unmet,
    UpdateStatus::Unchanged,
    UpdateStatus::Stored,
    UpdateStatus::Deleted,
];
const EXISTED: u8 = 4;
const HAS_DEADLINE: u8 = 8;
const HAS_VALUE: u8 = 16;

impl<'a> Update<'a> {
    /// Appends the update's bytes. Its value comes last.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut field = |tag: u8, number: Option<u64>| {
            out.push(tag);
            if let Some(number) = number {
                out.extend_from_slice(&number.to_le_bytes());
            }
        };
        match self.when {
            When::Always => field(0, None),
            When::Absent => field(1, None),
            When::Present => field(2, None),
            When::Version(version) => field(3, Some(version)),
            When::NotVersion(version) => field(4, Some(version)),
            When::Expiring => field(5, None),
        }
        match self.expiry {
            Expiry::Keep => field(0, None),
            Expiry::Never => field(1, None),
            Expiry::In(millis) => field(2, Some(millis)),
            Expiry::KeepOrIn(millis) => field(3, Some(millis)),
            Expiry::At(millis) => field(4, Some(millis)),
        }
        field(self.returns as u8, None);
        let (tag, number, rest): (_, _, &[u8]) = match self.change {
            Change::Keep => (0, None, &[]),
            Change::Set(value) => (1, None, value),
            Change::Append(suffix) => (2, None, suffix),
            Change::Add(amount) => (3, Some(amount as u64), &[]),
            Change::Remove => (4, None, &[]),
            Change::Restore { value, version } => (5, Some(version), value),
        };
        field(tag, number);
        out.extend_from_slice(rest);
    }

    /// Reads an [encoded](Self::encode) update.
    ///
    /// # Errors
    /// When the bytes are not exactly one update, or its value is too long.
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let update = read_update(bytes).ok_or_else(|| unknown("update of length", bytes))?;
        let value_bytes = update.added_bytes().unwrap_or(0);
        within("value length", value_bytes, 0, VALUE_BYTES_MAX)?;
        Ok(update)
    }
}

#[inline]
fn read_update(mut rest: &[u8]) -> Option<Update<'_>> {
    let when = match rest.split_off_first()? {
        0 => When::Always,
        1 => When::Absent,
        2 => When::Present,
        3 => When::Version(number(&mut rest)?),
        4 => When::NotVersion(number(&mut rest)?),
        5 => When::Expiring,
        _ => return None,
    };
    let expiry = match rest.split_off_first()? {
        0 => Expiry::Keep,
        1 => Expiry::Never,
        2 => Expiry::In(number(&mut rest)?),
        3 => Expiry::KeepOrIn(number(&mut rest)?),
        4 => Expiry::At(number(&mut rest)?),
        _ => return None,
    };
    let returns = match rest.split_off_first()? {
        0 => Returns::Nothing,
        1 => Returns::Old,
        2 => Returns::New,
        _ => return None,
    };
    let change = match rest.split_off_first()? {
        0 if rest.is_empty() => Change::Keep,
        1 => Change::Set(rest),
        2 => Change::Append(rest),
        3 => Change::Add(i64::from_le_bytes(rest.try_into().ok()?)),
        4 if rest.is_empty() => Change::Remove,
        5 => Change::Restore {
            version: number(&mut rest)?,
            value: rest,
        },
        _ => return None,
    };
    Some(Update {
        when,
        change,
        expiry,
        returns,
    })
}

impl<'a> UpdateAnswer<'a> {
    /// Appends the answer's bytes.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let has_deadline = self.meta.deadline != 0;
        let flag = |is_set: bool, flag| u8::from(is_set) * flag;
        out.push(
            self.status as u8
                | flag(self.existed, EXISTED)
                | flag(has_deadline, HAS_DEADLINE)
                | flag(self.value.is_some(), HAS_VALUE),
        );
        out.extend_from_slice(&self.meta.version.to_le_bytes());
        out.extend_from_slice(&self.value_bytes.to_le_bytes());
        if has_deadline {
            out.extend_from_slice(&self.meta.deadline.to_le_bytes());
            out.extend_from_slice(&self.ttl_millis.to_le_bytes());
        }
        if let Some(value) = self.value {
            out.extend_from_slice(value);
        }
    }

    /// The answer for a frame. Its bytes replace the content of `buffer`.
    #[inline]
    pub fn to_answer<'b>(&self, buffer: &'b mut Vec<u8>) -> Answer<'b> {
        buffer.clear();
        self.encode(buffer);
        Answer::Updated(buffer)
    }

    /// Reads an [encoded](Self::encode) answer.
    ///
    /// # Errors
    /// When the bytes are not exactly one answer.
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        read_answer(bytes).ok_or_else(|| unknown("answer to an update, of length", bytes))
    }
}

#[inline]
fn read_answer(mut rest: &[u8]) -> Option<UpdateAnswer<'_>> {
    let flags = *rest.split_off_first()?;
    let status = *STATUSES.get(usize::from(flags & !(EXISTED | HAS_DEADLINE | HAS_VALUE)))?;
    let version = number(&mut rest)?;
    let value_bytes = u32::from_le_bytes(*rest.split_off(..4)?.first_chunk()?);
    let (deadline, ttl_millis) = match flags & HAS_DEADLINE {
        0 => (0, 0),
        _ => (number(&mut rest)?, number(&mut rest)?),
    };
    let value = (flags & HAS_VALUE != 0).then_some(rest);
    (value.is_some() || rest.is_empty()).then_some(UpdateAnswer {
        status,
        existed: flags & EXISTED != 0,
        meta: Meta { version, deadline },
        ttl_millis,
        value_bytes,
        value,
    })
}

#[inline]
fn number(rest: &mut &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(*rest.split_off(..8)?.first_chunk()?))
}

fn unknown(what: &'static str, bytes: &[u8]) -> Malformed {
    let value = bytes.len() as u64;
    Malformed::Unknown { what, value }
}
