//! The load: worker threads, their tasks, and what they count.

mod batch_ramp;
pub(crate) mod buffer;
pub(crate) mod cluster_stats;
pub(crate) mod connections;
pub(crate) mod control;
mod extent;
pub(crate) mod fault_log;
mod inflight_budget;
pub(crate) mod inflight_window;
pub(crate) mod interval;
#[cfg(test)]
mod known_delay_tests;
pub(crate) mod leftovers;
pub(crate) mod memory;
#[cfg(test)]
mod open_loop_tests;
pub(crate) mod pacing;
pub(crate) mod precise_timer;
pub(crate) mod reading_back;
pub(crate) mod report;
pub(crate) mod request;
pub(crate) mod schedule;
mod send_order;
mod send_spacing;
pub(crate) mod server_registry;
pub(crate) mod source;
pub(crate) mod start_times;
pub(crate) mod step;
pub(crate) mod survey;
pub(crate) mod task;
mod task_set;
#[cfg(test)]
pub(crate) mod test_server;
mod update_state;
mod wave_queue;
pub(crate) mod worker;
pub(crate) mod worker_stats;
