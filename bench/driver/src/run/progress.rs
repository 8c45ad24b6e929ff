//! Pure: the lines that show a long stage's progress, and the hints that a run will take far longer than its window.

use std::mem;
use std::time::{Duration, Instant};

use crate::command::config::Config;
use crate::load::report::WorkerProgress;
use crate::terminal::{counted, grouped};

/// A stage that is done sooner prints nothing.
const LINE_PAUSE: Duration = Duration::from_secs(2);
/// A rate is estimated only after this time.
const ESTIMATE_TIME: Duration = Duration::from_secs(2);
/// While the mean rate grows by this factor between two reports, the time for loading is not estimated.
const RISE_MIN: f64 = 1.3;
/// If loading takes longer, a hint suggests a `--records` that loads within 10 s.
const LOADING_SECS_MAX: f64 = 60.0;
/// A load that needs longer for its answers gets a hint.
const DRAINING_SECS_MAX: f64 = 10.0;

/// The stages of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Activity {
    Survey,
    Load,
    Calibration,
    Workload,
    Draining,
    Audit,
    Reread,
    /// It ends by the clock, so its planned operations say nothing about its length.
    Closing,
}

impl Activity {
    /// The first word of a line of progress; `None` if the stage has another line for each second.
    fn label(self) -> Option<&'static str> {
        match self {
            Self::Survey => Some("survey"),
            Self::Calibration => Some("sizing"),
            Self::Draining => Some("draining"),
            Self::Audit => Some("audit"),
            Self::Reread => Some("reread"),
            Self::Closing => Some("closing"),
            Self::Load | Self::Workload => None,
        }
    }
}

/// The progress of all workers in the current stage.
#[derive(Debug)]
pub(super) struct Progress {
    activity: Activity,
    began: Instant,
    shown: Instant,
    /// By worker: its ended operations in the whole run, and those that it still waits for.
    workers: Vec<(u64, u64)>,
    /// The ended operations of all workers when the stage began.
    ended_before: u64,
    /// The rate of the step before, for a store that has not answered in this one.
    earlier_ops_per_sec: f64,
    /// The previous report's count of ended operations, and its mean rate.
    last_ended: u64,
    last_ops_per_sec: f64,
    has_hinted_at_records: bool,
    has_hinted_at_load: bool,
}

impl Progress {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            activity: Activity::Workload,
            began: now,
            shown: now,
            workers: Vec::new(),
            ended_before: 0,
            earlier_ops_per_sec: 0.0,
            last_ended: 0,
            last_ops_per_sec: 0.0,
            has_hinted_at_records: false,
            has_hinted_at_load: false,
        }
    }

    pub(super) fn begin(&mut self, activity: Activity, now: Instant) {
        let ended = self.ended();
        if ended > 0 {
            self.earlier_ops_per_sec = ended as f64 / (now - self.began).as_secs_f64();
        }
        self.activity = activity;
        self.began = now;
        self.shown = self.began;
        self.ended_before += ended;
    }

    /// The ended operations of the current stage.
    fn ended(&self) -> u64 {
        let ended: u64 = self.workers.iter().map(|(ended, _)| ended).sum();
        ended.saturating_sub(self.ended_before)
    }

    /// Whether the run has not reached its workload, or the calibration of its load.
    fn is_loading(&self) -> bool {
        matches!(self.activity, Activity::Survey | Activity::Load)
    }

    pub(super) fn activity(&self) -> Activity {
        self.activity
    }

    pub(super) fn began(&self) -> Instant {
        self.began
    }

    /// Takes a worker's report at `now`. Returns a line for the terminal, if one is due.
    pub(super) fn take(
        &mut self,
        config: &Config,
        report: WorkerProgress,
        now: Instant,
    ) -> Option<String> {
        self.workers
            .resize(config.threads.max(self.workers.len()), (0, 0));
        self.workers[report.worker] = (report.ended, report.left);
        // All workers report at about the same time, so only the reports of worker 0 can cause a line.
        if report.worker > 0 {
            return None;
        }
        let ended = self.ended();
        let left: u64 = self.workers.iter().map(|(_, left)| left).sum();
        let secs = (now - self.began).as_secs_f64();
        let ops_per_sec = ended as f64 / secs;
        let is_rising =
            ops_per_sec > RISE_MIN * mem::replace(&mut self.last_ops_per_sec, ops_per_sec);
        let is_stalled = ended == mem::replace(&mut self.last_ended, ended);
        if now < self.began + ESTIMATE_TIME {
            return None;
        }
        // On a distant store the batches of the loading need seconds to grow.
        let is_unsteady = (is_rising || is_stalled) && self.is_loading();
        if !is_unsteady && let Some(hint) = self.hint(config, ops_per_sec) {
            return Some(hint);
        }
        let label = self.activity.label()?;
        if now < self.shown + LINE_PAUSE {
            return None;
        }
        self.shown = now;
        let line = format!(
            "{label:<8} {secs:>4.0} s  {:>14} operations done",
            grouped(ended)
        );
        // These steps run in rounds, so the number of remaining operations is unknown.
        if matches!(self.activity, Activity::Survey | Activity::Closing) {
            return Some(line);
        }
        Some(format!("{line}, about {} left", grouped(left)))
    }

    fn hint(&mut self, config: &Config, ops_per_sec: f64) -> Option<String> {
        if self.is_loading() && ops_per_sec > 0.0 && !self.has_hinted_at_records {
            let hint = records_hint(config, self.activity, ops_per_sec);
            self.has_hinted_at_records = hint.is_some();
            return hint;
        }
        let ops_per_sec = if ops_per_sec > 0.0 {
            ops_per_sec
        } else {
            self.earlier_ops_per_sec
        };
        let has_workload = matches!(self.activity, Activity::Workload | Activity::Draining);
        if has_workload && ops_per_sec > 0.0 && !self.has_hinted_at_load {
            // Later, a fault of the store would lower the mean rate.
            self.has_hinted_at_load = true;
            return load_hint(config, ops_per_sec);
        }
        None
    }
}

fn records_hint(config: &Config, activity: Activity, ops_per_sec: f64) -> Option<String> {
    let records_per_sec = ops_per_sec * f64::from(config.position.clients);
    let secs = config.spec.records() as f64 / records_per_sec;
    if !config.load || secs <= LOADING_SECS_MAX {
        return None;
    }
    let fitting = (records_per_sec * LOADING_SECS_MAX / 6.0).max(1.0);
    let records = 10_u64.pow(fitting.log10() as u32);
    let at_least = if activity == Activity::Survey {
        "at least"
    } else {
        "about"
    };
    Some(format!(
        "hint: at {} operations per second, loading {} records takes {at_least} {}. For a quick run, use --records {records}",
        grouped(records_per_sec.ceil() as u64),
        grouped(config.spec.records()),
        time_text(secs),
    ))
}

/// An open loop gets no hint, because its queue follows from its rate.
fn load_hint(config: &Config, ops_per_sec: f64) -> Option<String> {
    let in_flight = config
        .in_flight_max()
        .min(config.operations.unwrap_or(u64::MAX));
    let secs = in_flight as f64 / ops_per_sec;
    if config.offer.is_some() || secs <= DRAINING_SECS_MAX {
        return None;
    }
    Some(format!(
        "hint: at {} operations per second, the {} in flight take about {} after the window. To end sooner, \
         use --in-flight {}",
        grouped(ops_per_sec.ceil() as u64),
        grouped(in_flight),
        time_text(secs),
        (ops_per_sec / 2.0).ceil(),
    ))
}

fn time_text(secs: f64) -> String {
    match secs as usize {
        secs @ ..120 => format!("{secs} s"),
        secs @ ..7200 => counted(secs / 60, "minute"),
        secs => counted(secs / 3600, "hour"),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::command::args::Args;

    /// The lines of a stage that ends 100 operations per second, for 5 s.
    fn lines(flags: &str, activity: Activity) -> Vec<String> {
        lines_of(flags, activity, |secs| 100 * secs)
    }

    fn lines_of(flags: &str, activity: Activity, ended_by: fn(u64) -> u64) -> Vec<String> {
        let words = format!("batchkv-client --threads 1 {flags}");
        let config = Config::new(&Args::parse_from(words.split_whitespace()).run).unwrap();
        let began = Instant::now();
        let mut progress = Progress::new(began);
        progress.begin(activity, began);
        let take = |secs: u64| {
            let now = began + Duration::from_secs(secs);
            let report = WorkerProgress {
                worker: 0,
                last_answer: now,
                ended: ended_by(secs),
                left: 1000 - ended_by(secs),
            };
            progress.take(&config, report, now)
        };
        (1..=5).filter_map(take).collect()
    }

    #[test]
    fn a_long_stage_shows_its_progress_every_2_s() {
        assert_eq!(
            lines("", Activity::Audit),
            [
                "audit       2 s             200 operations done, about 800 left",
                "audit       4 s             400 operations done, about 600 left"
            ]
        );
    }

    #[test]
    fn only_slow_loading_gets_a_hint_at_fewer_records() {
        let [hint] = &lines("", Activity::Load)[..] else {
            panic!()
        };
        assert!(
            hint.contains("about 2 hours") && hint.ends_with("--records 1000"),
            "{hint}"
        );
        assert!(lines("--records 500", Activity::Load).is_empty());
        assert!(lines_of("", Activity::Load, |secs| 3_u64.pow(secs as u32)).is_empty());
        assert!(lines_of("", Activity::Load, |_| 400).is_empty());
    }

    #[test]
    fn only_a_load_that_drains_slowly_gets_a_hint() {
        let [hint] = &lines("--tasks 8 --batch-size 2048", Activity::Workload)[..] else {
            panic!()
        };
        assert!(
            hint.contains("16,384 in flight take about 2 minutes")
                && hint.ends_with("--in-flight 50"),
            "{hint}"
        );
        assert_eq!(lines("", Activity::Workload).len(), 1);
        for flags in ["--tasks 8 --batch-size 16", "--in-flight 50", "--rate 100"] {
            assert!(lines(flags, Activity::Workload).is_empty(), "{flags}");
        }
    }
}
