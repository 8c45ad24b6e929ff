//! Keeps a store's files from other users, because they have the values in clear.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use nix::sys::stat::{Mode, umask};

use crate::durability::{ASSIGNMENT_FILE, ENGINE_FILES};
use crate::format::{
    FileKind, LOCK, SPARE_SEGMENT, UNFINISHED_CHECKPOINT, UNFINISHED_COPY, UNFINISHED_SEGMENT,
};

/// This file in a data directory says that its server has required logins.
pub const LOGIN_MARKER: &str = "NEEDS-USERS";
const GROUP_AND_OTHERS: Mode = Mode::S_IRWXG.union(Mode::S_IRWXO);
/// Every new file system of ext4 has this directory.
const LOST_AND_FOUND: &str = "lost+found";

/// Gives only their owner access to the files and directories that this process creates from now on.
pub fn make_new_files_private() {
    umask(GROUP_AND_OTHERS);
}

/// Gives only their owner access to the store's files in `directory`. The directory itself keeps its mode if it serves others too,
/// as a home directory or /tmp does.
pub(crate) fn make_store_private(directory: &Path) -> io::Result<()> {
    let mode = fs::metadata(directory)?.permissions().mode();
    let mut is_shared = mode & Mode::S_ISVTX.bits() != 0;
    let mut result = Ok(());
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if name.to_str().is_some_and(is_of_store) {
            result = result.and(make_tree_private(&entry.path()));
        } else if name != LOST_AND_FOUND {
            is_shared = true;
        }
    }
    if is_shared {
        return result;
    }
    match make_private(directory, mode) {
        // We cannot change the mode of a container's volume that root owns. Others can then list the files, but not read them.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => result,
        last => result.and(last),
    }
}

fn is_of_store(name: &str) -> bool {
    let fixed_names = [
        LOCK,
        LOGIN_MARKER,
        ASSIGNMENT_FILE,
        ENGINE_FILES,
        SPARE_SEGMENT,
        UNFINISHED_CHECKPOINT,
        UNFINISHED_COPY,
        UNFINISHED_SEGMENT,
    ];
    let kinds = [FileKind::Segment, FileKind::Checkpoint];
    fixed_names.contains(&name) || kinds.iter().any(|kind| kind.number(name).is_some())
}

/// `path` may be a link to another disk. Links below it are not the store's, so they are not followed.
/// If one file's mode cannot be changed, the other files still become private.
fn make_tree_private(path: &Path) -> io::Result<()> {
    let metadata = fs::metadata(path)?;
    let mut result = make_private(path, metadata.permissions().mode());
    if metadata.is_dir() {
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if !entry.file_type()?.is_symlink() {
                result = result.and(make_tree_private(&entry.path()));
            }
        }
    }
    result
}

fn make_private(path: &Path, mode: u32) -> io::Result<()> {
    if mode & GROUP_AND_OTHERS.bits() == 0 {
        return Ok(());
    }
    fs::set_permissions(
        path,
        Permissions::from_mode(mode & !GROUP_AND_OTHERS.bits()),
    )
}
