//! What a run came to, for people, on the lines of a screen.

use std::fmt::{Display, Write};

use crate::files::summary::Summary;
use crate::text::{counted, grouped};
use crate::verdict::Verdict;

/// Most reasons that are shown; the gravest come first.
const REASONS_MAX: usize = 6;

/// Text in two columns. A line without a label continues the one before.
pub(super) struct Lines(pub(super) String);

impl Lines {
    pub(super) fn add(&mut self, label: &str, text: impl Display) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "{label:<11} {text}");
    }
}

/// Writes what a run came to in short.
pub(super) fn write(summary: &Summary, lines: &mut Lines) {
    operations(summary, lines);
    if let Some(latency) = &summary.latency_us {
        let micros = [latency.p50, latency.p99, latency.p999, latency.max];
        let [p50, p99, p999, max] = micros.map(|us| shown(us / 1e3));
        let text = format!("p50 {p50} ms, p99 {p99} ms, p99.9 {p999} ms, max {max} ms");
        lines.add("latency", text);
    }
    checks(summary, lines);
    let cluster = summary.cluster.iter();
    for cluster in cluster.filter(|cluster| cluster.has_retries()) {
        lines.add("cluster", cluster.retries_in_words());
    }
    verdict(summary, lines, REASONS_MAX);
}

/// What was answered, and how fast.
pub(super) fn operations(summary: &Summary, lines: &mut Lines) {
    let rates = [
        summary.ops_per_sec,
        summary.reads_per_sec,
        summary.writes_per_sec,
    ];
    let [ops, reads, writes] = rates.map(|rate| grouped(rate as u64));
    let secs = summary.measured_secs;
    let text = format!("{ops} ops/s over {secs} s ({reads} reads/s, {writes} writes/s)");
    lines.add("operations", text);
}

/// What became of values, operations and acknowledged writes.
pub(super) fn checks(summary: &Summary, lines: &mut Lines) {
    let text = format!(
        "{} values checked, {} wrong; {} operations refused, {} of unknown outcome",
        grouped(summary.verified),
        grouped(summary.verify_failures),
        grouped(summary.errors),
        grouped(summary.unknown_ops),
    );
    lines.add("checks", text);
    if let Some(audit) = &summary.audit {
        lines.add("audit", audit.words());
    }
}

/// The verdict and its first `reasons_max` reasons.
pub(super) fn verdict(summary: &Summary, lines: &mut Lines, reasons_max: usize) {
    let meaning = match summary.verdict {
        Verdict::Valid => "all checks passed",
        Verdict::Qualified => "the figures are correct, but keep in mind:",
        Verdict::Invalid => "the figures are wrong, or not proven:",
    };
    lines.add("verdict", format!("{}: {meaning}", summary.verdict));
    for reason in summary.reasons.iter().take(reasons_max) {
        lines.add("", format!("- {reason}"));
    }
    let more = summary.reasons.len().saturating_sub(reasons_max);
    if more > 0 {
        let more = counted(more, "more reason");
        lines.add("", format!("and {more}: see --details, or summary.json"));
    }
}

/// Milliseconds with as many digits as tell something.
pub(super) fn shown(millis: f64) -> String {
    match millis {
        ..1.0 => format!("{millis:.3}"),
        ..100.0 => format!("{millis:.1}"),
        _ => grouped(millis.round() as u64),
    }
}
