//! The batchkv server: applies whole batches to a sharded concurrent map.
//!
//! ```text
//!  accept      a socket goes to the thread with the fewest active connections (one current-thread runtime each)
//!  connection  read -> ReceiveBuffer -> Session::advance -> SendBuffer -> write
//!                                          |  chunks of operations, across group borders
//!                                          v
//!  executor                     owner check -> store::Engine (shared by all threads) -> counters
//!                                          |  or the group is deferred
//!                                          v
//!  pending                      deferred groups, answered in any order
//! ```
//!
//! Start at [`run`]. Each module imports only from those after it:
//!
//! - `service`: starts a server of each kind, and chooses its engine.
//! - [`net`]: listeners, threads and sockets.
//! - `observer`: reads the state of a running server.
//! - `resp`: the session of Redis' clients.
//! - `dispatch`: the way in for all protocols but the native one, whose clients route their operations themselves.
//! - [`native`]: the session of the native protocol, without sockets.
//! - [`executor`]: executes operations in memory, with a data directory, or in a cluster.
//! - [`budget`]: bounds the number and the memory of connections.
//! - [`stats`], [`config`] and `cpu_time`: counters, settings and a stopwatch.
//!
//! The folder `program` has the binary `batchkv-server`: flags, output and metrics.
//!
//! This crate is internal to batchkv, and its interface may change in any version.

#![cfg_attr(
    not(all(feature = "cluster", feature = "gateway", feature = "resp")),
    allow(
        dead_code,
        unreachable_pub,
        reason = "the optional parts use these items"
    )
)]

pub mod budget;
pub mod config;
mod cpu_time;
#[cfg(feature = "dispatch")]
pub mod dispatch;
pub mod executor;
pub mod native;
pub mod net;
mod observer;
#[cfg(feature = "resp")]
pub mod resp;
mod service;
pub mod stats;

pub use observer::Observer;
pub use service::durable::run_durable;
pub use service::handle::Handle;
#[cfg(feature = "cluster")]
pub use service::member::{MemberError, Membership, run_member};
pub use service::{run, serve, serve_with};
