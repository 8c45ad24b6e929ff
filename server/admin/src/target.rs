//! The directory that a backup is written to.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, bail};
use batchkv_journal::{make_directory, make_new_files_private};

/// The root of an empty file system has this directory.
const LOST_AND_FOUND: &str = "lost+found";

/// A directory that was empty when the backup began.
pub(crate) struct TargetDirectory<'a> {
    path: &'a Path,
    was_there: bool,
}

impl<'a> TargetDirectory<'a> {
    /// Creates the directory, or takes an existing one that is empty. Only the owner can read the files that follow.
    ///
    /// # Errors
    /// When the directory is not empty; errors of the system.
    pub(crate) fn take(path: &'a Path) -> anyhow::Result<Self> {
        let was_there = match content(path).map(|mut content| content.next()) {
            Ok(None) => true,
            Ok(Some(_)) => bail!(
                "{}: the directory is not empty; name an empty one, or one that does not exist yet",
                path.display()
            ),
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(error).with_context(|| path.display().to_string()),
        };
        make_new_files_private();
        make_directory(path).with_context(|| path.display().to_string())?;
        Ok(Self { path, was_there })
    }

    /// Removes the files of a failed backup: an incomplete copy is useless. A directory that was there keeps its owner and mode.
    pub(crate) fn clear(&self) {
        // If this fails, the user still sees why the backup failed.
        for path in content(self.path).into_iter().flatten().flatten() {
            let _removed = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
        }
        if !self.was_there {
            let _removed = fs::remove_dir(self.path);
        }
    }
}

fn content(path: &Path) -> io::Result<impl Iterator<Item = io::Result<PathBuf>>> {
    let paths = fs::read_dir(path)?.map(|entry| Ok(entry?.path()));
    Ok(paths.filter(|it: &io::Result<PathBuf>| {
        !it.as_ref().is_ok_and(|it| it.ends_with(LOST_AND_FOUND))
    }))
}
