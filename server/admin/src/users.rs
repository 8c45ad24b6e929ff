//! Adds users to the file that a server reads with `--auth-file`.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context, bail};
use batchkv_security::Rights;
use batchkv_security::users::{Users, new_user};

/// Adds a user, and returns its token. The file has only the token's hash, so nobody can read the token again.
pub(crate) fn add(name: &str, rights: Rights, file: &Path) -> anyhow::Result<String> {
    let in_file = || file.display().to_string();
    let is_new = matches!(file.metadata(), Err(error) if error.kind() == ErrorKind::NotFound);
    if !is_new && Users::load(file)?.has(name) {
        bail!(
            "{}: there is a user '{name}' already; delete its line first",
            file.display()
        );
    }
    let (token, line) = new_user(name, rights).map_err(anyhow::Error::msg)?;
    let mut options = OpenOptions::new();
    let opened = options.append(true).create(true).mode(0o600).open(file);
    let written = opened.and_then(|mut file| file.write_all(line.as_bytes()));
    written.with_context(in_file)?;
    Ok(token)
}
