//! Measures the resources that a node uses during a run: cores, memory, network, threads.
//!
//! ```text
//! kernel --kernel_counters::Sampler, once a second--> a row --> Series (CSV) --usage--> Usage of a window
//! ```
//!
//! - [`kernel_counters`] reads the kernel's counters (Linux), which `proc_files` parses.
//! - `link_counters` sums the traffic of the interfaces, and `shaping` finds the limits of qdiscs.
//! - `process_tree` sums the resources of this process's descendants, and `listeners` finds their ports.
//! - `thread_log` samples the threads of those processes, and finds the busiest one in a window.
//! - `resource_series` is pure: rows of numbers, their file, and the growth of each counter between two moments.
//! - [`steady_clock`] gives the rows their times.
//! - [`csv_table`] writes and reads such a file.
//! - [`container`] reads the limits that a container sets.
//! - [`metrics`] serves a program's metrics to Prometheus.
//!
//! This crate is internal to batchkv, and its interface may change in any version.
#![forbid(unsafe_code)]

pub mod container;
pub mod csv_table;
pub mod kernel_counters;
mod link_counters;
mod listeners;
#[cfg(feature = "metrics")]
pub mod metrics;
mod proc_files;
mod process_tree;
mod resource_series;
mod shaping;
pub mod steady_clock;
mod thread_log;
mod thread_times;

pub use container::Container;
pub use kernel_counters::{ProgramUse, Sampler, file_system, machine, memory_bytes, threads_cpu};
pub use listeners::listening_addresses;
pub use process_tree::Descendants;
pub use resource_series::{Series, Usage};
pub use thread_log::{ThreadLog, ThreadSampler, ThreadUse};
pub use thread_times::ThreadTimes;
