//! The answers to scans.
//!
//! ```text
//! records := cut: 0 or 1 | count | { key value }
//! ```
//!
//! The records are in the order of their keys' bytes. `cut` says that more of the requested records exist but did not fit.
//! To get them, the client scans again from the key after the last one.

use crate::frame::{Malformed, within};
use crate::limits::{KEY_BYTES_MAX, SCAN_BYTES_MAX, SCAN_RECORDS_MAX, VALUE_BYTES_MAX};
use crate::wire::{Reader, put_varint, varint_bytes};

/// Space for the fields before the records.
const HEAD_BYTES_MAX: usize = 1 + 3;
const _: () = assert!(SCAN_RECORDS_MAX <= u16::MAX as u32);

/// The records that a scan found. They borrow from the frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Records<'a> {
    /// The bytes as in the frame, already checked.
    bytes: &'a [u8],
}

impl<'a> Records<'a> {
    /// Reads the bytes that [`as_bytes`](Self::as_bytes) returned.
    ///
    /// # Errors
    /// When the bytes are not valid records.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader { bytes, at: 0 };
        let records = Self::read(&mut reader)?;
        reader.end().map(|()| records)
    }

    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let start = reader.at;
        reader.flag("cut mark")?;
        let count = reader.count(SCAN_RECORDS_MAX as usize, "record count")?;
        for _ in 0..count {
            read_record(reader)?;
        }
        Ok(Self {
            bytes: &reader.bytes[start..reader.at],
        })
    }

    /// The records' bytes as in the frame.
    #[must_use]
    pub fn as_bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Whether more of the requested records exist.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.bytes.first() == Some(&1)
    }

    /// Number of records.
    #[must_use]
    pub fn len(&self) -> usize {
        self.begin().1
    }

    /// Whether the scan found no record.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Key and value of each record, in the order of the keys.
    pub fn iter(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let (mut reader, count) = self.begin();
        // The bytes were checked, so there is no error.
        (0..count).map_while(move |_| read_record(&mut reader).ok())
    }

    /// A reader before the first record, and the number of records.
    fn begin(&self) -> (Reader<'a>, usize) {
        let mut reader = Reader {
            bytes: self.bytes,
            at: 1,
        };
        // The bytes were checked, so there is no error.
        let count = reader.count(SCAN_RECORDS_MAX as usize, "record count");
        (reader, count.unwrap_or(0))
    }
}

fn read_record<'a>(reader: &mut Reader<'a>) -> Result<(&'a [u8], &'a [u8]), Malformed> {
    let key_bytes = reader.count(KEY_BYTES_MAX, "key length")?;
    within("key length", key_bytes, 1, KEY_BYTES_MAX)?;
    let key = reader.slice(key_bytes, "key")?;
    let value_bytes = reader.count(VALUE_BYTES_MAX, "value length")?;
    Ok((key, reader.slice(value_bytes, "value")?))
}

/// Collects the records that a scan finds, and builds the answer. It reuses its memory for the next scan.
#[derive(Debug, Default)]
pub struct Found {
    /// Space for the header, then the records.
    bytes: Vec<u8>,
    count: u32,
    records_max: u32,
    is_cut: bool,
}

impl Found {
    /// Begins the answer to a scan for up to `records_max` records.
    pub fn begin(&mut self, records_max: u32) {
        self.bytes.clear();
        self.bytes.resize(HEAD_BYTES_MAX, 0);
        (self.count, self.records_max, self.is_cut) = (0, records_max, false);
    }

    /// Adds the next record, if it fits. Returns whether the scan should continue.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> bool {
        let field_bytes = |field: &[u8]| varint_bytes(field.len() as u64) + field.len();
        let start = self.bytes.len();
        let end = start + field_bytes(key) + field_bytes(value);
        if self.count > 0 && end - HEAD_BYTES_MAX > SCAN_BYTES_MAX {
            self.is_cut = true;
            return false;
        }
        self.bytes.resize(end, 0);
        let mut at = start;
        for field in [key, value] {
            at = put_varint(&mut self.bytes, at, field.len() as u64);
            self.bytes[at..at + field.len()].copy_from_slice(field);
            at += field.len();
        }
        self.count += 1;
        self.count < self.records_max
    }

    /// The finished answer.
    pub fn records(&mut self) -> Records<'_> {
        let count = u64::from(self.count);
        let start = HEAD_BYTES_MAX - 1 - varint_bytes(count);
        self.bytes[start] = self.is_cut.into();
        put_varint(&mut self.bytes, start + 1, count);
        Records {
            bytes: &self.bytes[start..],
        }
    }
}
