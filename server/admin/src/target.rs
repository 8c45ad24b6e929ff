//! The directory that a backup is written to.

use std::path::Path;
use std::{fs, io};

use anyhow::{Context, bail};
use batchkv_journal::make_directory;

/// A directory that was empty when the backup began.
pub(crate) struct TargetDirectory<'a> {
    path: &'a Path,
    was_there: bool,
}

impl<'a> TargetDirectory<'a> {
    /// Creates the directory, or takes an existing one that is empty.
    ///
    /// # Errors
    /// When the directory is not empty; errors of the system.
    pub(crate) fn take(path: &'a Path) -> anyhow::Result<Self> {
        let was_there = match fs::read_dir(path).map(|mut entries| entries.next().is_none()) {
            Ok(true) => true,
            Ok(false) => bail!(
                "{}: the directory is not empty; name an empty one, or one that does not exist yet",
                path.display()
            ),
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(error).with_context(|| path.display().to_string()),
        };
        make_directory(path).with_context(|| path.display().to_string())?;
        Ok(Self { path, was_there })
    }

    /// Removes the files of a failed backup: an incomplete copy is useless.
    pub(crate) fn clear(&self) {
        // If this fails, the user still sees why the backup failed.
        let _removed = fs::remove_dir_all(self.path);
        if self.was_there {
            let _made = fs::create_dir(self.path);
        }
    }
}
