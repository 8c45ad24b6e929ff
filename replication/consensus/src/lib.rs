//! Raft groups for batchkv: a majority of members holds every acknowledged write, and a group works while a majority runs.
//!
//! This is the only crate that depends on openraft, whose version is pinned. No openraft type is part of the public API.
//! A server runs one [`Node`], which is one thread with all groups of the server. There is one group for each
//! partition that the server holds, and one for the directory. Other threads use [`GroupHandle`]s.
//!
//! ```text
//!  propose(bytes) -> batch -> entry -> log of the leader -> peers -> logs of a majority: committed
//!                                                                            |
//!  answer <------------------------------------ state machine, in log order <+ on every member
//! ```
//!
//! Each rule of the Raft lecture, and the code that implements it:
//!
//! | rule | where |
//! |---|---|
//! | one vote a term, stored before it is sent | openraft; `raft_log` stores it |
//! | a member votes only for a candidate whose log is at least as complete | openraft |
//! | entries match where term and index match | openraft; sent and answered in `wire`, `raft_network` |
//! | committed: held by a majority, in the leader's own term | openraft; tests of a whole cluster in `sim` |
//! | applied once, in log order, with the same result on all members | `state_machine`, `state_machine_adapter` |
//! | a candidate asks for votes before it raises the term (pre-vote) | openraft, over `raft_network` and `group` |
//! | reads: the leader is confirmed after the read began, or has a lease | `group`, `read_index` |
//! | membership: a learner catches up, then joint majorities of old and new voters | `group`, `membership` |
//! | the log is purged up to a snapshot | `group`, `log_purge`; `snapshot_transfer` sends a snapshot |
//! | time: only differences of a monotonic clock | openraft; `log_clock` for the time in entries |
//!
//! **A node that lost its state must not vote.** A server without a disk forgets its votes and its acknowledged entries when
//! it restarts. Under its old node id it would break both promises. It therefore returns under a new node id, as a learner,
//! and the old id is removed.
//!
//! A server with a disk (`journal`) returns under its old id. After a power loss that may have taken the end of its log, it
//! first recovers the lost entries (`group`, `eligibility`). A member that leaves its group drops the log, but remembers its
//! vote and its last entry. If it returns, it votes as if it still had that log (`group`, `rpc_handler`).
//!
//! Openraft's core is compiled once in this crate, for state machines of any type (`dyn_state_machine`).
//!
//! Start reading with `state_machine` (the replicated state), `proposal_batcher` (which proposals share an entry) and `group`
//! (the tasks around openraft). [`transport`] has two networks: TCP and memory. [`limits`] has every bound.
//!
//! This crate is internal to batchkv, and its interface may change in any version.

#![forbid(unsafe_code)]

mod apply_backlog;
mod config;
mod dyn_state_machine;
mod error;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod group;
mod journal;
pub mod limits;
mod log_clock;
mod log_pool;
mod memory_log;
mod monotonic_clock;
mod node;
mod node_groups;
mod poll;
mod proposal_batcher;
mod proposal_bytes;
mod raft_log;
mod raft_network;
mod rpc;
mod rpc_error;
mod runtime;
#[cfg(test)]
mod sim;
mod single_voter;
mod snapshot_permits;
mod snapshot_throttle;
mod snapshot_transfer;
mod state_machine;
mod state_machine_adapter;
#[cfg(test)]
mod state_machine_adapter_tests;
mod task;
#[cfg_attr(feature = "simulation", path = "thread_simulation.rs")]
mod thread;
pub mod transport;
mod types;
mod wire;

pub use apply_backlog::BacklogReserver;
pub use config::Config;
pub use error::{ChangeError, ProposeError, ReadError, StartError};
pub use group::{GroupHandle, LeaderCheck, MemberStatus, Role, Status};
pub use journal::{DiskState, RecoveredJournal, Restore, restore};
pub use node::Node;
pub use node_groups::ForcedGroup;
pub use poll::ReadPoller;
pub use snapshot_throttle::{SnapshotFailure, SnapshotRules};
pub use state_machine::{CommittedEntry, Proposal, SnapshotImport, SnapshotStream, StateMachine};
pub use wire::Malformed;
