//! The segment that a recovery finds last, and that the writer continues.

use crate::directory::File;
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
    /// These records.
    pub(crate) unproven: Vec<u8>,
}

impl<F: File> LastSegment<F> {
    /// Returns the offset at which its last record ends.
    pub(crate) fn end(&self) -> u64 {
        self.from + self.unproven.len() as u64
    }

    /// Cuts the file after its last record and makes it durable. A failed sync may have lost records that the system still
    /// shows and treats as written. They are therefore written again.
    pub(crate) fn make_durable(&self) -> io::Result<()> {
        self.file.write_at(&self.unproven, self.from)?;
        self.file.cut(self.end())?;
        self.file.sync()
    }
}
