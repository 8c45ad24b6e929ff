//! What a worker counts, second by second.
//!
//! Seconds are exact multiples from a stage's start, and an answer counts in the second in which it
//! was decoded: whoever brings answers brings the time, and closes the seconds that are over. The
//! sums of a second go to the main thread whole, with their histograms.
//!
//! A worker has two sets of histograms, of about a megabyte each. While the main thread still has the other one, a second brings only
//! the buckets that have values. So a main thread that gets little CPU time costs no memory, and catches up.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use batchkv_report::measurement::counts::{Checks, Counts, Offered};
use batchkv_report::measurement::latency::{Latencies, SparseLatencies};
use batchkv_report::verdict::{Example, ExampleKind};

use crate::load::interval::{Interval, Volume};
use crate::load::survey::UserRecords;

const SECOND: Duration = Duration::from_secs(1);
/// Faults of each kind that are kept in words.
const EXAMPLES_MAX: usize = 3;

/// The parts of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Load,
    WarmUp,
    /// The window that the results are of.
    Measured,
    /// Before the load and after the window: answers count in no second.
    Over,
}

/// What a frame's answers came to.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct StatsDelta {
    pub(super) counts: Counts,
    pub(super) checks: Checks,
    /// Operations of another store that ended with an unknown outcome.
    pub(super) unsettled: u64,
}

/// A worker's next second, which the main thread prepares. Zeroing its histograms would delay the worker's answers.
#[derive(Debug, Clone)]
pub(crate) struct SpareInterval(Arc<Mutex<Option<Interval>>>);

impl Default for SpareInterval {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Some(Interval::default()))))
    }
}

impl SpareInterval {
    fn refill(&self, used: Interval) {
        let fresh = Interval::reusing(used.latencies);
        *self.lock() = Some(fresh);
    }

    fn take(&self) -> Option<Interval> {
        self.lock().take()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Interval>> {
        self.0
            .lock()
            .expect("nothing panics while it holds the lock")
    }
}

/// One worker's counts.
#[derive(Debug)]
pub(super) struct WorkerStats {
    stage: Stage,
    stage_start: Instant,
    /// Seconds of the stage that were handed over.
    seconds: u64,
    /// The measured window from begin to end, once that is known, also when it is over.
    pub(super) span: Option<(Instant, Instant)>,
    /// The open second; behind the window what is left of it.
    open: Interval,
    spare: SpareInterval,
    /// Moved before the open second.
    volume_before: Volume,
    /// Operations generated and not yet answered.
    in_progress: u64,
    /// Up to here they are in the open second's `progress_nanos`.
    progress_end: Instant,
    pub(super) last_answer: Instant,
    /// The operations of the whole run that have ended with an answer, a refusal or an unknown outcome.
    pub(super) ended: u64,
    /// From the first to the last request.
    pub(super) checks: Checks,
    pub(super) examples: Vec<Example>,
    /// The first record of an earlier run that was found.
    pub(super) leftover: Option<u64>,
    /// The findings of the survey, until they are reported.
    pub(super) user_records: UserRecords,
    /// The longest delay after which the worker noticed the end of a second of the window, and when that was.
    pub(super) late: (Duration, Instant),
}

/// A second that is over.
#[derive(Debug)]
pub(crate) struct FinishedSecond {
    pub(crate) stage: Stage,
    /// From 1.
    pub(crate) second: u64,
    /// False for what was of the warm-up's last second when the window began.
    pub(crate) whole: bool,
    pub(crate) interval: Interval,
    pub(crate) latencies: SecondLatencies,
}

/// Where the latencies of a finished second are.
#[derive(Debug)]
pub(crate) enum SecondLatencies {
    /// In its interval, whose histograms then return to the worker by this way.
    Whole(SpareInterval),
    Sparse(Box<SparseLatencies>),
}

impl FinishedSecond {
    pub(crate) fn add_to(&self, sum: &mut Interval) {
        sum.add(&self.interval);
        if let SecondLatencies::Sparse(latencies) = &self.latencies {
            sum.latencies.add_sparse(latencies);
        }
    }

    /// Gives the worker its histograms back.
    pub(crate) fn recycle(self) {
        if let SecondLatencies::Whole(spare) = self.latencies {
            spare.refill(self.interval);
        }
    }
}

impl WorkerStats {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            stage: Stage::Over,
            stage_start: now,
            seconds: 0,
            span: None,
            open: Interval::default(),
            spare: SpareInterval::default(),
            volume_before: Volume::default(),
            in_progress: 0,
            progress_end: now,
            last_answer: now,
            ended: 0,
            checks: Checks::default(),
            examples: Vec::new(),
            leftover: None,
            user_records: UserRecords::default(),
            late: (Duration::ZERO, now),
        }
    }

    pub(super) fn stage(&self) -> Stage {
        self.stage
    }

    /// Begins the load or the warm-up now.
    pub(super) fn begin(&mut self, stage: Stage, now: Instant, volume: Volume) {
        self.stage = stage;
        self.stage_start = now;
        self.seconds = 0;
        self.open = Interval::default();
        self.volume_before = volume;
        self.in_progress = 0;
        self.progress_end = now;
    }

    /// Lets the warm-up become the measured window of `secs` seconds at `start`.
    pub(super) fn measure(&mut self, start: Instant, secs: u64) {
        self.span = Some((start, start + SECOND * secs as u32));
    }

    /// Ends the window early, at `now`; the open second is none of its seconds.
    pub(super) fn stop(&mut self, now: Instant) {
        self.stage = Stage::Over;
        self.span = self.span.map(|(start, end)| (start, end.min(now)));
    }

    /// What belongs to an open loop's window beyond its whole seconds: arrivals that were answered, or
    /// given up, behind its end.
    pub(super) fn take_rest(&mut self) -> Interval {
        mem::take(&mut self.open)
    }

    fn second_end(&self) -> Instant {
        self.stage_start + SECOND * (self.seconds + 1) as u32
    }

    /// When a second or the stage ends next; `None` when nothing is counted.
    pub(super) fn boundary(&self) -> Option<Instant> {
        let second = self.second_end();
        match (self.stage, self.span) {
            (Stage::Over, _) => None,
            (Stage::WarmUp, Some((start, _))) => Some(second.min(start)),
            _ => Some(second),
        }
    }

    /// Closes one second that is over by `now`, if there is one.
    pub(super) fn close(&mut self, now: Instant, volume: Volume) -> Option<FinishedSecond> {
        let boundary = self.boundary().filter(|boundary| now >= *boundary)?;
        self.progress(boundary);
        if self.stage == Stage::Measured {
            self.late = self.late.max((now - boundary, now));
        }
        let (mut interval, latencies) = self.take_open();
        interval.volume = volume.since(&self.volume_before);
        self.volume_before = volume;
        let whole = boundary == self.second_end();
        self.seconds += 1;
        let closed = FinishedSecond {
            stage: self.stage,
            second: self.seconds,
            whole,
            interval,
            latencies,
        };
        match (self.stage, self.span) {
            (Stage::WarmUp, Some((start, _))) if boundary == start => {
                (self.stage, self.stage_start, self.seconds) = (Stage::Measured, start, 0);
            }
            (Stage::Measured, Some((_, end))) if boundary == end => self.stage = Stage::Over,
            _ => {}
        }
        Some(closed)
    }

    /// Replaces the open second by an empty one.
    fn take_open(&mut self) -> (Interval, SecondLatencies) {
        if let Some(spare) = self.spare.take() {
            let way_back = SecondLatencies::Whole(self.spare.clone());
            return (mem::replace(&mut self.open, spare), way_back);
        }
        let mut histograms = mem::replace(&mut self.open.latencies, Latencies::nothing());
        let sparse = SecondLatencies::Sparse(Box::new(histograms.take_sparse()));
        (
            mem::replace(&mut self.open, Interval::new(histograms)),
            sparse,
        )
    }

    /// The operations that were generated, and have not ended.
    pub(super) fn in_progress(&self) -> u64 {
        self.in_progress
    }

    /// Notes operations that were generated by `now`, and how long ago altogether.
    pub(super) fn generated(&mut self, now: Instant, operations: u64, ago_nanos: u128) {
        self.progress(now);
        self.open.progress_nanos += ago_nanos;
        self.in_progress += operations;
    }

    /// What became of an open loop's arrivals, and their latencies.
    pub(super) fn arrivals(&mut self) -> (&mut Offered, &mut Latencies) {
        (&mut self.open.arrivals, &mut self.open.latencies)
    }

    fn progress(&mut self, now: Instant) {
        if self.stage == Stage::Over {
            return;
        }
        let span = now.saturating_duration_since(self.progress_end);
        self.open.progress_nanos += u128::from(self.in_progress) * span.as_nanos();
        self.progress_end += span;
    }

    /// Counts what `server`, by its place, answered by `now`; gives the latencies, to note them. The seconds before
    /// must have been closed.
    pub(super) fn add(&mut self, now: Instant, server: usize, gain: &StatsDelta) -> &mut Latencies {
        self.checks.add(&gain.checks);
        let ops = gain.counts.ops();
        self.last_answer = now;
        self.progress(now);
        let ended = ops + gain.checks.errors + gain.unsettled;
        self.ended += ended;
        self.in_progress = self.in_progress.saturating_sub(ended);
        self.open.trouble.unknown += gain.unsettled;
        self.open.counts.add(&gain.counts);
        self.open.errors += gain.checks.errors;
        self.open.wrong_answers += gain.checks.damaged + gain.checks.stale + gain.checks.lost;
        if server >= self.open.server_ops.len() {
            self.open.server_ops.resize(server + 1, 0);
        }
        self.open.server_ops[server] += ops;
        &mut self.open.latencies
    }

    /// Notes a pause that has ended in the open second.
    pub(super) fn note_pause(&mut self, pause: Duration) {
        let longest = &mut self.open.trouble.longest_pause_millis;
        *longest = (*longest).max(pause.as_millis() as u64);
    }

    /// Keeps the first wrong values in words.
    #[cold]
    pub(super) fn example(&mut self, words: impl FnOnce() -> String) {
        self.example_of(ExampleKind::WrongValue, words);
    }

    /// Keeps the first faults of a kind in words. Returns whether it has kept this one.
    #[cold]
    pub(super) fn example_of(&mut self, kind: ExampleKind, words: impl FnOnce() -> String) -> bool {
        let kept = self.examples.iter().filter(|it| it.kind == kind);
        let is_wanted = kept.count() < EXAMPLES_MAX;
        if is_wanted {
            self.examples.push(Example {
                kind,
                text: words(),
            });
        }
        is_wanted
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::load::start_times::StartTimes;
    use batchkv_report::measurement::latency::LatencyPart;

    fn gain(reads: u64) -> StatsDelta {
        StatsDelta {
            counts: Counts {
                reads,
                ..Counts::default()
            },
            ..StatsDelta::default()
        }
    }

    /// Closes what is over at `now`: stage, second and reads of each.
    fn closed(stats: &mut WorkerStats, now: Instant) -> Vec<(Stage, u64, u64)> {
        std::iter::from_fn(|| stats.close(now, Volume::default()))
            .map(|closed| (closed.stage, closed.second, closed.interval.counts.reads))
            .collect()
    }

    #[test]
    fn operations_of_unknown_outcome_are_no_longer_in_progress() {
        let t0 = Instant::now();
        let mut stats = WorkerStats::new(t0);
        stats.generated(t0, 5, 0);
        stats.add(
            t0,
            0,
            &StatsDelta {
                unsettled: 3,
                ..gain(1)
            },
        );
        assert_eq!(stats.in_progress, 1);
    }

    #[test]
    fn a_reused_second_begins_empty() {
        let mut used = Interval::default();
        used.counts.reads = 1;
        used.latencies.record(LatencyPart::Total, SECOND, 1);
        let spare = SpareInterval::default();
        spare.refill(used);
        let next = spare.take().unwrap();
        assert_eq!(next.counts.reads, 0);
        assert_eq!(next.latencies, Latencies::default());
    }

    #[test]
    fn seconds_that_wait_for_the_main_thread_have_no_histograms_and_lose_no_latency() {
        let t0 = Instant::now();
        let mut stats = WorkerStats::new(t0);
        stats.begin(Stage::WarmUp, t0, Volume::default());
        let mut expected = Latencies::default();
        let mut sum = Interval::default();
        for second in 1..=3 {
            for latencies in [stats.add(t0, 0, &gain(2)), &mut expected] {
                latencies.record(LatencyPart::Total, SECOND / second, 2);
                latencies.record_kind(batchkv_workload::Kind::Read, SECOND / second, 2);
            }
            let closed = stats
                .close(t0 + SECOND * second, Volume::default())
                .unwrap();
            let slots = closed
                .interval
                .latencies
                .of(LatencyPart::Total)
                .distinct_values();
            assert_eq!(slots < 100, second > 1);
            closed.add_to(&mut sum);
        }
        assert_eq!(sum.counts.reads, 6);
        assert_eq!(sum.latencies, expected);
    }

    #[test]
    fn the_second_that_the_window_cuts_off_is_not_whole() {
        let t0 = Instant::now();
        let mut stats = WorkerStats::new(t0);
        stats.begin(Stage::WarmUp, t0, Volume::default());
        stats.measure(t0 + SECOND * 3 / 2, 1);
        let whole = std::iter::from_fn(|| stats.close(t0 + SECOND * 9, Volume::default()))
            .map(|closed| closed.whole);
        assert_eq!(whole.collect::<Vec<_>>(), [true, false, true]);
    }

    #[test]
    fn answers_count_in_the_second_in_which_they_came() {
        let t0 = Instant::now();
        let mut stats = WorkerStats::new(t0);
        stats.begin(Stage::Load, t0, Volume::default());
        stats.add(t0, 0, &gain(1));
        assert_eq!(closed(&mut stats, t0 + SECOND / 2), []);
        stats.add(t0, 0, &gain(2));
        let expected = [(Stage::Load, 1, 3), (Stage::Load, 2, 0)];
        assert_eq!(closed(&mut stats, t0 + SECOND * 2), expected);
    }

    #[test]
    fn the_window_begins_and_ends_at_its_instants() {
        let t0 = Instant::now();
        let start = t0 + SECOND * 3 / 2;
        let mut stats = WorkerStats::new(t0);
        stats.begin(Stage::WarmUp, t0, Volume::default());
        stats.measure(start, 2);
        stats.add(t0, 0, &gain(7));
        let warm = [(Stage::WarmUp, 1, 7), (Stage::WarmUp, 2, 0)];
        assert_eq!(closed(&mut stats, start), warm);
        stats.add(start, 0, &gain(5));
        assert_eq!(stats.boundary(), Some(start + SECOND));
        let window = [(Stage::Measured, 1, 5), (Stage::Measured, 2, 0)];
        assert_eq!(closed(&mut stats, start + SECOND * 9), window);
        assert_eq!((stats.stage(), stats.boundary()), (Stage::Over, None));
        stats.add(t0 + SECOND * 20, 0, &gain(1));
        assert_eq!(closed(&mut stats, start + SECOND * 20), []);
    }

    proptest! {
        /// Little's law, exactly: all operations end within the stage.
        #[test]
        fn operations_in_progress_add_up_to_their_latencies(
            batches in vec((0..900_u64, 1..900_u64, 1..5_000_usize, 1..3_000_u64), 1..20),
        ) {
            const MICRO: Duration = Duration::from_micros(1);
            let t0 = Instant::now();
            let mut stats = WorkerStats::new(t0);
            stats.begin(Stage::Load, t0, Volume::default());
            let (mut now, mut events) = (t0, Vec::new());
            for (pause, fill, operations, service) in batches {
                let from = now + MICRO * pause as u32;
                now = from + MICRO * fill as u32;
                let mut starts = StartTimes::default();
                starts.add(from, now, operations);
                let ago_nanos = (now - from).as_nanos() * operations as u128 / 2;
                events.push((now, operations as u64, ago_nanos, None));
                events.push((now + MICRO * service as u32, operations as u64, 0, Some(starts)));
            }
            events.sort_by_key(|(at, ..)| *at);
            let mut latencies = Latencies::default();
            for (at, operations, ago_nanos, answered) in events {
                let Some(mut starts) = answered else {
                    stats.generated(at, operations, ago_nanos);
                    continue;
                };
                stats.add(at, 0, &gain(operations));
                starts.take(operations);
                starts.groups(at, 10_000, |total, count| {
                    latencies.record(LatencyPart::Total, total, count);
                });
            }
            let closed = stats.close(t0 + SECOND, Volume::default()).unwrap();
            let total = latencies.of(LatencyPart::Total);
            let sum = total.mean() * total.len() as f64;
            // Buckets of the total are 0.1 % wide.
            prop_assert!((closed.interval.progress_nanos as f64 / sum - 1.0).abs() < 0.002);
        }
    }

    #[test]
    fn operations_in_progress_are_summed_over_time() {
        let t0 = Instant::now();
        let mut stats = WorkerStats::new(t0);
        stats.begin(Stage::Load, t0, Volume::default());
        // Ten, on average 0.1 s before; all are answered half a second later.
        stats.generated(t0 + SECOND / 2, 10, (SECOND).as_nanos());
        stats.add(t0 + SECOND, 0, &gain(10));
        // Four are generated and not answered.
        stats.generated(t0 + SECOND * 3 / 2, 4, 0);
        let seconds: Vec<_> =
            std::iter::from_fn(|| stats.close(t0 + SECOND * 3, Volume::default()))
                .map(|closed| closed.interval.progress_nanos / 1_000_000)
                .collect();
        assert_eq!(seconds, [6000, 2000, 4000]);
    }
}
