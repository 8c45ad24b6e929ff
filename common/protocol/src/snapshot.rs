//! The format of a partition's snapshot: the state of a replica as one byte stream, which may be divided into chunks at any
//! byte. A new copy of the partition is made from it, and operators store it as a backup.
//!
//! ```text
//! snapshot := "bkvi" | format: 1 byte, 1 | record .. record | end
//! record   := 1 | key: 2 bytes | stored: 4 bytes | key | stored value      the key has this value
//!           | 2 | key: 2 bytes | key                                       the key is absent
//!           | 4 | deadline: 8 bytes | the fields of kind 1                  the key has this value until the deadline
//!           | 5 | time: 8 bytes                                             the partition's time, if it has one; not in backups
//! end      := 3 | applied: 8 bytes | version: 8 bytes | table: 4 bytes | table of the clients' sessions
//! ```
//!
//! Integers are little-endian. A stored value ends with its version, which has 8 bytes. If several records have the same key,
//! the last one counts. Readers refuse bytes after the end.

use crate::frame::{Malformed, within};
use crate::group_options::VERSION_BYTES;
use crate::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::record::Record;

/// Longest table of client sessions, in bytes.
pub const TABLE_BYTES_MAX: usize = 32 << 20;

const MAGIC: &[u8; 4] = b"bkvi";
const FORMAT: u8 = 1;

const STORED: u8 = 1;
const REMOVED: u8 = 2;
const END: u8 = 3;
const EXPIRING: u8 = 4;
const TIME: u8 = 5;

/// Appends the start of a snapshot.
pub fn write_begin(out: &mut Vec<u8>) {
    out.extend_from_slice(MAGIC);
    out.push(FORMAT);
}

/// Appends a record whose value is a stored value, and which may have a deadline.
pub fn write_record(out: &mut Vec<u8>, key: &[u8], record: Record<'_>) {
    let stored = record.value;
    match record.meta.deadline {
        0 => out.push(STORED),
        deadline => {
            out.push(EXPIRING);
            out.extend_from_slice(&deadline.to_le_bytes());
        }
    }
    out.extend_from_slice(&(key.len() as u16).to_le_bytes());
    out.extend_from_slice(&(stored.len() as u32).to_le_bytes());
    out.extend_from_slice(key);
    out.extend_from_slice(stored);
}

/// Appends the fact that a key is absent.
pub fn write_removed(out: &mut Vec<u8>, key: &[u8]) {
    out.push(REMOVED);
    out.extend_from_slice(&(key.len() as u16).to_le_bytes());
    out.extend_from_slice(key);
}

/// Appends the partition's time, in milliseconds since 1970.
pub fn write_time(out: &mut Vec<u8>, millis: u64) {
    out.push(TIME);
    out.extend_from_slice(&millis.to_le_bytes());
}

/// Appends the end: the last log entry and the last version that the records include, and the table of sessions.
pub fn write_end(out: &mut Vec<u8>, applied: u64, version: u64, table: &[u8]) {
    out.push(END);
    out.extend_from_slice(&applied.to_le_bytes());
    out.extend_from_slice(&version.to_le_bytes());
    out.extend_from_slice(&(table.len() as u32).to_le_bytes());
    out.extend_from_slice(table);
}

/// One part of a snapshot. It borrows from the bytes that were read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part<'a> {
    /// The start.
    Begin,
    /// A record.
    Stored {
        /// Its key.
        key: &'a [u8],
        /// Its value, followed by its version.
        stored: &'a [u8],
        /// Its deadline; 0 = none.
        deadline: u64,
    },
    /// The partition's time, in milliseconds since 1970.
    Time(u64),
    /// There is no record with this key.
    Removed {
        /// The key.
        key: &'a [u8],
    },
    /// The last part.
    End {
        /// The last log entry that the records include.
        applied: u64,
        /// The last version that was assigned.
        version: u64,
        /// The clients' sessions, in the format of the cluster's servers.
        table: &'a [u8],
    },
}

/// The part that may come next, for readers that read part by part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expected {
    /// [`Part::Begin`].
    Begin,
    /// Any other part.
    Record,
    /// No part: the snapshot has ended.
    Nothing,
}

/// The next part and its length, or `None` while it is incomplete.
///
/// # Errors
/// When the bytes are not a valid continuation of the snapshot.
pub fn read(expected: Expected, bytes: &[u8]) -> Result<Option<(Part<'_>, usize)>, Malformed> {
    let mut reader = Reader { bytes, at: 0 };
    let part = match (expected, bytes.first()) {
        (Expected::Begin, _) => reader.begin()?,
        (Expected::Record, _) => reader.record()?,
        (Expected::Nothing, None) => None,
        (Expected::Nothing, Some(&next)) => {
            return Err(unknown("byte after the end of a snapshot:", next));
        }
    };
    Ok(part.map(|part| (part, reader.at)))
}

fn unknown(what: &'static str, value: u8) -> Malformed {
    let value = value.into();
    Malformed::Unknown { what, value }
}

struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    fn slice(&mut self, count: usize) -> Option<&'a [u8]> {
        let slice = self.bytes[self.at..].get(..count)?;
        self.at += count;
        Some(slice)
    }

    fn integer(&mut self, width: usize) -> Option<u64> {
        let mut bytes = [0; 8];
        bytes[..width].copy_from_slice(self.slice(width)?);
        Some(u64::from_le_bytes(bytes))
    }

    fn begin(&mut self) -> Result<Option<Part<'a>>, Malformed> {
        let Some(magic) = self.slice(MAGIC.len()) else {
            return Ok(None);
        };
        if magic != MAGIC {
            return Err(unknown("begin of a snapshot:", magic[0]));
        }
        match self.slice(1) {
            None => Ok(None),
            Some([FORMAT]) => Ok(Some(Part::Begin)),
            Some(found) => Err(unknown("format of a snapshot:", found[0])),
        }
    }

    fn record(&mut self) -> Result<Option<Part<'a>>, Malformed> {
        match self.slice(1) {
            None => Ok(None),
            Some([STORED]) => self.stored(0),
            Some([EXPIRING]) => self.integer(8).map_or(Ok(None), |at| self.stored(at)),
            Some([TIME]) => Ok(self.integer(8).map(Part::Time)),
            Some([REMOVED]) => self.removed(),
            Some([END]) => self.end(),
            Some(found) => Err(unknown("kind of record in a snapshot:", found[0])),
        }
    }

    fn stored(&mut self, deadline: u64) -> Result<Option<Part<'a>>, Malformed> {
        let (Some(key_bytes), Some(stored_bytes)) = (self.integer(2), self.integer(4)) else {
            return Ok(None);
        };
        let (key_bytes, stored_bytes) = (key_bytes as usize, stored_bytes as usize);
        within("key length", key_bytes, 1, KEY_BYTES_MAX)?;
        let stored_bytes_max = VALUE_BYTES_MAX + VERSION_BYTES;
        within(
            "stored length",
            stored_bytes,
            VERSION_BYTES,
            stored_bytes_max,
        )?;
        let (key, stored) = (self.slice(key_bytes), self.slice(stored_bytes));
        Ok(key.zip(stored).map(|(key, stored)| Part::Stored {
            key,
            stored,
            deadline,
        }))
    }

    fn removed(&mut self) -> Result<Option<Part<'a>>, Malformed> {
        let Some(key_bytes) = self.integer(2) else {
            return Ok(None);
        };
        within("key length", key_bytes as usize, 1, KEY_BYTES_MAX)?;
        let key = self.slice(key_bytes as usize);
        Ok(key.map(|key| Part::Removed { key }))
    }

    fn end(&mut self) -> Result<Option<Part<'a>>, Malformed> {
        let numbers = (self.integer(8), self.integer(8), self.integer(4));
        let (Some(applied), Some(version), Some(table_bytes)) = numbers else {
            return Ok(None);
        };
        let table_bytes = table_bytes as usize;
        within(
            "length of the sessions' table",
            table_bytes,
            0,
            TABLE_BYTES_MAX,
        )?;
        let table = self.slice(table_bytes);
        Ok(table.map(|table| Part::End {
            applied,
            version,
            table,
        }))
    }
}
