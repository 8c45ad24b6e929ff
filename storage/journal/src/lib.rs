//! A write-ahead log in segments, with checkpoints: acknowledged records survive a crash, and checkpoints replace old
//! segments.
//!
//! ```text
//!  append -> WriteBuffer -> write -> segment file -> sync      [write_buffer, writer]
//!  many threads do so at once                                  [group_commit, commit_schedule]
//!  checkpoints keep pace, and always have space                [disk_plan, disk_budget]
//!
//!  open: newest checkpoint, then the records after it          [recovery, checkpoint]
//!  open_for_backup: the same files, for a copy                 [backup]
//! ```
//!
//! 1. A record is durable once a sync that began after its write has succeeded. Nothing is acknowledged earlier.
//! 2. After a failed write or sync the content of the file is unknown. A second sync may report success although the system
//!    has dropped the bytes. The first fault is therefore permanent.
//! 3. Records are numbered without gaps. At the start, bytes after the last complete record may be cut off. If something
//!    proves that they were synced, they are damaged, and the store does not start.
//! 4. A checkpoint is complete once it has its final name. Only then are older segments and checkpoints removed.
//!
//! The crate is synchronous code over a [`Directory`]. [`Disk`] is the real one; tests use one that loses and tears writes
//! and returns errors. Start reading at [`Journal`], then [`GroupCommit`]; [`mod@format`] has the file formats.
//!
//! This crate is internal to batchkv, and its interface may change in any version.

#![forbid(unsafe_code)]

mod backup;
mod checkpoint;
mod commit_schedule;
mod directory;
mod disk;
mod disk_budget;
mod disk_plan;
mod disk_space;
mod durability;
mod error;
pub mod format;
mod group_commit;
mod last_segment;
mod log_row;
mod notice;
mod permissions;
mod recovery;
mod recovery_progress;
mod replay;
mod segment;
mod segment_reader;
mod segment_replay;
mod write_buffer;
mod writer;

pub use self::backup::open_for_backup;
pub use self::checkpoint::CheckpointWriter;
pub use self::commit_schedule::{CommitSchedule, DiskNotices};
pub use self::directory::{Directory, File};
pub use self::disk::{CLUSTER_BACKUP_LIST, Disk, is_cluster_backup, make_directory};
pub use self::disk_budget::DiskBudget;
pub use self::disk_space::DiskSpace;
pub use self::durability::{
    ASSIGNMENT_FILE, CHECKPOINT_AFTER_BYTES, Durability, ENGINE_FILES, IN_FILES, MEMBER,
    SEGMENT_BYTES, SyncPolicy,
};
pub use self::error::{JournalFault, OpenError};
pub use self::group_commit::{CommitRules, CommitSignals, GroupCommit, LogMark, ReleaseDecision};
pub use self::log_row::{LastVersion, LogRow};
pub use self::permissions::{LOGIN_MARKER, make_new_files_private};
pub use self::recovery::{check, open};
pub use self::recovery_progress::Progress;
pub use self::replay::{RecoveryReport, Replay};
pub use self::write_buffer::WriteBuffer;
pub use self::writer::{Journal, Options, PendingSync, Spare};
