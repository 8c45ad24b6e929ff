//! Sizes the batches with which another store is surveyed, loaded and read back, by its rate so far.
//!
//! A store may reply only after it has executed all that it has read. So a deep queue would hide a slow store's progress, and
//! delay the end of an interrupted run by minutes.

use std::time::{Duration, Instant};

use crate::clock;
use crate::command::config::Config;
use crate::load::worker::Worker;

/// The requests of a worker together have the operations of this time.
const QUEUE_TIME: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
pub(super) struct BatchRamp {
    began: Instant,
    /// The worker's ended operations at that time.
    ended_before: u64,
    /// The requests that the worker may have in flight.
    requests: usize,
    steps_max: usize,
}

impl BatchRamp {
    pub(super) fn new(config: &Config, worker: &Worker, steps_max: usize) -> Self {
        let tasks = (config.loading_tasks as usize).div_ceil(config.threads);
        Self {
            began: clock::now(),
            ended_before: worker.stats.borrow().ended,
            requests: tasks * config.loading_window * config.hosts.len(),
            steps_max,
        }
    }

    /// The steps of the next batch, when the worker has `ended` operations.
    pub(super) fn steps(&self, ended: u64, now: Instant) -> usize {
        let ops_per_sec = (ended - self.ended_before) as f64 / (now - self.began).as_secs_f64();
        let steps = ops_per_sec * QUEUE_TIME.as_secs_f64() / self.requests as f64;
        (steps as usize).clamp(1, self.steps_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_begin_with_one_step_and_stay_small_only_on_a_slow_store() {
        let began = Instant::now();
        let ramp = BatchRamp {
            began,
            ended_before: 7,
            requests: 4,
            steps_max: 1024,
        };
        let steps =
            |ended: u64, micros| ramp.steps(7 + ended, began + Duration::from_micros(micros));
        assert_eq!([steps(0, 0), steps(0, 500)], [1, 1]);
        assert_eq!(steps(4, 200), 1024);
        assert_eq!(steps(200, 2_000_000), 12);
    }
}
