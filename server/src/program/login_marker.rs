//! A data directory remembers that its server has required logins. So a restart that forgets `--auth-file` opens its records to nobody.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use batchkv_journal::LOGIN_MARKER;
use batchkv_security::AccessControl;

const TEXT: &str =
    "batchkv-server does not start here without --auth-file, as long as this file exists.\n";

/// The file in a data directory.
pub(super) struct LoginMarker(PathBuf);

impl LoginMarker {
    pub(super) fn of(directory: &Path) -> Self {
        Self(directory.join(LOGIN_MARKER))
    }

    /// # Errors
    /// When the directory has the marker, and the server has no users.
    pub(super) fn check(&self, access: &AccessControl) -> anyhow::Result<()> {
        ensure!(
            access.has_users() || !self.0.exists(),
            "the records in --data-dir were only for users, and this server would give every client all rights: add --auth-file. \
             To do without users, remove {}",
            self.0.display()
        );
        Ok(())
    }

    /// Call this once the server owns the directory.
    pub(super) fn write(&self, access: &AccessControl) -> anyhow::Result<()> {
        if !access.requires_login() || self.0.exists() {
            return Ok(());
        }
        fs::write(&self.0, TEXT).with_context(|| format!("cannot write {}", self.0.display()))
    }
}
