//! Copies a directory while a journal may be writing there.
//!
//! The copy keeps all files open, so they stay readable even if they are removed. Records are written in order. The copy
//! therefore reads the newest segment first, and each segment from its last page to its first. All records before one that
//! was read are read later, and are therefore complete. The copy is a state that a crash could have left.

use crate::directory::{Directory, File};
use crate::error::OpenError;
use crate::format::{UNFINISHED_COPY, length_without_zeros};
use crate::recovery::JournalFiles;
use crate::segment_reader::PIECE_BYTES;
use std::io;

/// The unit in which the system reads.
const PAGE_BYTES: usize = 4096;

/// The open files that a start would read.
#[derive(Debug)]
pub struct BackupFiles<F> {
    store: Option<[u8; 16]>,
    checkpoint: Option<(String, F)>,
    /// From the oldest to the newest.
    segments: Vec<(String, F)>,
}

/// Opens the files that a start would read, and calls `beside` to open the matching engine files. Both belong to the same
/// checkpoint.
///
/// # Errors
/// The errors of the system and of `beside`.
pub fn open_for_backup<D: Directory, T>(
    directory: &D,
    mut beside: impl FnMut() -> io::Result<T>,
) -> Result<(BackupFiles<D::File>, T), OpenError> {
    let mut files = JournalFiles::of(directory)?;
    loop {
        let engine_files = beside().map_err(|cause| OpenError::system("the engine's files", cause));
        let opened = BackupFiles::open(directory, &files);
        let now = JournalFiles::of(directory)?;
        if now.has_same_names(&files) {
            return Ok((opened?, engine_files?));
        }
        files = now;
    }
}

impl<F: File> BackupFiles<F> {
    fn open<D: Directory<File = F>>(
        directory: &D,
        files: &JournalFiles,
    ) -> Result<Self, OpenError> {
        let open = |name: String| match directory.open(&name) {
            Ok(file) => Ok((name, file)),
            Err(cause) => Err(OpenError::system(&name, cause)),
        };
        Ok(Self {
            store: files.store(directory)?,
            checkpoint: files.checkpoint_name().map(open).transpose()?,
            segments: files.segment_names().map(open).collect::<Result<_, _>>()?,
        })
    }

    /// Returns the store's id; `None` if there are no files.
    #[must_use]
    pub fn store(&self) -> Option<[u8; 16]> {
        self.store
    }

    /// Copies the files to `directory`, and calls `beside` to write the engine files of the same checkpoint. Everything is
    /// durable when this function returns.
    ///
    /// # Errors
    /// The errors of the system and of `beside`. No store starts from the incomplete copy.
    pub fn copy(
        &self,
        directory: &impl Directory,
        beside: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        directory.create(UNFINISHED_COPY, 0)?.sync()?;
        directory.sync()?;
        beside()?;
        self.copy_files(directory)?;
        directory.sync()?;
        directory.remove(UNFINISHED_COPY)?;
        directory.sync()
    }

    fn copy_files(&self, directory: &impl Directory) -> io::Result<()> {
        for (name, segment) in self.segments.iter().rev() {
            let copy = directory.create(name, 0)?;
            let bytes = read_backwards(segment, |piece, offset| {
                let used = &piece[..length_without_zeros(piece)];
                if used.is_empty() {
                    return Ok(());
                }
                copy.write_at(used, offset)
            })?;
            // A record may end in zeros.
            copy.cut(bytes as u64)?;
            copy.sync()?;
        }
        if let Some((name, checkpoint)) = &self.checkpoint {
            let copy = directory.create(name, 0)?;
            let (mut at, end) = (0, length(checkpoint)?);
            let mut piece = vec![0; PIECE_BYTES];
            while at < end {
                piece.truncate(end - at);
                checkpoint.read_at(&mut piece, at as u64)?;
                copy.write_at(&piece, at as u64)?;
                at += piece.len();
            }
            copy.sync()?;
        }
        Ok(())
    }
}

/// Reads a segment from its last page to its first, passes its pieces and their offsets to `take`, and returns its length.
/// The journal cuts the zeros off a segment that it leaves; the read then starts again.
fn read_backwards(
    segment: &impl File,
    mut take: impl FnMut(&[u8], u64) -> io::Result<()>,
) -> io::Result<usize> {
    let mut piece = Vec::new();
    loop {
        let bytes = length(segment)?;
        let read = (0..bytes).step_by(PIECE_BYTES).rev().try_for_each(|start| {
            piece.resize(PIECE_BYTES.min(bytes - start), 0);
            for (number, page) in piece.chunks_mut(PAGE_BYTES).enumerate().rev() {
                segment.read_at(page, (start + number * PAGE_BYTES) as u64)?;
            }
            take(&piece, start as u64)
        });
        if read.is_ok() || length(segment)? >= bytes {
            return read.map(|()| bytes);
        }
    }
}

fn length(file: &impl File) -> io::Result<usize> {
    usize::try_from(file.bytes()?).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// A segment of ones with three pages. Its first read fails, after a cut to `bytes_after_read`.
    struct Segment {
        bytes_after_read: u64,
        was_read: Cell<bool>,
    }

    impl File for Segment {
        fn bytes(&self) -> io::Result<u64> {
            Ok(match self.was_read.get() {
                true => self.bytes_after_read,
                false => 3 * PAGE_BYTES as u64,
            })
        }

        fn read_at(&self, buffer: &mut [u8], _offset: u64) -> io::Result<()> {
            buffer.fill(1);
            match self.was_read.replace(true) {
                true => Ok(()),
                false => Err(io::ErrorKind::UnexpectedEof.into()),
            }
        }

        fn write_at(&self, _bytes: &[u8], _offset: u64) -> io::Result<()> {
            unreachable!("a backup only reads")
        }

        fn cut(&self, _bytes: u64) -> io::Result<()> {
            unreachable!("a backup only reads")
        }

        fn sync(&self) -> io::Result<()> {
            unreachable!("a backup only reads")
        }
    }

    #[test]
    fn a_segment_is_read_again_only_if_it_was_cut() {
        let read = |bytes_after_read| {
            let was_read = Cell::new(false);
            let segment = Segment {
                bytes_after_read,
                was_read,
            };
            let mut content = Vec::new();
            let read = read_backwards(&segment, |piece, _| {
                content = piece.to_vec();
                Ok(())
            });
            read.is_ok().then_some(content)
        };
        assert_eq!(read(5000), Some(vec![1; 5000]));
        assert_eq!(read(3 * PAGE_BYTES as u64), None);
    }
}
