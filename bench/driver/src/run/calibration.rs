//! Fits the default load to another store's speed, so that the run ends soon after its window.
//!
//! Before the warm-up, each task sends one batch, and then larger ones. A store that answers the usual load within [`DRAIN_TIME_MAX`]
//! keeps it. Only a round that really took longer reduces the load. An unexpectedly slow round is repeated, because a store may
//! pause once. All clients use the time of the slowest, so they decide alike.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Run;
use super::progress::Activity;
use crate::command::load_size::{Reduction, batch_size_min};
use crate::load::control::Command;
use crate::terminal::{grouped, say};

const DRAIN_TIME_MAX: Duration = Duration::from_secs(2);
/// The time that a reduced load should need. Answers that arrive in larger lumps would make the seconds uneven.
const REDUCED_DRAIN_TIME: Duration = Duration::from_millis(500);
/// A round grows by at most this factor, because a small round may have missed the store's slow operations.
const GROWTH_MAX: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Decision {
    Try(usize),
    Keep,
    Reduce(usize),
}

/// The step after a round with batches of `tried`. All sizes are powers of two.
fn decide(tried: usize, took: Duration, least: usize, usual: usize) -> Decision {
    let fitting = |time: Duration| {
        let size = tried as f64 * time.as_secs_f64() / took.as_secs_f64();
        1 << (size as usize).clamp(least, usual).ilog2()
    };
    if took > DRAIN_TIME_MAX {
        return Decision::Reduce(fitting(REDUCED_DRAIN_TIME));
    }
    if tried == usual {
        return Decision::Keep;
    }
    // The smallest round that would exceed the limit decides soonest.
    let next = 2 * fitting(DRAIN_TIME_MAX);
    Decision::Try(next.min(GROWTH_MAX * tried).min(usual))
}

impl Run {
    /// Reduces the batches if the store is slow.
    pub(super) async fn calibrate(&mut self) {
        let least = batch_size_min(&self.config.spec);
        let usual = self.config.batch_size;
        let mut tried = least;
        let mut expected = Duration::ZERO;
        while let Some(took) = self.confirmed_round(tried, expected).await {
            match decide(tried, took, least, usual) {
                Decision::Try(next) => {
                    expected = DRAIN_TIME_MAX.min(took * (next / tried) as u32);
                    tried = next;
                }
                Decision::Keep => return,
                Decision::Reduce(batch_size) => {
                    self.reduce_batches(batch_size);
                    return say(format_args!(
                        "{}: it needed {:.1} s for batches of {}",
                        self.config.load_text(),
                        took.as_secs_f64(),
                        grouped(tried as u64),
                    ));
                }
            }
        }
    }

    /// The time of a round. One that is far slower than `expected` is repeated. `None` when the run ends early.
    async fn confirmed_round(&mut self, batch_size: usize, expected: Duration) -> Option<Duration> {
        let took = self.calibration_round(batch_size).await?;
        if took > DRAIN_TIME_MAX && took > 2 * expected {
            return Some(took.min(self.calibration_round(batch_size).await?));
        }
        Some(took)
    }

    /// The time that the slowest client needs for batches of this size.
    async fn calibration_round(&mut self, batch_size: usize) -> Option<Duration> {
        let began = Instant::now();
        self.progress.begin(Activity::Calibration, began);
        self.command(Command::Calibrate(batch_size));
        self.all_done(None).await;
        let micros = began.elapsed().as_micros() as u64;
        self.reduce_over_clients(micros, u64::max)
            .await
            .map(Duration::from_micros)
    }

    fn reduce_batches(&mut self, batch_size: usize) {
        let config = Arc::make_mut(&mut self.config);
        config.batch_size = batch_size;
        config.reduction = Some(Reduction::SlowStore);
        self.broadcast(Command::ReduceBatches(batch_size));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The batch size for a store, and the seconds of all rounds. The load has 8 tasks.
    fn fitted(ops_per_sec: f64, latency_secs: f64, least: usize) -> (usize, f64) {
        let mut tried = least;
        let mut all_secs = 0.0;
        loop {
            let secs = latency_secs + 8.0 * tried as f64 / ops_per_sec;
            all_secs += secs;
            match decide(tried, Duration::from_secs_f64(secs), least, 2048) {
                Decision::Try(next) => tried = next,
                Decision::Keep => return (2048, all_secs),
                Decision::Reduce(batch_size) => return (batch_size, all_secs),
            }
        }
    }

    #[test]
    fn a_store_that_answers_the_usual_load_within_2_s_keeps_it() {
        for (ops_per_sec, latency_secs) in
            [(f64::INFINITY, 0.0), (1e6, 0.0), (8_200.0, 0.0), (1e5, 1.5)]
        {
            assert_eq!(
                fitted(ops_per_sec, latency_secs, 1).0,
                2048,
                "{ops_per_sec}"
            );
        }
    }

    #[test]
    fn a_slow_store_soon_gets_a_load_of_up_to_half_a_second() {
        for ops_per_sec in [20.0, 100.0, 171.0, 1_000.0, 5_000.0, 8_100.0] {
            let (batch_size, secs) = fitted(ops_per_sec, 0.0, 1);
            let drain_secs = 8.0 * batch_size as f64 / ops_per_sec;
            assert!(
                (0.25..=0.5).contains(&drain_secs),
                "{ops_per_sec}: {batch_size}"
            );
            assert!(secs < 6.5, "{ops_per_sec}: {secs}");
        }
        assert_eq!(fitted(1.0, 0.0, 2).0, 2);
    }
}
