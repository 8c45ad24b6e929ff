//! Reads files, and names the one that is wrong.

use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::limits::FILE_BYTES_MAX;
use crate::login::TOKEN_PREFIX;

/// A file that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {reason}", path.display())]
pub struct FileError {
    /// The file, as the caller named it.
    pub path: PathBuf,
    /// The reason, and what to do.
    pub reason: String,
}

impl FileError {
    pub(crate) fn new(path: &Path, reason: impl Display) -> Self {
        // The message must not repeat a token that the user has typed in the place of its file.
        if path.to_string_lossy().starts_with(TOKEN_PREFIX) && !path.exists() {
            return Self {
                path: format!("{TOKEN_PREFIX}***").into(),
                reason: "this is a token: name a file that contains it".to_owned(),
            };
        }
        Self {
            path: path.to_owned(),
            reason: reason.to_string(),
        }
    }
}

/// Reads a file whose mode has none of the bits `forbidden`; `danger` says what others could do with it.
pub(crate) fn read(path: &Path, (forbidden, danger): (u32, &str)) -> Result<Vec<u8>, FileError> {
    let wrong = |reason: String| FileError::new(path, reason);
    let file = File::open(path).map_err(|error| wrong(error.to_string()))?;
    let about = file.metadata().map_err(|error| wrong(error.to_string()))?;
    if about.is_dir() {
        return Err(wrong("this is a directory: name a file".to_owned()));
    }
    let mode = about.permissions().mode() & 0o777;
    if mode & forbidden != 0 {
        return Err(wrong(format!(
            "others can {danger} this file (its mode is {mode:04o}): run `chmod 600` on it, or set `defaultMode: 0400` for a \
             Kubernetes Secret"
        )));
    }
    let mut bytes = Vec::new();
    let read = file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes);
    read.map_err(|error| wrong(error.to_string()))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(wrong(format!(
            "this file has more than {FILE_BYTES_MAX} bytes: name another one"
        )));
    }
    Ok(bytes)
}

/// Any mode is allowed.
pub(crate) const PUBLIC: (u32, &str) = (0, "");
/// Others must not read the file. A group may, because Kubernetes gives files to the pod's group, and the access
/// control list of a systemd credential shows as the group's bits.
pub(crate) const SECRET: (u32, &str) = (0o027, "read or change");
/// Others must not change the file.
pub(crate) const TRUSTED: (u32, &str) = (0o022, "change");
