//! Simulates a group in one thread, on the network in memory and a clock that the test controls. All randomness comes from a
//! seed, so a seed reproduces a run. With `RUSTFLAGS="--cfg tokio_unstable"` this includes tokio's own random numbers.
//!
//! [`scenarios`] and [`under_load`] inject faults in a fixed order. [`referee`] checks every entry on every member and every
//! answer. Random schedules of faults run against whole servers, in `server/tests/simulation`.
//!
//! These are unit tests because a [`Node`](crate::Node) has a thread of its own, whose clock a test cannot control.

#![allow(
    unexpected_cfgs,
    reason = "`tokio_unstable` is tokio's, and no feature of ours"
)]

mod log_memory;
pub(crate) mod operation_log;
mod referee;
mod scenarios;
mod sim_cluster;
mod under_load;
