//! Reads a segment in pieces, so that a start needs little memory beside the records.

use crate::directory::File;
use crate::format::{BODY_BYTES_MAX, FRAMING_BYTES, FramedRecord, length_without_zeros};
use std::io;

/// The unit in which files are read and copied.
pub(crate) const PIECE_BYTES: usize = 1 << 20;

/// Holds one piece of a file, or one longer record.
pub(crate) struct SegmentReader<'a, F> {
    file: &'a F,
    file_bytes: u64,
    piece: Vec<u8>,
    piece_offset: u64,
}

impl<'a, F: File> SegmentReader<'a, F> {
    pub(crate) fn new(file: &'a F) -> io::Result<Self> {
        Ok(Self {
            file,
            file_bytes: file.bytes()?,
            piece: Vec::new(),
            piece_offset: 0,
        })
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Returns `length` bytes from `offset` on, or as many as the file has.
    pub(crate) fn bytes(&mut self, offset: u64, length: usize) -> io::Result<&[u8]> {
        let left = usize::try_from(self.file_bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let length = length.min(left);
        let piece_end = self.piece_offset + self.piece.len() as u64;
        if offset < self.piece_offset || offset + length as u64 > piece_end {
            self.piece.resize(length.max(PIECE_BYTES).min(left), 0);
            self.file.read_at(&mut self.piece, offset)?;
            self.piece_offset = offset;
        }
        let start = (offset - self.piece_offset) as usize;
        Ok(&self.piece[start..start + length])
    }

    /// Returns the record at `offset`; `None` if it is not complete and valid.
    pub(crate) fn record(&mut self, offset: u64) -> io::Result<Option<FramedRecord<'_>>> {
        let Some(&length) = self.bytes(offset, 4)?.first_chunk() else {
            return Ok(None);
        };
        let body_bytes = u32::from_le_bytes(length) as usize;
        let framed_bytes = FRAMING_BYTES + body_bytes;
        if body_bytes > BODY_BYTES_MAX || offset + framed_bytes as u64 > self.file_bytes {
            return Ok(None);
        }
        Ok(FramedRecord::read(self.bytes(offset, framed_bytes)?))
    }

    /// Returns the offset after the last byte that is not zero, but at least `from`.
    pub(crate) fn end_without_zeros(&mut self, from: u64) -> io::Result<u64> {
        let mut end = from;
        for offset in (from..self.file_bytes).step_by(PIECE_BYTES) {
            let used = length_without_zeros(self.bytes(offset, PIECE_BYTES)?);
            if used > 0 {
                end = offset + used as u64;
            }
        }
        Ok(end)
    }
}
