//! Replaces files that a server may read at any time.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// The future content of a file.
pub(crate) struct NewFile {
    pub(crate) path: PathBuf,
    pub(crate) text: String,
    pub(crate) mode: u32,
}

/// Other commands that change files in `directory` wait until the result is dropped. `None` on file systems without such locks.
pub(crate) fn lock(directory: &Path) -> Option<File> {
    File::open(directory).ok().filter(|it| it.lock().is_ok())
}

/// Writes all files under other names before it renames the first, so that a full disk changes none. Files keep their owners.
pub(crate) fn replace(files: &[NewFile]) -> anyhow::Result<()> {
    let failed = |file: &NewFile, effect: &str| {
        format!("{} cannot be written; {effect}", file.path.display())
    };
    let staged = files.iter().try_for_each(|file| {
        file.stage()
            .with_context(|| failed(file, "no file was changed"))
    });
    let renamed = staged.and_then(|()| {
        files.iter().try_for_each(|file| {
            let renamed = fs::rename(file.staging_path(), &file.path);
            renamed.with_context(|| failed(file, "other files may be new"))
        })
    });
    if renamed.is_err() {
        for file in files {
            let _ = fs::remove_file(file.staging_path());
        }
    }
    renamed
}

impl NewFile {
    fn staging_path(&self) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        path.push(".batchkv-new");
        path.into()
    }

    fn stage(&self) -> io::Result<()> {
        let path = self.staging_path();
        // An interrupted command may have left it.
        let _ = fs::remove_file(&path);
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        if let Ok(old) = self.path.metadata() {
            fchown(&file, Some(old.uid()), Some(old.gid()))?;
        }
        file.set_permissions(Permissions::from_mode(self.mode))?;
        file.write_all(self.text.as_bytes())?;
        file.sync_all()
    }
}
