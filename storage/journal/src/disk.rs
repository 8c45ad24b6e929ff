//! The file system as a [`Directory`](crate::Directory).

use crate::directory;
use crate::format::LOCK;
use crate::permissions::make_store_private;
use nix::fcntl::posix_fallocate;
use nix::sys::statvfs::statvfs;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// The file that completes a cluster's backup.
pub const CLUSTER_BACKUP_LIST: &str = "backup.json";

/// A directory. This process has exclusive use of it as long as this value lives, unless it only reads there.
#[derive(Debug)]
pub struct Disk {
    path: PathBuf,
    /// Whether files are opened for writing.
    is_written: bool,
    _lock: Option<Lock>,
}

/// A file lock that is released when this value is dropped. Closing the file would not be enough: a program that another
/// thread starts holds a copy of the descriptor until it runs.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // If this fails, closing the file releases the lock.
        let _ = self.0.unlock();
    }
}

impl Disk {
    /// Locks the directory, and creates it if it is missing. Only their owner can read the store's existing files afterwards.
    ///
    /// # Errors
    /// When another process uses it ([`io::ErrorKind::WouldBlock`]), or it is a cluster's backup
    /// ([`io::ErrorKind::InvalidInput`]); the system's error.
    pub fn take(path: &Path) -> io::Result<Self> {
        // An older program may have started a journal beside a backup. That journal has records, and stays usable.
        if is_cluster_backup(path) && !path.join(LOCK).exists() {
            let reason = format!(
                "it is a cluster's backup, and no data directory. Nothing was changed: start a cluster with empty directories, \
                 then run `batchkv-admin --hosts HOST:PORT restore {}`",
                path.display()
            );
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }
        let open = || {
            OpenOptions::new()
                .create(true)
                .truncate(false)
                .write(true)
                .open(path.join(LOCK))
        };
        let lock = make_directory(path).and_then(|()| open());
        let lock = lock.map_err(with_remedy)?;
        lock.try_lock()?;
        // Some file systems have no modes, and a server must still start on them.
        if let Err(error) = make_store_private(path) {
            tracing::warn!(
                "other users may be able to read the records in {}: {error}",
                path.display()
            );
        }
        Ok(Self {
            path: path.to_owned(),
            is_written: true,
            _lock: Some(Lock(lock)),
        })
    }

    /// Opens a journal's directory for reading while no process writes there, to [check](crate::check) it. This needs neither
    /// write permission nor a writable file system.
    ///
    /// # Errors
    /// When there is no journal ([`io::ErrorKind::NotFound`]), or another process uses it ([`io::ErrorKind::WouldBlock`]);
    /// the system's error.
    pub fn read(path: &Path) -> io::Result<Self> {
        let lock = File::open(path.join(LOCK))?;
        lock.try_lock_shared()?;
        Ok(Self {
            path: path.to_owned(),
            is_written: false,
            _lock: Some(Lock(lock)),
        })
    }

    /// Opens a journal's directory for reading while another process may use it, to [back it up](crate::open_for_backup).
    ///
    /// # Errors
    /// When there is no journal ([`io::ErrorKind::NotFound`]); the system's error.
    pub fn beside(path: &Path) -> io::Result<Self> {
        fs::metadata(path.join(LOCK))?;
        Ok(Self {
            path: path.to_owned(),
            is_written: false,
            _lock: None,
        })
    }

    /// Returns its path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Whether a directory has a cluster's backup, complete or not.
#[must_use]
pub fn is_cluster_backup(path: &Path) -> bool {
    let names = [CLUSTER_BACKUP_LIST, "partition-0.snapshot"];
    names.iter().any(|name| path.join(name).exists())
}

/// Adds what to do about a directory that cannot be written: in a container it is often a volume of another user, or none.
fn with_remedy(error: io::Error) -> io::Error {
    let cure = match error.kind() {
        io::ErrorKind::PermissionDenied => {
            let user = nix::unistd::geteuid();
            format!(
                "make it a directory that user {user} owns (in a container: a volume with that owner)"
            )
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            "name a directory that can be written (in a container: where a volume is mounted)"
                .to_owned()
        }
        _ => return error,
    };
    io::Error::new(error.kind(), format!("{error}: {cure}"))
}

/// Creates a directory if it is missing, with its parents. All new names survive a crash.
///
/// # Errors
/// The system's error.
pub fn make_directory(path: &Path) -> io::Result<()> {
    let names = || path.ancestors().filter(|name| !name.as_os_str().is_empty());
    let missing = names().take_while(|name| !name.exists()).count();
    fs::create_dir_all(path)?;
    for made in names().take(missing) {
        let around = made.parent().filter(|name| !name.as_os_str().is_empty());
        File::open(around.unwrap_or(Path::new(".")))?.sync_all()?;
    }
    Ok(())
}

impl directory::Directory for Disk {
    type File = File;

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            // The journal has no files with names that are not UTF-8.
            names.extend(entry?.file_name().into_string());
        }
        names.retain(|name| name != LOCK);
        Ok(names)
    }

    fn create(&self, name: &str, bytes: u64) -> io::Result<File> {
        let path = self.path.join(name);
        let file = OpenOptions::new()
            .create_new(true)
            .read(true)
            .write(true)
            .open(&path)?;
        if bytes > 0
            && let Err(error) = allocate(&file, bytes)
        {
            // Removes the file, because its name is needed again when there is space.
            fs::remove_file(&path)?;
            return Err(error);
        }
        Ok(file)
    }

    fn open(&self, name: &str) -> io::Result<File> {
        let path = self.path.join(name);
        let access = self.is_written;
        OpenOptions::new().read(true).write(access).open(path)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()
    }

    fn free_bytes(&self) -> u64 {
        match statvfs(&self.path) {
            // Some file systems have no size, and report no blocks.
            Ok(disk) if disk.blocks() > 0 => {
                disk.blocks_available().saturating_mul(disk.fragment_size())
            }
            Ok(_) => u64::MAX,
            Err(error) => {
                tracing::debug!("the free space on the disk is unknown: {error}");
                u64::MAX
            }
        }
    }
}

fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    let bytes = i64::try_from(bytes).map_err(io::Error::other)?;
    Ok(posix_fallocate(file, 0, bytes)?)
}

impl directory::File for File {
    fn bytes(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn cut(&self, bytes: u64) -> io::Result<()> {
        self.set_len(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}
