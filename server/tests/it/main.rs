//! The server as its clients and its peers see it. All tests are one program, so that their common code is compiled
//! once.

#![expect(
    clippy::unwrap_used,
    reason = "a test stops at the first thing that fails"
)]

#[cfg(feature = "lsm")]
mod backups;
mod bad_input;
mod bootstrap;
mod cluster;
mod cluster_durability;
mod cluster_restart;
mod common;
mod consistency_levels;
mod durable;
mod durable_updates;
mod eviction;
mod failing_outputs;
mod full_store;
mod in_process;
mod linearizability;
mod logs;
mod long_answers;
mod lost_connections;
mod old_directories;
mod ownership_changes;
mod pending_groups;
mod replaced_server;
mod resp;
mod rolling_restarts;
mod scaling;
#[cfg(feature = "lsm")]
mod scans;
#[cfg(feature = "tls")]
mod security;
mod session;
mod slow_readers;
mod thread_times;
mod unsafe_recovery;
