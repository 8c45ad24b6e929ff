//! The segment that a recovery finds last, and that the writer continues.

use crate::directory::File;
use crate::segment_reader::{PIECE_BYTES, SegmentReader};
use std::io;

/// The last segment of the log.
pub(crate) struct LastSegment<F> {
    pub(crate) name: String,
    /// The sequence number of its first record.
    pub(crate) first: u64,
    /// The sequence number of its last record; less than `first` if it has no record.
    pub(crate) last: u64,
    pub(crate) file: F,
    /// The offset of the first record that is not proven to be on disk.
    pub(crate) from: u64,
    /// The offset at which its last record ends.
    pub(crate) end: u64,
}

impl<F: File> LastSegment<F> {
    /// Cuts the file after its last record and makes it durable. A failed sync may have lost records that the system still
    /// shows and treats as written. They are therefore written again.
    pub(crate) fn make_durable(&self) -> io::Result<()> {
        let mut reader = SegmentReader::new(&self.file)?;
        let mut piece = Vec::new();
        let mut offset = self.from;
        while offset < self.end {
            let record = reader.record(offset)?.ok_or_else(changed)?;
            record.write(&mut piece);
            offset += record.bytes() as u64;
            if piece.len() >= PIECE_BYTES || offset >= self.end {
                self.file.write_at(&piece, offset - piece.len() as u64)?;
                piece.clear();
            }
        }
        self.file.cut(self.end)?;
        self.file.sync()
    }
}

/// The system may drop the records of a failed sync between two reads.
pub(crate) fn changed() -> io::Error {
    io::Error::other("its end changed while it was read: start the server again")
}
