//! The time for records on a server outside a cluster: the machine's wall clock, read anew at each call.
//!
//! Deadlines outlive the process, so this clock must follow corrections. A member has `ClusterClock` instead.
//! Code that serves both kinds asks [`Executor::now`](super::Executor::now).

use std::time::Duration;

/// The time since 1970.
#[cfg(not(feature = "simulation"))]
pub(crate) fn now() -> Duration {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// A simulated single server runs on machine 0.
#[cfg(feature = "simulation")]
pub(crate) fn now() -> Duration {
    Duration::from_millis(batchkv_simulation::clock::millis(0))
}

/// The same in the unit of deadlines.
pub(crate) fn now_millis() -> u64 {
    now().as_millis() as u64
}
