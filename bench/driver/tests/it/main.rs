//! Tests of the driver against servers in the same process. They are one program, so that the shared code is built once.
#![expect(
    clippy::unwrap_used,
    reason = "a test stops at the first thing that fails"
)]

mod audit;
mod cache_mode;
mod cached_reads;
mod cluster;
mod contract;
mod counted;
mod faulty_servers;
mod hangup;
mod harness;
mod in_flight;
mod incomplete_servers;
mod leftovers;
mod members;
mod proxy;
mod resharding;
mod run;
mod scans;
mod slow_and_failing_stores;
mod stalls;
mod targets;
mod updates;
mod values;
