//! Sizes the batches with which another store is surveyed, loaded and read back, by its rate so far.
//!
//! A store may reply only after it has executed all that it has read. So a deep queue would hide a slow store's progress, and
//! delay the end of an interrupted run by minutes.

use std::time::{Duration, Instant};

use crate::clock;
use crate::command::config::Config;
use crate::load::worker::Worker;

/// The requests of a worker together have the operations of this time.
const QUEUE_TIME_MIN: Duration = Duration::from_millis(500);
/// On a distant store they have those of so many round trips, or the batches could never grow.
const QUEUE_ROUND_TRIPS: u32 = 3;
/// A longer round trip was probably a single pause of the store.
const QUEUE_TIME_MAX: Duration = Duration::from_secs(5);

/// The worker's count of ended operations at an instant.
#[derive(Debug, Clone, Copy)]
struct Reading {
    at: Instant,
    ended: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct BatchRamp {
    /// The rate is that since the older reading.
    older: Reading,
    newer: Reading,
    /// Known once the first batch, of one step, has its answer.
    queue_time: Option<Duration>,
    /// The requests that the worker may have in flight.
    requests: usize,
    steps_max: usize,
}

impl BatchRamp {
    pub(super) fn new(config: &Config, worker: &Worker, steps_max: usize) -> Self {
        let tasks = (config.loading_tasks as usize).div_ceil(config.threads);
        let requests = tasks * config.loading_window * config.hosts.len();
        Self::starting_at(
            clock::now(),
            worker.stats.borrow().ended,
            requests,
            steps_max,
        )
    }

    fn starting_at(at: Instant, ended: u64, requests: usize, steps_max: usize) -> Self {
        let start = Reading { at, ended };
        Self {
            older: start,
            newer: start,
            queue_time: None,
            requests,
            steps_max,
        }
    }

    /// The steps of the next batch, when the worker has `ended` operations.
    pub(super) fn steps(&mut self, ended: u64, now: Instant) -> usize {
        if ended == self.older.ended {
            return 1;
        }
        let round_trips = QUEUE_ROUND_TRIPS * (now - self.older.at);
        let bounded = round_trips.clamp(QUEUE_TIME_MIN, QUEUE_TIME_MAX);
        let queue_time = *self.queue_time.get_or_insert(bounded);
        if now - self.newer.at >= queue_time / 4 && ended > self.newer.ended {
            self.older = self.newer;
            self.newer = Reading { at: now, ended };
        }
        let ops_per_sec = (ended - self.older.ended) as f64 / (now - self.older.at).as_secs_f64();
        let steps = ops_per_sec * queue_time.as_secs_f64() / self.requests as f64;
        (steps as usize).clamp(1, self.steps_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The batch sizes of one of four equal tasks. A task fills each batch while the one before is in flight.
    fn sizes(ops_per_sec: f64, latency_secs: f64) -> Vec<usize> {
        let mut now = Instant::now();
        let mut ended = 7;
        let mut ramp = BatchRamp::starting_at(now, ended, 4, 1024);
        let mut sizes = vec![ramp.steps(ended, now)];
        for sent in 0..20 {
            sizes.push(ramp.steps(ended, now));
            let operations = 4 * sizes[sent];
            now += Duration::from_secs_f64(latency_secs + operations as f64 / ops_per_sec);
            ended += operations as u64;
        }
        sizes
    }

    #[test]
    fn batches_begin_with_one_step_and_stay_small_only_on_a_slow_store() {
        assert_eq!(sizes(1e6, 0.0001)[..3], [1, 1, 1024]);
        assert!(sizes(100.0, 0.0)[2..].iter().all(|size| *size == 12));
    }

    #[test]
    fn a_distant_store_gets_full_batches() {
        for latency_secs in [0.2, 0.3, 1.5] {
            assert_eq!(sizes(1e6, latency_secs)[16], 1024, "{latency_secs}");
        }
    }
}
