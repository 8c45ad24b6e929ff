//! Shows and changes the file that a server reads with `--auth-file`.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use anyhow::{Context, ensure};
use batchkv_security::users::{Users, new_user};
use batchkv_security::{Rights, text_file};

use crate::file_replacement::{NewFile, lock, replace};

/// Adds a user, and returns its token. The file has only the token's hash, so nobody can read the token again.
pub(crate) fn add(name: &str, rights: Rights, file: &Path) -> anyhow::Result<String> {
    let in_file = || file.display().to_string();
    let _lock = lock_beside(file);
    let mut text = String::new();
    if file.try_exists().with_context(in_file)? {
        ensure!(
            !Users::load(file)?.has(name),
            "{}: there is a user '{name}' already; `batchkv-admin user remove` removes it",
            file.display()
        );
        text = text_file::read(file).with_context(in_file)?;
    }
    make_output_private()
        .context("the token's file cannot be made private: write it to a file of your own")?;
    let (token, mut line) = new_user(name, rights).map_err(anyhow::Error::msg)?;
    if !text.is_empty() && !text.ends_with('\n') {
        line.insert(0, '\n');
    }
    // Appending keeps access control lists and mounts of the file, but needs a file in our own encoding.
    match fs::read(file).unwrap_or_default() == text.as_bytes() {
        true => append(file, &line).with_context(in_file)?,
        false => rewrite(file, text + &line)?,
    }
    Ok(token)
}

/// Removes a user's line, and keeps all others.
pub(crate) fn remove(name: &str, file: &Path) -> anyhow::Result<String> {
    let _lock = lock_beside(file);
    ensure!(
        Users::load(file)?.has(name),
        "{}: there is no user '{name}'; `batchkv-admin user list` shows the users",
        file.display()
    );
    let text = text_file::read(file).with_context(|| file.display().to_string())?;
    let lines = text.split_inclusive('\n');
    let others = lines.filter(|line| line.split_whitespace().next() != Some(name));
    rewrite(file, others.collect())?;
    Ok(format!(
        "'{name}' is removed from {}; copy the file to each server",
        file.display()
    ))
}

/// One line for each user, with its name and roles.
pub(crate) fn list(file: &Path) -> anyhow::Result<String> {
    let users = Users::load(file)?;
    let lines: Vec<String> = users
        .iter()
        .map(|(name, roles)| format!("{name} {roles}"))
        .collect();
    Ok(lines.join("\n"))
}

/// A shell's `> FILE` creates a file that others can read. Terminals and pipes keep their modes.
fn make_output_private() -> io::Result<()> {
    let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let metadata = output.metadata()?;
    let mode = metadata.permissions().mode();
    if !metadata.is_file() || mode & 0o077 == 0 {
        return Ok(());
    }
    output.set_permissions(Permissions::from_mode(mode & 0o700))
}

fn lock_beside(file: &Path) -> Option<File> {
    lock(
        &file
            .canonicalize()
            .unwrap_or(file.to_owned())
            .with_file_name("."),
    )
}

fn append(path: &Path, line: &str) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)?;
    let length = file.metadata()?.len();
    let written = file
        .write_all(line.as_bytes())
        .and_then(|()| file.sync_all());
    // A server would not start with half a line.
    written.or_else(|error| file.set_len(length).and(Err(error)))
}

/// Keeps the file's mode, and a link that leads to it.
fn rewrite(file: &Path, text: String) -> anyhow::Result<()> {
    let path = file
        .canonicalize()
        .with_context(|| file.display().to_string())?;
    let mode = path.metadata()?.permissions().mode();
    replace(&[NewFile { path, text, mode }])
}
