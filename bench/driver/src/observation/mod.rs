//! Observes everything except the load: the servers, the threads and this machine.

pub(crate) mod metrics;
mod probes;
pub(crate) mod sampling;
pub(crate) mod snapshots;
pub(crate) mod status;
