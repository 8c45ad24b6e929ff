//! Repeated and concurrent attempts, for the client library and for the members of a cluster.
//!
//! The crate draws no random numbers and uses only tokio's clock, so a seed reproduces a simulation that uses it.
//!
//! This crate is internal to batchkv, and its interface may change in any version.

#![forbid(unsafe_code)]

mod race;

use std::time::Duration;

pub use race::first_to_succeed;

/// Returns the delay after `retries` earlier delays: `first`, then twice as long each time, up to `limit`.
#[must_use]
pub fn backoff(first: Duration, limit: Duration, retries: u32) -> Duration {
    match retries {
        0 => first,
        _ => first
            .saturating_mul(2_u32.saturating_pow(retries))
            .min(limit),
    }
}
