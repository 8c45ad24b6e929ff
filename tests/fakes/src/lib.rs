//! Stand-ins that the tests of several crates share. No program contains them.

#![expect(missing_docs, reason = "only this workspace's tests use these items")]

pub mod certificates;
pub mod cluster;
pub mod server;
