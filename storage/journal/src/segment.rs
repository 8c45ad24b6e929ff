//! One segment of the journal while it is written.

use crate::directory::{Directory, File};
use crate::format::{FRAMING_BYTES, HEADER_BYTES, Header};
use crate::last_segment::LastSegment;
use crate::segment_reader::PIECE_BYTES;
use std::io;
use std::sync::Arc;

/// Bytes kept free after the last record: for the sync marks of the current sync and of the next one.
pub(crate) const MARKS_BYTES: u64 = 2 * FRAMING_BYTES as u64;

/// An open segment.
#[derive(Debug)]
pub(crate) struct Segment<F> {
    pub(crate) file: Arc<F>,
    pub(crate) name: String,
    pub(crate) first: u64,
    /// The offset of the next record.
    pub(crate) end: u64,
    /// All bytes before this offset are synced.
    pub(crate) synced: u64,
    /// All bytes before this offset were [filled](crate::Options::zeros_bytes).
    filled: u64,
    /// The file's length.
    pub(crate) bytes: u64,
}

impl<F: File> Segment<F> {
    /// Turns a file of `bytes` bytes into a segment, which survives a crash with its header.
    pub(crate) fn begin<D: Directory<File = F>>(
        directory: &D,
        (file, unfinished): (F, &str),
        header: Header,
        bytes: u64,
    ) -> io::Result<Self> {
        let name = header.kind.name(header.sequence);
        let made = file
            .write_at(&header.encode(), 0)
            .and_then(|()| file.sync())
            .and_then(|()| directory.rename(unfinished, &name))
            .and_then(|()| directory.sync());
        if let Err(error) = made {
            // Removes the file, because its name is needed again. If it was already renamed, the next segment replaces it.
            let _removed = directory.remove(unfinished);
            return Err(error);
        }
        Ok(Self::with_header(file, header, bytes))
    }

    /// Creates a segment without records.
    pub(crate) fn with_header(file: F, header: Header, bytes: u64) -> Self {
        Self {
            file: Arc::new(file),
            name: header.kind.name(header.sequence),
            first: header.sequence,
            end: HEADER_BYTES as u64,
            synced: HEADER_BYTES as u64,
            filled: HEADER_BYTES as u64,
            bytes,
        }
    }

    /// Writes at the end, and does not move the end.
    pub(crate) fn put(&mut self, bytes: &[u8], zeros: &[u8]) -> io::Result<()> {
        self.fill(self.end + bytes.len() as u64, zeros)?;
        self.file.write_at(bytes, self.end)
    }

    /// Continues in a recovered segment, which ends with its last record. It accepts `writable_bytes` more bytes, if the disk has
    /// them.
    pub(crate) fn resume(old: LastSegment<F>, writable_bytes: u64) -> Self {
        let end = old.end;
        Self {
            file: Arc::new(old.file),
            name: old.name,
            first: old.first,
            end,
            synced: end,
            filled: end,
            bytes: end + MARKS_BYTES + writable_bytes,
        }
    }

    /// Fills the stretch in which the records up to `end` will end with `zeros`, unless that was done. The stretch is as long
    /// as `zeros`.
    fn fill(&mut self, end: u64, zeros: &[u8]) -> io::Result<()> {
        if zeros.is_empty() || end <= self.filled {
            return Ok(());
        }
        let stretch = zeros.len() as u64;
        let begin = end - end % stretch;
        // There are no records after the filled part.
        let from = self.filled.max(begin);
        self.filled = (begin + stretch).min(self.bytes);
        self.file
            .write_at(&zeros[..(self.filled - from) as usize], from)
    }

    /// Syncs while another sync is running. If that other sync fails, the system drops the unwritten data and reports the
    /// error only once. The data is therefore written again first.
    pub(crate) fn sync_again(&self) -> io::Result<()> {
        let mut piece = Vec::new();
        for offset in (self.synced..self.end).step_by(PIECE_BYTES) {
            piece.resize(PIECE_BYTES.min((self.end - offset) as usize), 0);
            self.file.read_at(&mut piece, offset)?;
            self.file.write_at(&piece, offset)?;
        }
        self.file.sync()
    }
}
