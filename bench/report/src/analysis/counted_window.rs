//! The window of a run by count (`--operations`), which ends with its last answer, within a second.
//!
//! The last row of its tables has the counts of that part of a second.

use crate::formats::results::Results;
use crate::formats::series::Series;
use crate::formats::summary::{Hottest, Summary};
use crate::measurement::statistics::median;
use crate::verdict::{CheckOutcome, Judgement};

/// The rules that need samples of CPU time or traffic, which say nothing about less than a second.
const RULES_OF_SAMPLES: [&str; 4] = ["crowded", "cpu-quota", "clients-limit", "link-full"];
const TOO_SHORT: &str = "The operations took less than a second, which is too short to measure the use of CPUs and links, or a \
                         steady rate; raise --operations (YCSB's operationcount).";

/// Corrects a client's results, made for whole seconds, to a window of `secs`. `rate` is what an open loop offered a second.
pub fn end_client_after(results: &mut Results, secs: f64, rate: Option<f64>) {
    let summary = &mut results.summary;
    end_after(summary, &results.series, secs);
    let (start, ops) = (results.latency.start_unix_time, summary.counts.ops());
    let nodes = results.nodes.iter();
    summary.nodes = nodes
        .filter_map(|node| node.part(start, secs, ops))
        .collect();
    if let (Some(offered), Some(rate)) = (&mut summary.offered, rate) {
        offered.intended = (rate * secs).round() as u64;
    }
    if let Some(facts) = &mut results.facts {
        facts.offered = summary.offered;
        facts.stalls.gaps.retain_mut(|gap| {
            gap.last = gap.last.min(secs as u64);
            gap.first <= gap.last
        });
    }
}

/// Corrects the rates and means of a summary of whole seconds to a window of `secs`.
pub(super) fn end_after(summary: &mut Summary, series: &Series, secs: f64) {
    let factor = summary.measured_secs / secs;
    summary.measured_secs = secs;
    summary.ops_per_sec *= factor;
    summary.reads_per_sec *= factor;
    summary.writes_per_sec *= factor;
    summary.in_progress_mean *= factor;
    let rows = whole_seconds(series, secs).rows;
    for (server, part) in summary.per_server.iter_mut().enumerate() {
        part.ops_per_sec *= factor;
        part.median_ops_per_sec = match rows.is_empty() {
            true => part.ops_per_sec,
            false => median(
                rows.iter()
                    .filter_map(|row| row.server_ops.get(server).copied()),
            ),
        };
    }
    summary.hottest_server = Hottest::of(&summary.per_server);
}

/// The rows that cover a whole second of a window of `secs`.
pub(super) fn whole_seconds(series: &Series, secs: f64) -> Series {
    let mut whole = series.clone();
    whole.rows.truncate(secs as usize);
    whole
}

/// Replaces the outcomes of the rules that cannot judge a window of less than a second.
pub(super) fn excuse_short_window(judgement: &mut Judgement, summary: &Summary) {
    if summary.measured_secs == 0.0 || summary.measured_secs >= 1.0 {
        return;
    }
    let needs_samples = |rule: &str| RULES_OF_SAMPLES.contains(&rule);
    judgement.findings.retain(|it| !needs_samples(&it.rule));
    for checked in &mut judgement.checked {
        if needs_samples(&checked.rule) && checked.outcome != CheckOutcome::NotAsked {
            (checked.outcome, checked.on) = (CheckOutcome::NotMade, TOO_SHORT.into());
        } else if needs_samples(&checked.rule) || checked.rule == "unsteady" {
            checked.on = "the measured window had no whole second".into();
        }
    }
}
