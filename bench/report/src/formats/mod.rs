//! The files of a client, and of a whole run: what they hold, and how they are written and read. Start at `results`.

pub mod bridge_cpu;
pub mod busiest_threads;
pub mod deployment;
pub mod directory;
pub mod flags;
pub mod host;
pub mod kind_latency;
pub mod latency_log;
pub mod latency_table;
pub mod limits;
pub mod nodes;
pub mod results;
pub mod series;
pub mod server_cpu;
pub mod server_report;
pub mod summary;
