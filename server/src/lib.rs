//! The batchkv server: applies whole batches to a sharded concurrent map.
//!
//! ```text
//!  accept      a socket goes to the thread with the fewest active connections (one current-thread runtime each)
//!  connection  read -> ReceiveBuffer -> Session::advance -> SendBuffer -> write
//!                                          |  windows of operations, across group borders
//!                                          v
//!  executor                     owner check -> store::Engine (shared by all threads) -> counters
//!                                          |  or the group is deferred
//!                                          v
//!  pending                      deferred groups, answered in any order
//! ```
//!
//! Start at [`run`]. The folders:
//!
//! - `net`: sockets and threads; the [`listeners`], and the `budget` that bounds the memory of connections.
//! - `native`: the `session` of the native protocol, without sockets.
//! - `resp`: the session of Redis' clients.
//! - `dispatch`: the way in for all protocols but the native one, whose clients route their operations themselves.
//! - [`executor`]: executes operations in memory, with a data directory ([`durable`]), or in a cluster ([`replicated`]).
//! - `program`: the binary `batchkv-server`: flags, output and metrics.
//!
//! [`config`] has a server's settings, and `startup` chooses its engine. [`handle`] and [`stats`] give access to a running one.
//! `dyn_executor` and `memory_engine` keep the compiler from copying all this for each executor and engine.

mod buffers;
pub mod config;
mod cpu_time;
#[cfg(feature = "dispatch")]
pub mod dispatch;
mod dyn_executor;
pub mod executor;
pub mod handle;
mod memory_engine;
mod native;
mod net;
mod observer;
#[cfg(feature = "resp")]
pub mod resp;
mod service;
mod startup;
pub mod stats;

pub use executor::durable;
#[cfg(feature = "cluster")]
pub use executor::replicated;
pub use net::listeners;

// Second paths into `executor`, and parts that only tests and measurements use.
pub use {
    executor::{admin_api, commit_wait, pending, shared_map},
    native::session,
    net::budget,
};

pub use handle::Handle;
pub use observer::Observer;
pub use service::{run, serve, serve_with};
