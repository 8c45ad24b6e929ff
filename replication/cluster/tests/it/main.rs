//! Tests of the crate's public interface. They are one program, so that what they share is compiled once.

#![allow(
    clippy::unwrap_used,
    reason = "a test stops at the first thing that fails"
)]

mod client_sessions;
mod controller;
mod directory;
mod group_answers;
mod members;
mod ownership_and_gossip;
mod placement;
mod proposal;
mod reconcile;
mod replica;
mod replicated_partition;
mod simulated_group;
mod state_machines;
mod unsafe_recovery;
mod versioned_values;
