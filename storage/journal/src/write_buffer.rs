//! A buffer of records that are not written yet.

use crate::format::{FRAMING_BYTES, FramedRecord};

/// Appended records in their format on disk, and the sequence number of the last one. A thread can append without access to
/// the [journal](crate::Journal) that writes them.
#[derive(Debug)]
pub struct WriteBuffer {
    bytes: Vec<u8>,
    last: u64,
}

impl WriteBuffer {
    pub(crate) fn behind(last: u64) -> Self {
        let bytes = Vec::new();
        Self { bytes, last }
    }

    /// Appends a record, and returns its sequence number. `write` appends the body, of 1 to
    /// `BODY_BYTES_MAX` bytes. `durable` is a sequence number up to which all records are
    /// known to be synced.
    #[inline]
    pub fn append(&mut self, durable: u64, write: impl FnOnce(&mut Vec<u8>)) -> u64 {
        self.last += 1;
        let start = self.bytes.len();
        self.bytes.resize(start + FRAMING_BYTES, 0);
        write(&mut self.bytes);
        FramedRecord::seal(&mut self.bytes[start..], [self.last, durable]);
        self.last
    }

    /// Moves all records to the end of `other`, whose records were appended earlier.
    pub(crate) fn move_to(&mut self, other: &mut Self) {
        match other.bytes.is_empty() {
            true => std::mem::swap(&mut self.bytes, &mut other.bytes),
            false => other.bytes.append(&mut self.bytes),
        }
        other.last = self.last;
    }

    /// Removes the records, and keeps their memory for later ones.
    pub fn clear(&mut self) {
        self.bytes.clear();
    }

    /// Returns the bodies of the records, in order.
    pub(crate) fn bodies(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || {
            let record = FramedRecord::read(rest)?;
            rest = &rest[record.bytes()..];
            Some(record.body)
        })
    }

    /// Returns the records in their format on disk.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the sequence number of the last appended record.
    #[must_use]
    pub(crate) fn last(&self) -> u64 {
        self.last
    }
}
