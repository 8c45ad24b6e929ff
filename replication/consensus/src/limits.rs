//! All limits of the crate.

use std::time::Duration;

/// Longest proposal, in bytes. The longest key and the longest value of the client protocol fit into one, with a margin.
pub const PROPOSAL_BYTES_MAX: usize = 2 << 20;
/// Most bytes of proposals in one entry, unless a single proposal is longer.
pub(crate) const ROUND_BYTES: usize = 256 << 10;
/// Most proposals of one entry.
pub const ROUND_PROPOSALS_MAX: usize = 4096;
/// Most bytes of proposals that one group holds at its proposer, in progress or waiting. Further proposals are refused as
/// [`crate::ProposeError::Busy`].
pub(crate) const PROPOSALS_BYTES_MAX: usize = 16 << 20;

/// Most bytes of entries in one message of a leader, unless a single entry is longer. A follower that stopped reading leaves
/// at most one such message per group.
pub(crate) const APPEND_BYTES: usize = 1 << 20;
/// Longest message between two members, in bytes.
pub(crate) const MESSAGE_BYTES_MAX: usize = APPEND_BYTES + 2 * PROPOSAL_BYTES_MAX;
/// Longest part of a message that is written at once, in bytes. An urgent message waits for at most one such part.
pub(crate) const FRAME_BYTES: usize = 64 << 10;
/// Longest chunk of a snapshot, in bytes. One chunk is sent per round trip, which takes tens of milliseconds under load.
/// Entries written meanwhile have to be sent as well.
pub const CHUNK_BYTES: usize = 240 << 10;
/// Most members of a group, learners included. One group may have all servers of a cluster as members.
pub const MEMBERS_MAX: usize = 1024;
/// Longest address of a member, in bytes.
pub(crate) const ADDRESS_BYTES_MAX: usize = 256;

/// Most bytes of messages that wait for one peer in the lane of entries. Further messages are refused at once, and the leader
/// backs off.
pub(crate) const LANE_BYTES_MAX: usize = 8 << 20;
/// The same limit for urgent messages (heartbeats, votes, replies), and for a snapshot's chunks.
pub(crate) const SMALL_LANE_BYTES_MAX: usize = 512 << 10;

/// How often a chunk is sent if it arrives damaged, before the transfer is aborted.
pub(crate) const CHUNK_TRIES_MAX: u32 = 3;
/// How often a request of a transfer is sent if no reply arrives, before the transfer is aborted.
pub(crate) const CHUNK_LOST_MAX: u32 = 8;
/// How long a receiver keeps an incomplete snapshot whose sender is silent.
pub const IMPORT_IDLE_MAX: Duration = Duration::from_secs(30);
/// Longest pause of a transfer after a chunk, if no rate is set.
pub const COPY_REST_MAX: Duration = Duration::from_millis(100);
/// First delay before a transfer that the receiver could not use is repeated. Each further failure doubles the delay, up to
/// [`COPY_AGAIN_MAX`].
pub(crate) const COPY_AGAIN_MIN: Duration = Duration::from_secs(1);
/// See [`COPY_AGAIN_MIN`].
pub(crate) const COPY_AGAIN_MAX: Duration = Duration::from_secs(16);
/// How many times its size limit a log may reach while a member that was sent a snapshot still needs its entries.
pub(crate) const COPIED_LOG_TIMES: usize = 2;

/// No reader of a status takes a member that lacks more entries for up to date: see the protocol's `BEHIND_ENTRIES`.
pub(crate) const FEW_ENTRIES: u64 = 1000;
/// The most committed entries that may wait for one state machine, in bytes.
pub(crate) const UNAPPLIED_BYTES_MAX: usize = 32 << 20;
/// The time in which leaders learn that a disk is full.
pub(crate) const ANNOUNCEMENT_TIME: Duration = Duration::from_millis(300);
/// How long entries wait for a purge while the pool of logs is full.
pub(crate) const PURGE_WAIT_MAX: Duration = Duration::from_secs(1);
/// How often waiting entries and snapshots check for free capacity.
pub(crate) const CAPACITY_POLL_TIME: Duration = Duration::from_millis(2);
/// How long a leader's request waits for capacity before it is refused. That is less than its default timeout, so few requests wait.
pub(crate) const CAPACITY_WAIT_MAX: Duration = Duration::from_millis(300);

const _: () = assert!(ROUND_BYTES <= PROPOSAL_BYTES_MAX);
// Transfers of two groups may be in progress from one member to another, and both must fit.
const _: () = assert!(2 * CHUNK_BYTES < SMALL_LANE_BYTES_MAX);
// An entry of the membership names each member, and so does the header of a snapshot.
const _: () = assert!(MEMBERS_MAX * (ADDRESS_BYTES_MAX + 16) < SMALL_LANE_BYTES_MAX);
const _: () = assert!(MESSAGE_BYTES_MAX <= LANE_BYTES_MAX);
const _: () = assert!(APPEND_BYTES + PROPOSAL_BYTES_MAX < MESSAGE_BYTES_MAX);
