//! What a worker notes in a run with events: its pauses, and whether each failed operation lay within a planned fault.

use std::time::{Duration, Instant};

use batchkv_report::measurement::pauses::Pauses;
use batchkv_targets::FaultPlan;

#[derive(Debug)]
pub(super) struct FaultLog {
    plan: FaultPlan,
    /// By the server's place.
    waits: Vec<Wait>,
    pub(super) totals: FaultTotals,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct FaultTotals {
    pub(crate) pauses: Pauses,
    pub(crate) planned_failures: u64,
    pub(crate) unplanned_failures: u64,
}

/// The wait for a server's next successful answer.
#[derive(Debug, Clone, Copy, Default)]
struct Wait {
    last_success: Option<Instant>,
    /// When the first request was queued that has failed since then.
    first_failure: Option<Instant>,
}

/// The operations that have ended with one frame of answers.
#[derive(Debug, Clone, Copy)]
pub(super) struct FrameOutcome {
    pub(super) server: usize,
    /// When their request was queued.
    pub(super) queued: Instant,
    pub(super) successes: u64,
    pub(super) failures: u64,
}

impl FaultLog {
    pub(super) fn new(plan: FaultPlan, servers: usize) -> Self {
        Self {
            plan,
            waits: vec![Wait::default(); servers],
            totals: FaultTotals::default(),
        }
    }

    /// Notes a frame of a server outside a cluster. Returns the pause that the frame ends: the time in which operations have
    /// waited or failed, and none has succeeded. The latency of a backlog is no part of it.
    pub(super) fn frame(&mut self, frame: FrameOutcome, now: Instant) -> Duration {
        if self.plan.covers(now) {
            self.totals.planned_failures += frame.failures;
        } else {
            self.totals.unplanned_failures += frame.failures;
        }
        let wait = &mut self.waits[frame.server];
        if frame.successes == 0 {
            if frame.failures > 0 {
                wait.first_failure.get_or_insert(frame.queued);
            }
            return Duration::ZERO;
        }
        let asked = wait
            .first_failure
            .take()
            .map_or(frame.queued, |it| it.min(frame.queued));
        let begin = wait
            .last_success
            .replace(now)
            .map_or(asked, |it| it.max(asked));
        self.pause(begin, now);
        now.saturating_duration_since(begin)
    }

    pub(super) fn pause(&mut self, begin: Instant, end: Instant) {
        let secs = |instant| self.plan.secs_at(instant);
        if let (Some(begin_secs), Some(end_secs @ 0.0..)) = (secs(begin), secs(end)) {
            self.totals.pauses.add(begin_secs, end_secs);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_lasts_from_the_last_success_to_the_next_and_leaves_out_idle_time_and_backlog() {
        let start = Instant::now();
        let at = |secs| start + Duration::from_secs(secs);
        let plan: FaultPlan = "5..6".parse().unwrap();
        plan.begin(start);
        let mut log = FaultLog::new(plan, 1);
        let mut frame = |queued, now, successes, failures| {
            let frame = FrameOutcome {
                server: 0,
                queued: at(queued),
                successes,
                failures,
            };
            log.frame(frame, at(now)).as_secs()
        };
        assert_eq!(frame(1, 1, 1, 0), 0);
        assert_eq!(frame(5, 6, 0, 3), 0);
        assert_eq!(frame(6, 8, 1, 0), 3);
        assert_eq!(frame(5, 8, 1, 0), 0);
        assert_eq!(frame(17, 17, 1, 2), 0);
        let totals = log.totals;
        assert_eq!((totals.planned_failures, totals.unplanned_failures), (3, 2));
        assert_eq!(Vec::from(totals.pauses), [[5.0, 8.0]]);
    }
}
