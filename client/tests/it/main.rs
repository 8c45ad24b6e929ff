//! Tests of the client against small servers. They are one program, so that shared parts are built once.

#![expect(
    clippy::unwrap_used,
    reason = "a test stops at the first thing that fails"
)]

mod client;
mod cluster;
mod connect;
mod connection;
mod full_cluster;
mod ownership_changes;
mod recording_request;
mod session;
mod single_operations;
mod withdrawals;
