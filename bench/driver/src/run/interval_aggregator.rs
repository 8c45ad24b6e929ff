//! Adds up the workers' seconds.

use std::mem;

use batchkv_report::formats::latency_log::{LatencyLog, encode_coarsely};
use batchkv_report::formats::series::{Row, Series};
use batchkv_report::measurement::latency::{Latencies, LatencyPart, PackedLatencies};
use batchkv_report::text::millis_text;

use crate::command::config::Config;
use crate::load::interval::Interval;
use crate::load::worker_stats::{FinishedSecond, Stage};
use crate::terminal::grouped;

/// The launcher sets this variable, to get each second's histogram.
const HISTOGRAMS_VARIABLE: &str = "BATCHKV_PRINT_HISTOGRAMS";

/// The seconds of the current stage. Those of the measured window are kept for the results.
#[derive(Debug)]
pub(super) struct IntervalAggregator {
    workers: usize,
    stage: Stage,
    /// The seconds of the stage, each with the number of workers that have delivered it. A complete second has no latencies
    /// here.
    seconds: Vec<(usize, Interval)>,
    /// The next second's sum, in the memory of the last one.
    spare: Option<Interval>,
    /// The latencies of the complete seconds, up to the first one that is incomplete.
    packed: Vec<PackedLatencies>,
    /// Arrivals of an open loop in the window that were answered after its end, or not at all.
    rest: Interval,
    /// The window's length in a run by count, once that has ended.
    pub(super) counted_secs: Option<f64>,
    /// Whether a line ends with a tab and its histogram, from which the launcher computes the p99 of all clients.
    has_histograms: bool,
}

impl IntervalAggregator {
    pub(super) fn of(config: &Config) -> Self {
        let are_wanted = std::env::var_os(HISTOGRAMS_VARIABLE).is_some();
        Self::new(config.threads, are_wanted && config.position.clients > 1)
    }

    fn new(workers: usize, has_histograms: bool) -> Self {
        Self {
            workers,
            stage: Stage::Over,
            seconds: Vec::new(),
            spare: None,
            packed: Vec::new(),
            rest: Interval::default(),
            counted_secs: None,
            has_histograms,
        }
    }

    /// Adds a worker's second. If the second is complete, returns a line about it. Parts of a second get no line, because their
    /// rate would be misleading.
    pub(super) fn add(&mut self, closed: &FinishedSecond) -> Option<String> {
        if closed.stage != self.stage {
            if self.stage == Stage::Measured {
                return None;
            }
            self.stage = closed.stage;
            self.seconds.clear();
        }
        let second = closed.second as usize;
        let known = self.seconds.len().max(second);
        self.seconds
            .resize_with(known, || (0, self.spare.take().unwrap_or_default()));
        let (delivered, sum) = &mut self.seconds[second - 1];
        *delivered += 1;
        closed.add_to(sum);
        if *delivered < self.workers {
            return None;
        }
        // Each worker delivers its seconds in order, so they are also completed in order.
        let latencies = mem::replace(&mut sum.latencies, Latencies::nothing());
        if self.stage == Stage::Measured {
            self.packed.push(latencies.pack());
        }
        let is_whole = closed.whole && self.counted_secs.is_none_or(|secs| second as f64 <= secs);
        let line = is_whole.then(|| self.line(second, &latencies));
        self.spare = Some(Interval::reusing(latencies));
        line
    }

    /// Adds the part of the window after its last whole second to that second.
    pub(super) fn add_rest(&mut self, rest: &Interval) {
        self.rest.add(rest);
    }

    /// The launcher reads these lines.
    fn line(&self, second: usize, latencies: &Latencies) -> String {
        let stage = match self.stage {
            Stage::Load => {
                let sum = |(_, interval): &(usize, Interval)| interval.counts.ops();
                let loaded = self.seconds[..second].iter().map(sum).sum();
                return format!("load     {second:>4} s  {:>14} records", grouped(loaded));
            }
            Stage::WarmUp => "warm-up",
            Stage::Measured | Stage::Over => "measured",
        };
        let interval = &self.seconds[second - 1].1;
        let ops = grouped(interval.counts.ops());
        let totals = latencies.of(LatencyPart::Total);
        let p99 = if totals.is_empty() {
            "-".into()
        } else {
            millis_text(totals.value_at_quantile(0.99) as f64 / 1e6)
        };
        let errors = grouped(interval.errors + interval.wrong_answers + interval.trouble.unknown);
        let line = format!(
            "{stage:<8} {second:>4} s  {ops:>14} ops/s   p99 {p99:>7} ms   {errors} errors"
        );
        if self.has_histograms {
            return format!("{line}\t{}", encode_coarsely(latencies));
        }
        line
    }

    /// The measured window's seconds that every worker has delivered. Only in a run by count the last one may be a part.
    fn window(&self) -> &[(usize, Interval)] {
        let whole = |(delivered, _): &(usize, Interval)| *delivered == self.workers;
        let measured = match self.stage {
            Stage::Measured => self.seconds.as_slice(),
            _ => &[],
        };
        let end = measured.iter().position(|second| !whole(second));
        let counted = self
            .counted_secs
            .map_or(usize::MAX, |secs| secs.ceil() as usize);
        &measured[..end.unwrap_or(measured.len()).min(counted)]
    }

    /// The whole window in one, without its latencies. What was answered after its end counts only among the arrivals.
    pub(super) fn total(&self) -> Interval {
        let mut total = Interval {
            arrivals: self.rest.arrivals,
            progress_nanos: self.rest.progress_nanos,
            ..Interval::default()
        };
        for (_, interval) in self.window() {
            total.add(interval);
        }
        total
    }

    /// The window's rows and latencies, for this many servers; the window began at `start_unix_time`.
    pub(super) fn files(&self, start_unix_time: f64, servers: usize) -> (Series, LatencyLog) {
        let row = |(second, (_, interval)): (u64, &(usize, Interval))| {
            let mut server_ops = interval.server_ops.clone();
            server_ops.resize(servers, 0);
            Row {
                unix_time: start_unix_time + second as f64,
                reads: interval.counts.lookups(),
                writes: interval.counts.writes(),
                misses: interval.counts.misses,
                errors: interval.errors,
                trouble: interval.trouble,
                server_ops,
            }
        };
        let series = Series {
            servers,
            rows: (1..).zip(self.window()).map(row).collect(),
        };
        let mut intervals = self.packed[..self.window().len()].to_vec();
        if let Some(last) = intervals.last_mut() {
            let mut sum = last.unpack();
            sum.add(&self.rest.latencies);
            *last = sum.pack();
        }
        let latency = LatencyLog {
            start_unix_time,
            intervals,
        };
        (series, latency)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::worker_stats::SecondLatencies;

    fn second(stage: Stage, second: u64, reads: u64) -> FinishedSecond {
        let mut interval = Interval::default();
        interval.counts.reads = reads;
        interval.server_ops = vec![reads];
        FinishedSecond {
            stage,
            second,
            whole: true,
            interval,
            latencies: SecondLatencies::Whole(Default::default()),
        }
    }

    #[test]
    fn a_second_is_reported_once_all_workers_have_it() {
        let mut intervals = IntervalAggregator::new(2, false);
        assert_eq!(intervals.add(&second(Stage::Measured, 1, 1_000)), None);
        assert_eq!(intervals.add(&second(Stage::Measured, 2, 7)), None);
        let line = intervals.add(&second(Stage::Measured, 1, 234)).unwrap();
        assert!(
            line.contains("1 s") && line.ends_with(" 1,234 ops/s   p99       - ms   0 errors"),
            "{line}"
        );
        // Only one worker has delivered the second second.
        assert_eq!(
            (intervals.window().len(), intervals.total().counts.ops()),
            (1, 1_234)
        );
        let (series, latency) = intervals.files(10.0, 1);
        assert_eq!(series.rows[0].unix_time, 11.0);
        assert_eq!((series.secs(), latency.intervals.len()), (1, 1));
    }

    #[test]
    fn a_line_has_the_p99_and_the_errors_of_its_second() {
        let mut closed = second(Stage::WarmUp, 1, 100);
        let interval = &mut closed.interval;
        interval.errors = 1;
        interval.wrong_answers = 2;
        interval.trouble.unknown = 4;
        for (millis, count) in [(1, 98), (20, 2)] {
            interval.latencies.record(
                LatencyPart::Total,
                std::time::Duration::from_millis(millis),
                count,
            );
        }
        let mut intervals = IntervalAggregator::new(1, true);
        let line = intervals.add(&closed).unwrap();
        assert!(line.contains("p99    20.0 ms   7 errors\tHIST"), "{line}");
        let next = intervals.add(&second(Stage::WarmUp, 2, 0)).unwrap();
        assert!(next.contains("p99       - ms   0 errors"), "{next}");
    }

    /// A day may be measured.
    #[test]
    fn whole_seconds_keep_no_histograms() {
        let mut intervals = IntervalAggregator::new(1, false);
        for stage in [Stage::Load, Stage::Measured] {
            intervals.add(&second(stage, 1, 5));
            let kept = &intervals.seconds[0].1.latencies;
            let slots = kept.of(LatencyPart::Total).distinct_values();
            assert!(slots < 100, "{slots}");
        }
        assert_eq!(intervals.packed.len(), 1);
    }

    #[test]
    fn only_the_window_counts() {
        let mut intervals = IntervalAggregator::new(1, false);
        intervals.add(&second(Stage::Load, 1, 5));
        let line = intervals.add(&second(Stage::Load, 2, 6)).unwrap();
        assert!(line.ends_with(" 11 records"), "{line}");
        let mut part = second(Stage::WarmUp, 1, 7);
        part.whole = false;
        assert_eq!(intervals.add(&part), None);
        assert_eq!(intervals.window().len(), 0);
        intervals.add(&second(Stage::Measured, 1, 8));
        assert_eq!(intervals.total().counts.reads, 8);
    }
}
