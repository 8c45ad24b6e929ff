//! The durability settings of a server.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Default length of a log segment, in bytes.
pub const SEGMENT_BYTES: u64 = 128 << 20;
/// Default minimum of log bytes between two checkpoints. It keeps the share of data that is written twice small.
pub const CHECKPOINT_AFTER_BYTES: u64 = 64 << 20;

/// The length of a new segment, if `free_bytes` are free beside the next checkpoint.
/// Short segments leave a small disk's space to checkpoints.
pub(crate) fn next_segment_bytes(segment_bytes: u64, free_bytes: u64) -> u64 {
    const FREE_PART: u64 = 8;
    const BYTES_MIN: u64 = 8 << 20;
    (free_bytes / FREE_PART).max(BYTES_MIN).min(segment_bytes)
}

/// The file in which a server outside a cluster keeps its assignment of partitions, beside the journal's files.
pub const ASSIGNMENT_FILE: &str = "assignment";
/// The subdirectory of a data directory for an engine's own files.
pub const ENGINE_FILES: &str = "lsm";

/// The last bytes of the store id of a cluster member. Other store ids end with two numbers, of which the first is smaller.
pub const MEMBER: [u8; 8] = [0xff; 8];

/// The only block of a checkpoint without records, which is used if the engine has its own files.
pub const IN_FILES: [u8; 1] = [2];

/// When a write is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncPolicy {
    /// Once it is on disk: it survives a power loss.
    Always,
    /// Once the system has it: it survives the end of the process. It is synced at most this much later.
    Interval(Duration),
    /// Once the system has it. The system decides when it is written to disk.
    None,
}

impl SyncPolicy {
    /// Returns how many bytes of the log are [filled with zeros](crate::Options::zeros_bytes) at once. If each write is
    /// synced, zeros would only add data to sync.
    #[must_use]
    pub fn zeros_bytes(self) -> usize {
        match self {
            Self::Always => 0,
            Self::Interval(_) | Self::None => 256 << 10,
        }
    }
}

/// The settings for records on disk.
#[derive(Clone)]
pub struct Durability {
    /// The directory; it is created if it is missing.
    pub directory: PathBuf,
    /// When a write is acknowledged.
    pub sync: SyncPolicy,
    /// Length of a segment of the log, in bytes. Segments are shorter on a disk with little space.
    pub segment_bytes: u64,
    /// Minimum of log bytes between two checkpoints of the store, unless the disk has little space.
    pub checkpoint_after_bytes: u64,
    /// Called with messages for the operator of the server.
    pub notice: Arc<dyn Fn(String) + Send + Sync>,
}
