//! The storage engines: the trait [`Engine`], and three types that implement it.
//!
//! ```text
//!  chunk of operations -> Engine::apply -> AnswerSink: a response frame, or a buffer of answers
//!  an update            -> Delegate -> Engine::modify: the record under its lock, and an effect
//!  a partition's records <- Exportable::export, import, clear: used to move and to save a partition
//! ```
//!
//! Start at [`Engine`]. [`Partitioned`] is the default engine. [`Dashmap`] is a simple hash map that serves as the baseline.
//! `Lsm`, with the feature `lsm`, keeps its records in files and may hold more of them than fit in memory.
//! The test suites `tests/engine/conformance.rs` and `moving.rs` run on all engines.
//!
//! This crate is internal to batchkv, and its interface may change in any version.

mod dashmap;
mod earliest_deadline;
mod engine;
mod eviction;
mod key_listing;
mod keyspace;
#[cfg(feature = "lsm")]
mod lsm;
pub mod memory_limit;
mod partitioned;
pub mod read_versions;
mod reserved_keys;
mod shared_mutex;
mod sweep;
#[cfg_attr(feature = "loom", path = "system_loom.rs")]
mod system;
mod use_scores;

pub use self::dashmap::Dashmap;
pub use self::earliest_deadline::EarliestDeadline;
pub use self::engine::{
    CHUNK_OPERATIONS, ChunkOperation, Delegate, DiskEngine, Engine, ExportCursor, Exportable,
    KeyPage, MemoryUse, OutOfMemory, PackedKeys, PlainOnly, Usage, answer_refused,
};
pub use self::eviction::{EvictionPolicy, Evictor};
pub use self::key_listing::KeyLister;
pub use self::keyspace::{DATABASE_PREFIX, DATABASES, DatabaseCounts, Keyspace, KeyspaceCounter};
#[cfg(feature = "lsm")]
pub use self::lsm::{FilesReport, Lsm, LsmFiles, LsmMemory, check as check_lsm};
pub use self::partitioned::Partitioned;
pub use self::shared_mutex::shared_lock_acquisitions;
pub use self::sweep::Sweep;
