//! Tests of `batchkv-admin` against a fake server. They are one program, so that what they share is compiled once.

#![allow(
    clippy::unwrap_used,
    reason = "a test stops at the first thing that fails"
)]

mod access_files;
mod autoscale;
mod commands;
mod fake_server;
mod restore;
