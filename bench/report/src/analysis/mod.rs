//! Derives a run's figures, verdict and bottleneck from the results of its clients. Start at `merge`.

mod bottleneck;
mod bridge_failures;
pub mod conclusion;
mod connection_advice;
pub mod counted_window;
mod gather;
mod gather_cpu;
mod histories;
mod machines;
pub mod merge;
pub mod sums;
