//! All limits of the crate.

pub use batchkv_protocol::group_options::VERSION_BYTES;
use batchkv_protocol::limits::FRAME_OVERHEAD_BYTES_MAX;
pub use batchkv_protocol::limits::{
    ADDRESS_BYTES_MAX, KEY_BYTES_MAX, OPERATIONS_PER_GROUP_MAX, PARTITIONS_DEFAULT, PARTITIONS_MAX,
    REPLICAS_MAX, SERVERS_MAX, VALUE_BYTES_MAX,
};
use std::time::Duration;

/// Longest proposal, in bytes. The longest key and value fit.
pub const PROPOSAL_BYTES_MAX: usize = 2 << 20;

/// How long a session is remembered after its last group, in log time. This is more than ten times a client's timeout
/// of 10 s, so the client times out long before the session expires.
pub const SESSION_IDLE_MAX: Duration = Duration::from_secs(120);
/// Maximum number of sessions that a partition remembers; it refuses further ones.
pub const SESSIONS_MAX: usize = 4096;
/// How far a group's number may be ahead of the lowest unanswered one, exclusive.
pub const NUMBERS_AHEAD_MAX: u64 = 1024;
/// Memory for the outcomes of one session, in bytes. From this size on, the session accepts only the group at its
/// floor, until the floor has risen.
pub const SESSION_BYTES_MAX: usize = 256 << 10;
/// Maximum size of one group's outcomes that are remembered with the values of its gets, in bytes of memory. A group of
/// the hottest partition may read the same record hundreds of times before it writes it.
pub const GROUP_BYTES_MAX: usize = 4 << 20;
/// Memory for the outcomes of all sessions of a partition, in bytes. From this size on, the partition accepts no new
/// group of any session.
pub const SESSIONS_BYTES_MAX: usize = 16 << 20;
/// A leader may release a group whose returned values exceed this size. This much in each session just fills the partition's table.
pub(crate) const SHORT_GROUP_BYTES_MAX: usize = SESSIONS_BYTES_MAX / SESSIONS_MAX;
/// An answer to an update up to this length counts as having no value. That includes each answer with a counter's value.
pub(crate) const SHORT_ANSWER_BYTES: usize = 64;

/// Maximum size of a snapshot chunk, in bytes.
pub const CHUNK_BYTES: usize = batchkv_consensus::limits::CHUNK_BYTES;
/// Maximum size of snapshot data that waits to be fetched, in bytes; beyond it the snapshot is aborted.
pub const SNAPSHOT_BYTES_MAX: usize = 64 << 20;
/// Maximum size of the session table in a snapshot, in bytes. This is twice the memory limit of the table, which the
/// last accepted group may exceed.
pub(crate) const STORED_SESSIONS_BYTES_MAX: usize = batchkv_protocol::snapshot::TABLE_BYTES_MAX;

/// The memory that the logs of a member share, beside `max_bytes` for records.
pub(crate) fn log_pool_bytes(max_bytes: u64) -> usize {
    usize::try_from(max_bytes / 3)
        .unwrap_or(usize::MAX)
        .clamp(32 << 20, 512 << 20)
}

/// The memory for remembered outcomes that the partitions of a member share, beside `max_bytes` for records.
pub(crate) fn outcome_pool_bytes(max_bytes: u64) -> usize {
    usize::try_from(max_bytes / 8)
        .unwrap_or(usize::MAX)
        .max(8 << 20)
}

/// Takes the place of [`SNAPSHOT_BYTES_MAX`] on a member with `max_bytes` for records.
pub(crate) fn snapshot_bytes_max(max_bytes: u64) -> usize {
    usize::try_from(max_bytes / 16)
        .unwrap_or(usize::MAX)
        .clamp(12 << 20, SNAPSHOT_BYTES_MAX)
}

/// Maximum number of partitions that are copied to a server at a time, and from a server at a time.
pub const COPIES_MAX: usize = 2;
/// Entries of its leader's log that a member may lack and still become a voter or the leader: those under way.
pub const CAUGHT_UP_ENTRIES: u64 = 64;

const _: () = {
    assert!(SESSION_BYTES_MAX < SESSIONS_BYTES_MAX);
    assert!(SESSIONS_BYTES_MAX + GROUP_BYTES_MAX < STORED_SESSIONS_BYTES_MAX);
    // All servers are members of the directory's group.
    assert!(SERVERS_MAX as usize <= batchkv_consensus::limits::MEMBERS_MAX);
    assert!(PROPOSAL_BYTES_MAX <= batchkv_consensus::limits::PROPOSAL_BYTES_MAX);
    assert!(KEY_BYTES_MAX + VALUE_BYTES_MAX + FRAME_OVERHEAD_BYTES_MAX <= PROPOSAL_BYTES_MAX);
};
