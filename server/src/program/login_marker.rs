//! A data directory remembers that its server has required logins. The server then refuses to start there without `--auth-file`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use batchkv_journal::LOGIN_MARKER;
use batchkv_security::AccessControl;

use crate::data_settings::DataSettings;

const TEXT: &str =
    "batchkv-server does not start here without --auth-file, as long as this file exists.\n";

/// The file's path, if the server has a data directory.
pub(super) struct LoginMarker(Option<PathBuf>);

impl LoginMarker {
    /// # Errors
    /// When the directory has the marker, and the server has no users.
    pub(super) fn checked(
        data: Option<&DataSettings>,
        access: &AccessControl,
    ) -> anyhow::Result<Self> {
        let path = data.map(|data| data.directory.join(LOGIN_MARKER));
        if let Some(path) = &path {
            ensure!(
                access.has_users() || !path.exists(),
                "the records in --data-dir were only for users, and this server would give every client all rights: add --auth-file. \
                 To do without users, remove {}",
                path.display()
            );
        }
        Ok(Self(path))
    }

    /// Call this once the server owns the directory. A failure is only logged, because a server with a full disk must still start.
    pub(super) fn write(&self, access: &AccessControl) {
        if let Some(path) = &self.0
            && access.requires_login()
            && !path.exists()
            && let Err(error) = write_durably(path)
        {
            tracing::warn!("cannot write {}: {error}", path.display());
        }
    }
}

/// Only the file's existence matters, so only its directory is synced.
fn write_durably(path: &Path) -> io::Result<()> {
    fs::write(path, TEXT)?;
    File::open(path.with_file_name("."))?.sync_all()
}
