//! The replicated cluster: everything between consensus (`batchkv_consensus`) and the store (`batchkv_store`).
//!
//! ```text
//!  session (server/)                    a partition's Raft group                  every member
//!  group -> Proposal: its writes  --->  log entries, in batches             --->  Replica -> engine
//!           its gets stay pending                                                    |  ClientSessions: at most once
//!  answers <--- ProposalAnswer: outcomes of the writes, at the proposer  <-----------'  versions
//!
//!  directory's Raft group               its leader                       the partitions' leaders
//!  servers, wanted replicas  --------->  placement -> controller  ----->  add learner, promote, transfer leadership
//! ```
//!
//! This crate holds the replicated state machines and decides on the membership of each Raft group. Where to start:
//!
//! - a write: [`mod@proposal`] (the replicated bytes), [`replica`] (how each member applies them), [`client_sessions`]
//!   (why a client can safely resend a group), [`versioned_values`], [`group_answers`];
//! - recovery after data loss: [`incarnation`] (how a recreated partition differs from the lost one);
//! - a move: [`directory`] (the cluster's agreed configuration), [`placement`] (which server should hold which
//!   partition), [`controller`] (the next membership change), [`replica::snapshot`] (the copied data);
//! - published state: [`mod@ownership`] for clients, [`gossip`] and [`announcement`] between servers;
//! - a server: [`node`], which connects all of these.
//!
//! Almost all of it is plain synchronous code on bytes and values. Only [`state_machines`], which consensus calls, and
//! the outer layer of [`node`] use threads. [`limits`] has every bound.
//!
//! This crate is internal to batchkv, and its interface may change in any version.

#![forbid(unsafe_code)]

pub mod announcement;
pub mod client_sessions;
mod cluster_clock;
mod codec;
pub mod controller;
pub mod directory;
pub mod gossip;
pub mod group_answers;
pub mod incarnation;
pub mod limits;
mod mutex;
pub mod node;
pub mod outcome;
pub mod ownership;
pub mod placement;
pub mod proposal;
pub mod replica;
mod replica_reader;
mod return_limits;
mod service_report;
pub mod state_machines;
pub mod versioned_values;

/// Identifies a group that its client may resend.
pub use batchkv_protocol::Sequence;
pub use client_sessions::{Admission, ClientSessions};
pub use codec::Malformed;
pub use directory::Directory;
pub use outcome::{GroupRefusal, WriteOutcome, WriteOutcomes};
pub use proposal::{Proposal, Write, WriteSet};
pub use replica::{ProposalAnswer, Replica};
pub use replica_reader::ReplicaReader;
pub use return_limits::{LimitedAnswers, ReturnLimits};
