//! One test suite that runs on every engine, and tests of the guarantees that only `partitioned` gives.

#![allow(clippy::unwrap_used)] // the helpers of tests, too

mod concurrency;
mod conformance;
#[cfg(feature = "lsm")]
mod flips;
mod harness;
mod keyspace;
#[cfg(feature = "lsm")]
mod lsm;
#[cfg(feature = "lsm")]
mod lsm_failures;
mod memory;
mod model;
mod moving;
mod records;
