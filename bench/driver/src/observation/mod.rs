//! Observes everything except the load: the servers, the threads and this machine.

mod delay_samples;
mod member_link;
pub(crate) mod member_readers;
pub(crate) mod metrics;
mod native_contents;
pub(crate) mod sampling;
pub(crate) mod snapshots;
mod status;
