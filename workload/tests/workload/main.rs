//! Tests of the workload crate through its public interface, one module per subject.

mod distributions;
mod expected;
mod history;
mod key_prefix;
mod keys;
mod presence;
mod released;
mod simulation;
mod skew;
mod specs;
mod stale_reads;
mod statistics;
mod streams;
mod values;
mod watchlist;
mod worker_positions;
