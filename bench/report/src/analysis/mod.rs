//! Derives a run's figures, verdict and bottleneck from the results of its clients. Start at `merge`.

pub mod bottleneck;
pub mod bridge_failures;
pub mod conclusion;
pub mod connection_advice;
pub mod counted_window;
pub mod gather;
pub mod gather_cpu;
pub mod histories;
pub mod machines;
pub mod merge;
pub mod sums;
