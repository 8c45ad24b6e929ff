//! All that a summary says, for people: `--details`. docs/results.md explains the terms.

use crate::formats::nodes::Role;
use crate::formats::summary::Summary;
use crate::terminal::lines::Lines;
use crate::terminal::overview;
use crate::terminal::verdict_lines;
use crate::text::percent;
use crate::text::{counted, grouped};
use crate::verdict::CheckedRule;

/// Writes all that is known of a run.
pub(super) fn write(summary: &Summary, lines: &mut Lines) {
    verdict_lines::write_all(summary, lines);
    overview::violation(summary, lines);
    overview::operations(summary, lines);
    overview::failures(summary, lines);
    latency(summary, lines);
    overview::bottleneck(summary, lines);
    overview::checks(summary, lines);
    overview::member_reads(summary, lines);
    histories(summary, lines);
    overview::deployment(summary, lines);
    servers(summary, lines);
    answers(summary, lines);
    cluster(summary, lines);
    nodes(summary, lines);
    checked(summary, lines);
    circumstances(summary, lines);
}

fn latency(summary: &Summary, lines: &mut Lines) {
    let (Some(total), Some(parts)) = (summary.latency_us, summary.latency_parts_us) else {
        return;
    };
    let row = |cells: [String; 6]| cells.map(|cell| format!("{cell:>10}")).join(" ");
    let names = ["mean", "p50", "p90", "p99", "p99.9", "max"];
    lines.add("latency us", row(names.map(str::to_owned)));
    let rows = [
        ("  fill", Some(parts.fill)),
        ("  queue", Some(parts.queue)),
        ("  service", Some(parts.service)),
        ("    server", parts.server),
        ("    network", parts.network),
        ("  total", Some(total)),
    ];
    let known = rows
        .into_iter()
        .filter_map(|(name, part)| Some((name.to_owned(), part?)));
    let kinds = summary
        .kind_latencies()
        .map(|(kind, total)| (format!("    {kind}"), total));
    for (name, part) in known.chain(kinds) {
        let cells = [part.mean, part.p50, part.p90, part.p99, part.p999, part.max];
        lines.add(&name, row(cells.map(|micros| format!("{micros:.0}"))));
    }
    lines.add("", &summary.pacing);
    if let Some(offered) = summary.offered {
        let (blocked_us, tardy_us) = offered.waits_us();
        let text = format!(
            "{} operations arrived: {} were answered after the measured window, {} had no response, {} were never sent; a full \
             batch waited {blocked_us:.0} us for a free slot in --window and {tardy_us:.0} us for the client itself",
            grouped(offered.arrived),
            grouped(offered.late),
            grouped(offered.unanswered),
            grouped(offered.dropped),
        );
        lines.add("", text);
    }
    let text = format!(
        "{} operations in progress on average: {:.3} times throughput x mean total (1 by Little's law)",
        grouped(summary.in_progress_mean as u64),
        summary.littles_law_ratio.unwrap_or(f64::NAN),
    );
    lines.add("", text);
}

fn histories(summary: &Summary, lines: &mut Lines) {
    // Where lost writes are faults, the verdict names them.
    let audit = summary.audit.iter().filter(|audit| audit.may_lose);
    for example in audit.flat_map(|audit| &audit.examples) {
        lines.add("", example);
    }
    let Some(histories) = &summary.linearizability else {
        return;
    };
    let closing = "small batches on the hottest sampled records after it";
    let parts = [
        ("warm-up and measured window", &histories.window),
        (closing, &histories.closing),
    ];
    for (name, part) in parts {
        let Some(part) = part else { continue };
        let text = format!(
            "{name}: {} operations on {} records, {} pairs of a write and a later read; {} records had deletes, \
             so their gets that found nothing were left out",
            grouped(part.operations),
            grouped(part.records),
            grouped(part.ordered_pairs),
            grouped(part.deleted_records),
        );
        lines.add("histories", text);
    }
}

fn servers(summary: &Summary, lines: &mut Lines) {
    for (k, server) in summary.per_server.iter().enumerate() {
        let (address, share) = (&server.address, 100.0 * server.share);
        let rate = grouped(server.ops_per_sec as u64);
        let text = format!("{address}: {rate} ops/s, {share:.1} % of all operations");
        lines.add(&format!("server {k}"), text);
        let settings = server.settings.iter();
        let settings: Vec<String> = settings
            .map(|(name, value)| format!("{name} {value}"))
            .collect();
        if !settings.is_empty() {
            lines.add("", settings.join(", "));
        }
    }
    if let Some(hottest) = summary.hottest_server {
        let text = format!(
            "server {}: when it is saturated, this skew limits the total throughput to {:.3} of that of an even load",
            hottest.server, hottest.ceiling,
        );
        lines.add("hottest", text);
    }
}

/// What was found, and how many bytes it took.
fn answers(summary: &Summary, lines: &mut Lines) {
    let counts = &summary.counts;
    // The overview has any other hit rate.
    if summary.hit_rate == Some(1.0) {
        lines.add("hit rate", "100.0000 % of the gets found a value");
    }
    if counts.scans > 0 {
        let each = counts.scanned_records as f64 / counts.scans as f64;
        let scans = grouped(counts.scans);
        lines.add("scans", format!("{scans} scans, {each:.1} records each"));
    }
    if let Some(framing) = summary.framing_bytes {
        let each = |bytes: u64| bytes as f64 / counts.ops() as f64;
        let text = format!(
            "{:.1} bytes sent and {:.1} received for each operation, {:.2} and {:.2} of them beside keys and values",
            each(summary.bytes_sent),
            each(summary.bytes_received),
            framing.per_operation,
            framing.per_answer,
        );
        lines.add("network", text);
    }
    if let Some(references) = summary.reference_answers {
        let percent = 100.0 * references as f64 / counts.asked().max(1) as f64;
        let text = format!("{percent:.1} % of the answers refer to the same value in their frame");
        lines.add("repeats", text);
    }
}

fn cluster(summary: &Summary, lines: &mut Lines) {
    let Some(cluster) = &summary.cluster else {
        return;
    };
    let (partitions, ack, reads) = (cluster.partitions, &cluster.ack, &cluster.reads);
    let text = format!("{partitions} partitions; writes answered by {ack}, reads {reads}");
    lines.add("cluster", text);
    let ends = [
        ("when the measured window began", cluster.at_begin),
        ("when it ended", cluster.at_end),
    ];
    for (when, state) in ends {
        let Some(state) = state else { continue };
        let (members, replicas, missing) = (state.members, state.replicas, state.missing_replicas);
        let text =
            format!("{members} members, {replicas} replicas a partition, {missing} missing {when}");
        lines.add("", text);
    }
    lines.add("", cluster.retries_in_words());
    let leaders = &cluster.leaders;
    let (begin, end) = (&leaders.at_begin, &leaders.at_end);
    let text = format!("partitions led by each server: {begin:?} at first, {end:?} at the end");
    lines.add("", text);
    if let Some(staleness) = &cluster.staleness {
        let spreads = [&staleness.entries, &staleness.heard_millis];
        let [entries, millis] = spreads.map(|spread| {
            let [p50, p99] = [0.5, 0.99].map(|share| spread.at_most(share));
            format!("p50 {p50}, p99 {p99}, max {}", spread.max)
        });
        let text = format!(
            "answers were behind by entries: {entries}; milliseconds since their replica last heard from its leader: \
             {millis}"
        );
        lines.add("", text);
    }
}

fn nodes(summary: &Summary, lines: &mut Lines) {
    for node in &summary.nodes {
        let usage = &node.usage;
        let role = match node.role {
            Role::Client => "client",
            Role::Server => "server",
        };
        let text = format!(
            "{} ({role}): {:.2} of {} cores busy; for each operation {:.0} ns of its program's CPU time and {:.1} bytes \
             over its interfaces; {:.0} MB of memory",
            node.name,
            usage.busy_cores(),
            usage.cores,
            node.cpu_ns_per_op,
            node.bytes_per_op,
            usage.process_memory_bytes / 1e6,
        );
        lines.add("node", text);
    }
    let [clients, servers] = [summary.busiest_worker, summary.busiest_server_thread()]
        .map(|part| part.map_or("unknown".into(), |part| format!("{:.0} %", 100.0 * part)));
    let text = format!(
        "busy for {clients} of the measured window on the clients, {servers} on the servers"
    );
    lines.add("threads", text);
    for thread in &summary.busiest_threads {
        lines.add(
            "",
            format!("{}, {}", thread.in_words(), percent(thread.busy)),
        );
    }
    for server in &summary.server_cpu {
        lines.add("server CPU", server.in_words());
    }
    for bridge in &summary.bridge_cpu {
        lines.add("bridge CPU", bridge.in_words());
    }
}

/// Each check: its outcome, and how much it looked at.
fn checked(summary: &Summary, lines: &mut Lines) {
    for CheckedRule { rule, outcome, on } in &summary.checked {
        let outcome = overview::state(rule, *outcome);
        lines.add("checked", format!("{rule:<20} {outcome:<7} {on}"));
    }
}

fn circumstances(summary: &Summary, lines: &mut Lines) {
    let workload = |name: &str| summary.workload.get(name).map_or("?", String::as_str);
    let flag = |name: &str| summary.flags.text(name).unwrap_or("?");
    lines.add("workload", workload("line"));
    let (load, seed, fingerprint) = (flag("load"), flag("seed"), workload("fingerprint"));
    let text = format!("loaded by this run: {load}; seed {seed}, fingerprint {fingerprint}");
    lines.add("", text);
    let host = &summary.host;
    let text = format!(
        "{}; {}, {}, Linux {}; commit {}",
        counted(summary.clients as usize, "client"),
        host.cpu_model,
        counted(host.cores, "core"),
        host.kernel,
        summary.commit
    );
    lines.add("run", text);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::summary::tests::example;

    fn details(summary: &Summary) -> String {
        crate::terminal::report::report(summary, true)
    }

    #[test]
    fn the_servers_part_is_shown_where_it_is_told() {
        let mut summary = example(1, 3).summary;
        assert!(!details(&summary).contains("\n    network "));
        let parts = summary.latency_parts_us.as_mut().unwrap();
        parts.server = Some(parts.fill);
        parts.network = Some(parts.queue);
        let text = details(&summary);
        for words in ["\n    server          20 ", "\n    network         30 "] {
            assert!(text.contains(words), "{words}: {text}");
        }
    }

    #[test]
    fn details_have_every_section_and_end_with_the_throughput() {
        let mut summary = example(2, 3).summary;
        summary.offered.as_mut().unwrap().dropped = 30;
        let text = details(&summary);
        assert!(text.starts_with("\nverdict     "), "{text}");
        assert_eq!(text.lines().last(), Some("throughput 1000.00 ops/s"));
        for words in [
            "10.10.1.2:8080: 0 ops/s, 0.0 % of all operations",
            "2.50 and 2.25 of them beside keys and values",
            "\n  service          200 ",
            "closed loop, window 1\n",
            "3,000 operations arrived",
            "30 were never sent",
            "2 us for a free slot in --window and 1 us for the client itself",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
    }
}
