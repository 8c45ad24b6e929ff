//! The files of a client, and of a whole run: what they hold, and how they are written and read. Start at `results`.

pub(crate) mod bridge_cpu;
pub mod busiest_threads;
pub(crate) mod deployment;
pub mod directory;
pub mod flags;
pub mod host;
mod kind_latency;
pub mod latency_log;
mod latency_table;
pub(crate) mod limits;
pub mod nodes;
pub mod results;
pub mod series;
pub(crate) mod server_cpu;
pub mod server_report;
pub mod summary;
