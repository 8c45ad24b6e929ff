//! The errors of the journal, grouped by what a caller can do about them.

use std::io;
use std::sync::Arc;

/// Whether the system reports a lack of space: on the disk, within a quota, or for the longest file that the process may
/// write. The operation can be repeated when there is space.
#[must_use]
pub(crate) fn is_no_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge
    )
}

/// Why the journal accepts no more records.
#[derive(Debug, Clone, thiserror::Error)]
pub enum JournalFault {
    /// There is no space. None of the waiting records counts as written, and they stay in the buffer: retry when there is
    /// space.
    #[error("there is no space on the disk for another segment of the log")]
    Full,
    /// A write or a sync failed, now or earlier. Records that were not synced before that may or may not survive, and no
    /// later attempt can make them durable.
    #[error(
        "{file}: {cause}; the file's content is now unknown, so the log accepts no more records"
    )]
    Failed {
        /// The file.
        file: String,
        /// The system's error.
        cause: Arc<io::Error>,
    },
}

impl JournalFault {
    pub(crate) fn failed(file: &str, cause: io::Error) -> Self {
        let (file, cause) = (file.to_owned(), Arc::new(cause));
        Self::Failed { file, cause }
    }
}

/// Why a directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The system refused something.
    #[error("{file}: {cause}")]
    System {
        /// The file, or the directory.
        file: String,
        /// The system's error.
        #[source]
        cause: io::Error,
    },
    /// Synced bytes are missing or changed.
    #[error("{0}")]
    Damaged(#[from] Damage),
    /// The file was written by another version of the program.
    #[error(
        "{file}: its format is version {found}, and this program reads version {}",
        crate::format::VERSION
    )]
    Version {
        /// The file.
        file: String,
        /// The version in the file.
        found: u32,
    },
    /// The file belongs to another store.
    #[error("{file}: it belongs to another store than the other files of the directory")]
    Foreign {
        /// The file.
        file: String,
    },
    /// The store belongs to another kind of server, or another process uses it.
    #[error("{reason}")]
    Another {
        /// The reason.
        reason: String,
    },
    /// The receiver of the records or of the checkpoint rejected them.
    #[error("{file}: {reason}")]
    Refused {
        /// The file that contains them.
        file: String,
        /// Why.
        reason: String,
    },
}

impl OpenError {
    pub(crate) fn system(file: &str, cause: io::Error) -> Self {
        let file = file.to_owned();
        Self::System { file, cause }
    }
}

/// The location of damaged data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{file}, byte {offset}: {what}. Nothing was changed; take the directory from a backup, or start with an empty one"
)]
pub struct Damage {
    /// The file.
    pub(crate) file: String,
    /// The offset in the file, in bytes.
    pub(crate) offset: u64,
    /// The kind of damage.
    pub(crate) what: &'static str,
}
