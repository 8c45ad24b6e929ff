//! The file system operations that a journal needs.

use std::io;
use std::sync::Arc;

/// A directory that only this journal uses.
pub trait Directory {
    /// A file in the directory.
    type File: File;

    /// Returns the names of the existing files.
    ///
    /// # Errors
    /// The system's error.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Creates a file of `bytes` zeros, with its space allocated.
    ///
    /// # Errors
    /// When a file of that name exists; the system's error, see `is_no_space`.
    fn create(&self, name: &str, bytes: u64) -> io::Result<Self::File>;

    /// Opens an existing file.
    ///
    /// # Errors
    /// The system's error.
    fn open(&self, name: &str) -> io::Result<Self::File>;

    /// Renames a file, and replaces any file that has the new name.
    ///
    /// # Errors
    /// The system's error.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// The system's error.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes all earlier creations, renames and removals durable.
    ///
    /// # Errors
    /// The system's error. It is then unknown which of them are durable.
    fn sync(&self) -> io::Result<()>;

    /// Returns the free space for more files, in bytes; `u64::MAX` if it is unknown.
    fn free_bytes(&self) -> u64 {
        u64::MAX
    }
}

/// Lets the log and the writer of a checkpoint share a directory.
impl<D: Directory> Directory for Arc<D> {
    type File = D::File;

    fn list(&self) -> io::Result<Vec<String>> {
        D::list(self)
    }

    fn create(&self, name: &str, bytes: u64) -> io::Result<D::File> {
        D::create(self, name, bytes)
    }

    fn open(&self, name: &str) -> io::Result<D::File> {
        D::open(self, name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        D::rename(self, from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        D::remove(self, name)
    }

    fn sync(&self) -> io::Result<()> {
        D::sync(self)
    }

    fn free_bytes(&self) -> u64 {
        D::free_bytes(self)
    }
}

/// A file of a [`Directory`].
pub trait File {
    /// Returns its length in bytes.
    ///
    /// # Errors
    /// The system's error.
    fn bytes(&self) -> io::Result<u64>;

    /// Reads all of `buffer` from `offset` on.
    ///
    /// # Errors
    /// When the file is shorter; the system's error.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes all of `bytes` from `offset` on.
    ///
    /// # Errors
    /// The system's error. Some of the bytes may then have been written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Sets its length to `bytes`: longer content is cut off, missing content is filled with zeros.
    ///
    /// # Errors
    /// The system's error.
    fn cut(&self, bytes: u64) -> io::Result<()>;

    /// Makes all earlier writes and cuts durable.
    ///
    /// # Errors
    /// The system's error. Data written since the last sync may then be lost, even if a later sync succeeds.
    fn sync(&self) -> io::Result<()>;
}
