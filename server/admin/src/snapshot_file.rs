//! Reads a partition's snapshot from a file, part by part: memory holds no more than its longest part.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context, bail};
use batchkv_protocol::snapshot::{self, Expected, Part};
use serde::{Deserialize, Serialize};

/// The number of bytes that one read takes from the file.
const READ_BYTES: u64 = 256 << 10;

/// A summary of the file's content.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) bytes: u64,
    pub(crate) crc32c: u32,
    /// The log entry at which the snapshot shows its partition.
    pub(crate) entry: u64,
    /// The last version that the partition had assigned.
    pub(crate) version: u64,
}

/// An open file, and the position up to which it was read.
pub(crate) struct SnapshotFile {
    file: File,
    /// The beginning of a part whose end was not read yet.
    begun: Vec<u8>,
    expected: Expected,
    summary: Summary,
}

impl SnapshotFile {
    /// Opens the file.
    ///
    /// # Errors
    /// Errors of the system.
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        let file = File::open(path).with_context(|| path.display().to_string())?;
        Ok(Self {
            file,
            begun: Vec::new(),
            expected: Expected::Begin,
            summary: Summary::default(),
        })
    }

    /// Reads on, and passes each complete part to `take`; returns `false` at the end of the file.
    ///
    /// # Errors
    /// Errors of the system; when the file is no snapshot, or an incomplete one.
    pub(crate) fn read_on(&mut self, mut take: impl FnMut(Part<'_>)) -> anyhow::Result<bool> {
        let Self {
            file,
            begun,
            expected,
            summary,
        } = self;
        let before = begun.len();
        let read = file.take(READ_BYTES).read_to_end(begun)?;
        summary.bytes += read as u64;
        summary.crc32c = crc32c::crc32c_append(summary.crc32c, &begun[before..]);
        let mut at = 0;
        while let Some((part, bytes)) = snapshot::read(*expected, &begun[at..])? {
            at += bytes;
            *expected = Expected::Record;
            if let Part::End {
                applied, version, ..
            } = part
            {
                *expected = Expected::Nothing;
                (summary.entry, summary.version) = (applied, version);
            }
            take(part);
        }
        begun.drain(..at);
        if read == 0 && *expected != Expected::Nothing {
            bail!("the file ends before its snapshot does");
        }
        Ok(read > 0)
    }
}

/// Reads a whole file.
///
/// # Errors
/// Errors of the system; when the file is not a complete snapshot.
pub(crate) fn summary(path: &Path) -> anyhow::Result<Summary> {
    let mut file = SnapshotFile::open(path)?;
    while file
        .read_on(|_| ())
        .with_context(|| path.display().to_string())?
    {}
    Ok(file.summary)
}
