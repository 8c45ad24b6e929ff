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
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if name.to_str().is_some_and(is_of_store) {
            make_tree_private(&entry.path())?;
        } else if name != LOST_AND_FOUND {
            is_shared = true;
        }
    }
    if is_shared {
        return Ok(());
    }
    match make_private(directory, mode) {
        // A container's volume often belongs to root. Its mode then shows only the names of the files.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        result => result,
    }
}

fn is_of_store(name: &str) -> bool {
    let fixed_names = [
        LOCK,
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

fn make_tree_private(path: &Path) -> io::Result<()> {
    let metadata = fs::metadata(path)?;
    make_private(path, metadata.permissions().mode())?;
    if metadata.is_dir() {
        for entry in fs::read_dir(path)? {
            make_tree_private(&entry?.path())?;
        }
    }
    Ok(())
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
