//! The load: worker threads, their tasks, and what they count.

mod batch_ramp;
mod buffer;
pub(crate) mod cluster_stats;
mod connections;
pub(crate) mod control;
mod extent;
mod fault_log;
mod inflight_budget;
mod inflight_window;
pub(crate) mod interval;
#[cfg(test)]
mod known_delay_tests;
pub(crate) mod leftovers;
mod memory;
#[cfg(test)]
mod open_loop_tests;
mod pacing;
mod precise_timer;
mod reading_back;
pub(crate) mod report;
mod request;
mod schedule;
mod send_order;
mod send_spacing;
pub(crate) mod server_registry;
pub(crate) mod size_classes;
mod source;
mod start_times;
mod step;
pub(crate) mod survey;
pub(crate) mod task;
pub(crate) mod task_set;
#[cfg(test)]
pub(crate) mod test_server;
mod update_state;
mod wave_queue;
mod worker;
pub(crate) mod worker_stats;
