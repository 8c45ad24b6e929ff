//! What a run came to, for people, on the lines of a screen.

use std::collections::BTreeMap;

use crate::formats::bridge_cpu;
use crate::formats::deployment::{Placement, Testbed};
use crate::formats::nodes::Role;
use crate::formats::server_cpu;
use crate::formats::summary::Summary;
use crate::measurement::latency::LatencyMicros;
use crate::terminal::lines::Lines;
use crate::terminal::verdict_lines;
use crate::text::percent;
use crate::text::{grouped, millis_text};
use crate::verdict::{CheckOutcome, Verdict, verdict_of};

/// Kinds of operations get their own lines if their p50 or p99 differ by this factor.
const KINDS_DIFFER: f64 = 1.2;
/// If operations spend more than this part of their latency in the client, the latency says little about the servers.
const QUEUED_MAX: f64 = 0.8;
/// A client with more operations in progress has far more than keep the servers busy.
const QUEUE_LONG: f64 = 200_000.0;

/// Writes what a run came to in short. An INVALID run begins with its cause.
pub(super) fn write(summary: &Summary, lines: &mut Lines) {
    if summary.verdict != Verdict::Invalid {
        figures(summary, lines);
        verdict_lines::write_short(summary, lines);
        return;
    }
    verdict_lines::write_short(summary, lines);
    if summary.flags.is_bridged() {
        lines.add(
            "bridge",
            "a finding about the store may also come from the bridge or its client library",
        );
    }
    violation(summary, lines);
    if summary.ops_per_sec > 0.0 {
        figures(summary, lines);
    }
}

fn figures(summary: &Summary, lines: &mut Lines) {
    operations(summary, lines);
    failures(summary, lines);
    if let Some(latency) = &summary.latency_us {
        lines.add("latency", percentiles(latency));
        own_queue(summary, lines);
        differing_kinds(summary, lines);
    }
    bottleneck(summary, lines);
    threads(summary, lines);
    if let Some(server) = server_cpu::busiest(&summary.server_cpu)
        && summary.verdict != Verdict::Invalid
    {
        lines.add("server CPU", server.in_words());
    }
    if let Some(bridge) = bridge_cpu::busiest(&summary.bridge_cpu) {
        let text = format!("{}; the latencies include it", bridge.in_words());
        lines.add("bridge CPU", text);
    }
    deployment(summary, lines);
    checks(summary, lines);
    member_reads(summary, lines);
    let cluster = summary.cluster.iter();
    for cluster in cluster.filter(|cluster| cluster.has_retries()) {
        lines.add("cluster", cluster.retries_in_words());
    }
}

/// One line for each operation that proves a wrong answer.
pub(super) fn violation(summary: &Summary, lines: &mut Lines) {
    let Some(violation) = &summary.violation else {
        return;
    };
    let key = &violation.key;
    lines.add(
        "violation",
        format!("these operations on key '{key}' contradict each other:"),
    );
    let server = if summary.member_reads.is_some() {
        "member"
    } else {
        "server"
    };
    for line in violation.lines(server) {
        lines.add("", line);
    }
}

pub(super) fn member_reads(summary: &Summary, lines: &mut Lines) {
    if let Some(reads) = &summary.member_reads {
        lines.add("members", reads.words());
    }
}

pub(super) fn failures(summary: &Summary, lines: &mut Lines) {
    if let Some(share) = summary.failed_share {
        lines.add("failed", failures_in_words(share));
    }
}

fn failures_in_words(share: f64) -> String {
    if share == 0.0 {
        return "no operation within the measured window, but some before or after it. \
                An unanswered operation fails when the client gives up"
            .into();
    }
    // Rounded up, so that a failure never shows as 0 %.
    let percent = (1e4 * share).ceil() / 100.0;
    format!("{percent:.2} % of the measured operations; the other figures leave them out")
}

fn percentiles(latency: &LatencyMicros) -> String {
    let micros = [latency.p50, latency.p99, latency.p999, latency.max];
    let [p50, p99, p999, max] = micros.map(|us| millis_text(us / 1e3));
    format!("p50 {p50} ms, p99 {p99} ms, p99.9 {p999} ms, max {max} ms")
}

fn differing_kinds(summary: &Summary, lines: &mut Lines) {
    let is_slower = |one: LatencyMicros| {
        let mut others = summary.kind_latencies();
        others.any(|(_, other)| {
            one.p50 > KINDS_DIFFER * other.p50 || one.p99 > KINDS_DIFFER * other.p99
        })
    };
    if summary
        .kind_latencies()
        .any(|(_, latency)| is_slower(latency))
    {
        for (kind, latency) in summary.kind_latencies() {
            lines.add(&format!("  {kind}"), percentiles(&latency));
        }
    }
}

/// The figures of an INVALID run do not show its limit.
pub(super) fn bottleneck(summary: &Summary, lines: &mut Lines) {
    if summary.verdict == Verdict::Invalid {
        return;
    }
    if let Some(bottleneck) = &summary.bottleneck {
        lines.add("limited by", &bottleneck.text);
    }
    if let Some(advice) = &summary.connection_advice {
        lines.add("connections", &advice.text);
    }
}

/// The busiest thread of the servers, and that of the clients.
fn threads(summary: &Summary, lines: &mut Lines) {
    let threads = &summary.busiest_threads;
    let mut texts: Vec<String> = [Role::Server, Role::Client]
        .into_iter()
        .filter_map(|role| threads.iter().find(|it| it.role == role))
        .map(|it| format!("{}, {}", it.in_words(), percent(it.busy)))
        .collect();
    if !texts.is_empty() && summary.verdict != Verdict::Invalid {
        if threads.iter().all(|it| it.role != Role::Server) {
            texts.push("the servers do not name their threads".into());
        }
        lines.add("threads", format!("busiest: {}", texts.join("; ")));
    }
}

/// Says so if a closed loop's latency is mostly the client's own.
fn own_queue(summary: &Summary, lines: &mut Lines) {
    let (Some(total), Some(parts), None) = (
        summary.latency_us,
        summary.latency_parts_us,
        summary.offered,
    ) else {
        return;
    };
    let queued = (parts.fill.mean + parts.queue.mean) / total.mean;
    let is_deep = summary.in_progress_mean > QUEUE_LONG * f64::from(summary.clients);
    // The default load is deep only where that raises the rate. A testbed's load is sized for its links.
    let is_chosen = summary.flags.is_default_load() || summary.testbed().is_some();
    if queued > QUEUED_MAX && is_deep && !is_chosen {
        let text = format!(
            "{:.0} % of it is the client's own queue of {} operations; the default load, without flags for \
             tasks and batch size, may reach the same rate with far less latency",
            100.0 * queued,
            grouped(summary.in_progress_mean as u64),
        );
        lines.add("", text);
    }
}

/// How the load was spread over the servers, and where the programs ran.
pub(super) fn deployment(summary: &Summary, lines: &mut Lines) {
    let deployment = summary.deployment.clone().unwrap_or_default();
    if summary.per_server.len() > 1 && summary.cluster.is_none() {
        let partitions = { deployment.partitions }.map_or(String::new(), |it| format!("{it} "));
        let placement = match deployment.placement {
            Some(Placement::Load) if summary.reference_answers.is_some() => "dealt by bytes",
            Some(Placement::Load) => "dealt by load",
            Some(Placement::Modulo) => "by p mod N",
            Some(Placement::Stored) => "as in the data directories",
            _ if summary.flags.has_shards() => "as --shards says",
            Some(Placement::Given) | None => "as the servers' flags say",
        };
        let shares = summary.per_server.iter();
        let shares: Vec<_> = shares
            .map(|it| format!("{:.1}", 100.0 * it.share))
            .collect();
        let shares = shares.join(", ");
        let text = format!(
            "{partitions}partitions {placement}; the servers have {shares} % of the operations"
        );
        lines.add("placement", text);
    }
    if deployment.colocated {
        lines.add(
            "deployment",
            "colocated: servers and clients share their nodes",
        );
    }
    if let Some(testbed) = summary.testbed() {
        emulation(summary, testbed, lines);
    }
}

fn emulation(summary: &Summary, testbed: &Testbed, lines: &mut Lines) {
    let text = format!(
        "only the links of {} are emulated, at {} Mbit/s, which is 1/{} of their speed",
        testbed.name,
        testbed.link_bits_per_sec / 1e6,
        testbed.scale,
    );
    lines.add("testbed", text);
    let mut nodes: Vec<_> = summary.nodes.iter().collect();
    nodes.sort_by_key(|node| &node.name);
    nodes.dedup_by_key(|node| &node.name);
    let used = nodes.iter().map(|node| {
        let usage = &node.usage;
        let percent = |bytes: f64| 800.0 * bytes / usage.secs / testbed.link_bits_per_sec;
        let [sent, received] = [usage.link_sent_bytes, usage.link_received_bytes].map(percent);
        format!("{} {sent:.0}/{received:.0}", node.name)
    });
    let used = used.collect::<Vec<_>>().join(", ");
    lines.add(
        "links",
        format!("% sent/received, full at about 96: {used}"),
    );
}

/// What was answered, and how fast.
pub(super) fn operations(summary: &Summary, lines: &mut Lines) {
    if let Some(name) = summary.store_name() {
        lines.add("store", name);
    }
    let rates = [
        summary.ops_per_sec,
        summary.reads_per_sec,
        summary.writes_per_sec,
    ];
    let [ops, reads, writes] = rates.map(|rate| grouped(rate as u64));
    let secs = summary.measured_secs;
    let in_flight = match summary.in_progress_mean {
        mean @ ..10.0 => format!("{mean:.2}"),
        mean => grouped(mean.round() as u64),
    };
    let text = format!(
        "{ops} ops/s over {secs} s ({reads} reads/s, {writes} writes/s), {in_flight} in flight"
    );
    lines.add("operations", text);
    let counts = &summary.counts;
    if let Some(rate) = summary.hit_rate
        && summary.flags.is_cache()
    {
        let [gets, fills] = [counts.hits + counts.misses, counts.fills].map(grouped);
        let percent = 100.0 * rate;
        let text = format!("hit rate {percent:.2} % of {gets} gets; {fills} puts after misses");
        lines.add("cache", text);
    } else if let Some(rate) = summary.hit_rate.filter(|rate| *rate < 1.0) {
        let [misses, gets] = [counts.misses, counts.hits + counts.misses].map(grouped);
        // Rounded down, so that a miss never shows as 100 %.
        let percent = (1e4 * rate).floor() / 100.0;
        let text = format!("{percent:.2} %: {misses} of {gets} gets found no value");
        lines.add("hit rate", text);
    }
    let attempts = counts.compare_and_sets + counts.conflicts;
    if attempts > 0 {
        let rate = (counts.ops() - counts.conflicts) as f64 / secs;
        let [conflicts, attempts, rate] = [counts.conflicts, attempts, rate as u64].map(grouped);
        lines.add(
            "conflicts",
            format!("{conflicts} of {attempts} compare-and-sets; {rate} ops/s without them"),
        );
    }
}

/// What became of values, operations and acknowledged writes.
pub(super) fn checks(summary: &Summary, lines: &mut Lines) {
    let mut states = format!("{} passed", rules_in(summary, "passed"));
    if let failed @ 1.. = rules_in(summary, "failed") {
        states += &format!(", {failed} failed");
    }
    let text = format!(
        "{states}; {} values checked, {} wrong; {} operations refused, {} of unknown outcome",
        grouped(summary.verified),
        grouped(summary.verify_failures),
        grouped(summary.errors),
        grouped(summary.unknown_ops),
    );
    lines.add("checks", text);
    if let Some(audit) = &summary.audit {
        lines.add("audit", audit.words());
    }
    if let Some(audit) = summary.increments.filter(|it| it.is_complete()) {
        lines.add("increments", audit.words());
    }
}

/// The word for a rule's outcome. Only a finding that makes the run INVALID is a failure.
pub(super) fn state(rule: &str, outcome: CheckOutcome) -> &'static str {
    match (outcome, verdict_of(rule)) {
        (CheckOutcome::Spoke, Some(Verdict::Qualified)) => "caveat",
        (CheckOutcome::Spoke, Some(Verdict::Valid) | None) => "note",
        _ => outcome.state(),
    }
}

/// The number of rules in the `wanted` state. Where clients differ, the gravest outcome counts.
fn rules_in(summary: &Summary, wanted: &str) -> usize {
    let mut gravest = BTreeMap::new();
    for line in &summary.checked {
        let outcome = gravest.entry(line.rule.as_str()).or_insert(line.outcome);
        *outcome = line.outcome.max(*outcome);
    }
    gravest.retain(|rule, outcome| state(rule, *outcome) == wanted);
    gravest.len()
}
