//! Ties a data directory to its server and to the assignment of partitions. Under another assignment, clients would look for
//! the directory's records on other servers.
//!
//! ```text
//! store id   := random: u64 | server index: u16 | 0: u16 | servers: u16 | mark: u16          little-endian, in every journal file
//! assignment := the owner of each partition, in decimal with commas | line feed              a text file
//! ```
//!
//! With the assignment `p mod N` the mark is 0 and the file is absent. Otherwise the mark is an odd digest of the assignment.
//! Programs without assignments read `servers` and `mark` as one number, so they refuse the directory.
//!
//! The mark decides whether a server may use the directory. The file lets a server start without being told the assignment.

use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;
use std::{fs, io};

use batchkv_journal::{
    ASSIGNMENT_FILE, Directory as _, Disk, File as _, MEMBER, OpenError, open_for_backup,
};
use batchkv_protocol::{PartitionMap, key_placement};

const UNFINISHED_FILE: &str = "assignment.new";

/// The assignment under which a directory's records were stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoredAssignment {
    /// The directory has no store, or it has lost the file with the assignment.
    Unknown,
    /// Server `p mod N` owns partition `p`.
    Modulo,
    /// The owner of each partition, with commas.
    Listed(String),
}

impl StoredAssignment {
    /// Reads it without locking or changing the directory. The start of a server reports a directory that cannot be read.
    #[must_use]
    pub fn of(directory: &Path) -> Self {
        let disk = Disk::beside(directory).ok();
        let files = disk.and_then(|disk| open_for_backup(&disk, || Ok(())).ok());
        let Some(id) = files.and_then(|(journal, ())| journal.store()) else {
            return Self::Unknown;
        };
        match StoreOwner::from_id(id).mark {
            0 => Self::Modulo,
            _ => fs::read_to_string(directory.join(ASSIGNMENT_FILE))
                .map_or(Self::Unknown, |text| Self::Listed(text.trim().to_owned())),
        }
    }
}

/// The server whose records a store has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StoreOwner {
    index: u16,
    servers: u16,
    mark: u16,
}

impl StoreOwner {
    pub(super) fn new(index: u32, map: &PartitionMap) -> Self {
        let mark = match map.is_modulo() {
            true => 0,
            false => key_placement(map.assignment().as_bytes()) as u16 | 1,
        };
        Self {
            index: index as u16,
            servers: map.servers() as u16,
            mark,
        }
    }

    fn from_id(id: [u8; 16]) -> Self {
        let field = |at: usize| u16::from_le_bytes([id[at], id[at + 1]]);
        Self {
            index: field(8),
            servers: field(12),
            mark: field(14),
        }
    }

    /// An id for a new store of this server.
    pub(super) fn new_id(self) -> [u8; 16] {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&RandomState::new().hash_one("store").to_le_bytes());
        for (at, field) in [(8, self.index), (12, self.servers), (14, self.mark)] {
            id[at..at + 2].copy_from_slice(&field.to_le_bytes());
        }
        id
    }

    /// [Checks](Self::check) the store in a directory, if it has one.
    pub(super) fn check_directory(self, disk: &Disk) -> Result<(), OpenError> {
        let (files, ()) = open_for_backup(disk, || Ok(()))?;
        let checked = files.store().map_or(Ok(()), |id| self.check(id));
        checked.map_err(|reason| OpenError::Another { reason })
    }

    /// Checks that the store with this id is this server's. A store without a mark fits any map, because programs that embed
    /// the server have stored records under maps of their own without one.
    pub(super) fn check(self, id: [u8; 16]) -> Result<(), String> {
        let found = Self::from_id(id);
        let name = |owner: Self| format!("server {} of {}", owner.index, owner.servers);
        if id.ends_with(&MEMBER) {
            Err("it is a cluster member's: add --cluster".to_owned())
        } else if name(found) != name(self) {
            let (found, own) = (name(found), name(self));
            Err(format!(
                "it holds the records of {found}, and this is {own}"
            ))
        } else if found.mark != 0 && found.mark != self.mark {
            Err(format!(
                "its records were stored under another assignment of partitions: give --assignment the content of the file \
                 `{ASSIGNMENT_FILE}` in another server's directory"
            ))
        } else {
            Ok(())
        }
    }
}

/// Writes the file with the assignment, if the store with this id needs it and lacks it.
pub(super) fn keep(disk: &Disk, id: [u8; 16], map: &PartitionMap) -> io::Result<()> {
    let names = disk.list()?;
    let has = |name: &str| names.iter().any(|it| it == name);
    if StoreOwner::from_id(id).mark == 0 || has(ASSIGNMENT_FILE) {
        return Ok(());
    }
    if has(UNFINISHED_FILE) {
        disk.remove(UNFINISHED_FILE)?;
    }
    let file = disk.create(UNFINISHED_FILE, 0)?;
    file.write_at(format!("{}\n", map.assignment()).as_bytes(), 0)?;
    file.sync()?;
    disk.rename(UNFINISHED_FILE, ASSIGNMENT_FILE)?;
    disk.sync()
}
