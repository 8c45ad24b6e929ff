//! Access to the engine's files from outside: copies them while the engine serves, and checks them.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lsm_tree::checksum::ChecksummedWriter;
use lsm_tree::{AbstractTree, Cache, Guard, SeqNo, SequenceNumberCounter};

use super::{MARK_KEY, flushed, open_tree, system};

/// Names the files that make up the engine. Each of those is written once, and removed when no newer version of this file names
/// it.
const CURRENT: &str = "current";
/// The directory of the records, below the engine's directory.
const TABLES: &str = "tables";
/// The size of the block cache while a directory is checked; each block is read once.
const CHECK_CACHE_BYTES: u64 = 8 << 20;

/// The files of an engine, held open: their content stays readable even if the engine removes them.
#[derive(Debug)]
pub struct LsmFiles {
    current: Vec<u8>,
    /// The files, with their names below the engine's directory.
    files: Vec<(PathBuf, File)>,
}

impl LsmFiles {
    /// Opens the files in `directory` as they are at one moment; `None` if the directory contains no engine.
    ///
    /// # Errors
    /// Errors of the system.
    pub fn hold(directory: &Path) -> io::Result<Option<Self>> {
        loop {
            let Some(current) = there(fs::read(directory.join(CURRENT)))? else {
                return Ok(None);
            };
            let mut files = Vec::new();
            for name in names(directory)? {
                // A file that is gone belonged only to older versions.
                let file = there(File::open(directory.join(&name)))?;
                files.extend(file.map(|file| (name, file)));
            }
            if fs::read(directory.join(CURRENT))? == current {
                return Ok(Some(Self { current, files }));
            }
        }
    }

    /// Copies the files to `directory`, where they are durable when the call returns. Returns their total size in bytes.
    ///
    /// # Errors
    /// Errors of the system.
    pub fn copy(&self, directory: &Path) -> io::Result<u64> {
        fs::create_dir_all(directory.join(TABLES))?;
        let mut bytes = 0;
        for (name, file) in &self.files {
            let copy = File::create_new(directory.join(name))?;
            bytes += io::copy(&mut &*file, &mut &copy)?;
            copy.sync_all()?;
        }
        fs::write(directory.join(CURRENT), &self.current)?;
        for written in [
            directory.join(CURRENT),
            directory.join(TABLES),
            directory.into(),
        ] {
            File::open(written)?.sync_all()?;
        }
        Ok(bytes)
    }
}

/// The content of an engine's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FilesReport {
    /// The number of records.
    pub records: u64,
    /// The sequence of the last [flush](crate::DiskEngine::flush).
    pub flushed: u64,
}

/// Reads all records of the engine in `directory`, which no program may be using; `None` if there is no engine. The check works
/// through the directory `scratch`, which it creates and removes again, so that `directory` stays unchanged.
///
/// # Errors
/// Errors of the system, and [`io::ErrorKind::InvalidData`] when a file is damaged.
pub fn check(directory: &Path, scratch: &Path) -> io::Result<Option<FilesReport>> {
    if there(fs::metadata(directory.join(CURRENT)))?.is_none() {
        return Ok(None);
    }
    fs::create_dir(scratch)?;
    fs::create_dir(scratch.join(TABLES))?;
    let checked = fs::canonicalize(directory).and_then(|it| link_and_read(&it, scratch));
    fs::remove_dir_all(scratch)?;
    checked.map(Some)
}

fn link_and_read(directory: &Path, scratch: &Path) -> io::Result<FilesReport> {
    for name in names(directory)?.into_iter().chain([CURRENT.into()]) {
        symlink(directory.join(&name), scratch.join(&name))?;
    }
    let cache = Arc::new(Cache::with_capacity_bytes(CHECK_CACHE_BYTES));
    let tree = open_tree(scratch, &cache, &SequenceNumberCounter::default())?;
    let mut records = 0;
    for record in tree.iter(SeqNo::MAX, None) {
        let key = record.key().map_err(system)?;
        records += u64::from(*key != MARK_KEY);
    }
    let flushed = flushed(&tree)?;
    Ok(FilesReport { records, flushed })
}

/// Checks the list of the engine's files, which names the valid files and their order. lsm-tree writes a checksum of the list
/// into [`CURRENT`], but does not verify it when it reads the list.
///
/// # Errors
/// Errors of the system, and [`io::ErrorKind::InvalidData`] when the list or [`CURRENT`] is damaged.
pub(super) fn check_list(directory: &Path) -> io::Result<()> {
    let Some(current) = there(fs::read(directory.join(CURRENT)))? else {
        return Ok(());
    };
    // Number of the list, 8 bytes; its checksum, 16 bytes; 0 for the kind of checksum: all little-endian.
    let parts = current.split_first_chunk().and_then(|(number, rest)| {
        let (checksum, kind) = rest.split_first_chunk()?;
        (kind == [0]).then_some((u64::from_le_bytes(*number), u128::from_le_bytes(*checksum)))
    });
    let is_whole = |(number, checksum): (u64, u128)| {
        let list = there(fs::read(directory.join(format!("v{number}"))))?;
        let mut summed = ChecksummedWriter::new(io::sink());
        summed.write_all(list.as_deref().unwrap_or_default())?;
        io::Result::Ok(list.is_some() && summed.checksum().into_u128() == checksum)
    };
    match parts.map_or(Ok(false), is_whole)? {
        true => Ok(()),
        false => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the list of the engine's files is damaged",
        )),
    }
}

/// The names of the engine's files below its directory, except [`CURRENT`].
fn names(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names = Vec::new();
    for below in ["", TABLES] {
        for entry in fs::read_dir(directory.join(below))? {
            let entry = entry?;
            let is_file = there(entry.file_type())?.is_some_and(|kind| kind.is_file());
            if is_file && entry.file_name() != CURRENT {
                names.push(Path::new(below).join(entry.file_name()));
            }
        }
    }
    Ok(names)
}

/// Turns the error that a file does not exist into `None`.
fn there<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
