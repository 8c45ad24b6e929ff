//! Several clients' seconds, histograms and summaries added up.

use std::collections::BTreeMap;

use crate::analysis::counted_window::end_after;
use crate::analysis::gather::Client;
use crate::formats::latency_log::LatencyLog;
use crate::formats::series::{Row, Series};
use crate::formats::server_report::ServerReport;
use crate::formats::summary::{Framing, Hottest, ServerFigures, Summary};
use crate::history::increments::IncrementAudit;
use crate::measurement::clock_offset::Offset;
use crate::measurement::cluster_figures::ClusterFigures;
use crate::measurement::counts::{Counts, Offered};
use crate::measurement::latency::Latencies;
use crate::measurement::pauses::Pauses;
use crate::measurement::statistics::median;

pub(super) fn merge_series(clients: &[Client], secs: usize) -> Series {
    let all = || clients.iter().map(|client| &client.results.series);
    let rows = (0..secs).map(|second| {
        let mut sum = Row::default();
        let rows = || all().filter_map(|series| series.rows.get(second));
        rows().for_each(|row| sum.add(row));
        // All clients note their times by client 0's clock.
        sum.unix_time = rows().next().map_or(0.0, |row| row.unix_time);
        sum
    });
    Series {
        servers: all().map(|series| series.servers).max().unwrap_or(0),
        rows: rows.collect(),
    }
}

pub(super) fn merge_latency(clients: &[Client], secs: usize) -> LatencyLog {
    let intervals = (0..secs).map(|second| {
        let mut sum = Latencies::default();
        for packed in clients
            .iter()
            .filter_map(|it| it.results.latency.intervals.get(second))
        {
            sum.add(&packed.unpack());
        }
        sum.pack()
    });
    LatencyLog {
        start_unix_time: clients[0].results.latency.start_unix_time,
        intervals: intervals.collect(),
    }
}

/// Sums and rates; verdict and findings are still the first client's.
pub(super) fn merge_summaries(
    clients: &[Client],
    series: &Series,
    latencies: &Latencies,
) -> Summary {
    let summaries: Vec<&Summary> = clients.iter().map(|c| &c.results.summary).collect();
    let sum = |field: fn(&Summary) -> u64| summaries.iter().map(|s| field(s)).sum::<u64>();
    let mut counts = Counts::default();
    for summary in &summaries {
        counts.add(&summary.counts);
    }
    let total = |count: fn(&Row) -> u64| series.rows.iter().map(count).sum::<u64>();
    let rate = |count: u64| count as f64 / (series.secs() as f64).max(1.0);
    let per_server = merge_servers(&summaries, series);
    let most =
        |figure: fn(&Summary) -> f64| summaries.iter().map(|s| figure(s)).fold(0.0, f64::max);
    let busiest = summaries.iter().filter_map(|s| s.busiest_worker);
    // In a run by count a client has nothing in progress after its own window.
    let in_progress = |s: &&Summary| match s.flags.is_counted() {
        true => s.in_progress_mean * s.measured_secs / (series.secs() as f64).max(1.0),
        false => s.in_progress_mean,
    };
    let any = |flag: fn(&Summary) -> bool| summaries.iter().any(|s| flag(s));
    let mut merged = Summary {
        ops_per_sec: rate(total(Row::ops)),
        reads_per_sec: rate(total(|row| row.reads)),
        writes_per_sec: rate(total(|row| row.writes)),
        hit_rate: counts.hit_rate(),
        verified: sum(|s| s.verified),
        verify_failures: sum(|s| s.verify_failures),
        errors: sum(|s| s.errors),
        unknown_ops: sum(|s| s.unknown_ops),
        measured_secs: series.secs() as f64,
        offered: merge_offered(&summaries),
        increments: summaries
            .iter()
            .filter_map(|s| s.increments)
            .reduce(IncrementAudit::plus),
        in_progress_mean: summaries.iter().map(in_progress).sum(),
        hottest_server: Hottest::of(&per_server),
        per_server,
        cluster: merge_clusters(&summaries),
        framing_bytes: merge_framing(&summaries, &counts),
        bytes_sent: sum(|s| s.bytes_sent),
        bytes_received: sum(|s| s.bytes_received),
        reference_answers: summaries.iter().map(|s| s.reference_answers).sum(),
        counts,
        nodes: Vec::new(),
        busiest_worker: busiest.reduce(f64::max),
        clock: Offset {
            bound_secs: most(|s| s.clock.bound_secs),
            ..Offset::default()
        },
        clients: summaries.len() as u32,
        workload: merge_workloads(&summaries),
        flags: summaries[0].flags.without_client(),
        busiest_threads: summaries
            .iter()
            .flat_map(|s| s.busiest_threads.clone())
            .collect(),
        has_hang_ups: any(|s| s.has_hang_ups),
        has_error_replies: any(|s| s.has_error_replies),
        has_store_failed: any(|s| s.has_store_failed),
        has_wrong_order: any(|s| s.has_wrong_order),
        has_partial_audit: any(|s| s.has_partial_audit),
        pauses: merge_pauses(&summaries),
        ..summaries[0].clone()
    };
    if any(|s| s.failed_share.is_some()) {
        merged.take_failures(series);
    }
    merged.take_latencies(latencies);
    let longest_secs = most(|s| s.measured_secs);
    if longest_secs < merged.measured_secs && longest_secs > 0.0 {
        end_after(&mut merged, series, longest_secs);
    }
    merged
}

/// The first client's workload, with the fingerprints of all clients.
fn merge_workloads(summaries: &[&Summary]) -> BTreeMap<String, String> {
    let mut workload = summaries[0].workload.clone();
    let fingerprints = summaries
        .iter()
        .filter_map(|s| s.workload.get("fingerprint"));
    let fingerprints: Vec<&str> = fingerprints.map(String::as_str).collect();
    workload.insert("fingerprint".into(), fingerprints.join(" "));
    workload
}

/// What the clients had to do on a cluster; `None` where the servers are in none.
fn merge_clusters(summaries: &[&Summary]) -> Option<ClusterFigures> {
    let figures = summaries
        .iter()
        .filter_map(|summary| summary.cluster.clone());
    figures.reduce(|mut sum, figures| {
        sum.add(&figures);
        sum
    })
}

/// The pauses of all clients; `None` in a run without events.
fn merge_pauses(summaries: &[&Summary]) -> Option<Pauses> {
    let mut sum: Option<Pauses> = None;
    for pauses in summaries.iter().filter_map(|s| s.pauses.as_ref()) {
        sum.get_or_insert_default().add_all(pauses);
    }
    sum
}

/// What the clients' schedules came to; `None` for closed loops.
fn merge_offered(summaries: &[&Summary]) -> Option<Offered> {
    let offered = summaries.iter().filter_map(|summary| summary.offered);
    offered.reduce(|mut sum, offered| {
        sum.add(&offered);
        sum
    })
}

/// The clients' framing, weighted by what each has asked.
fn merge_framing(summaries: &[&Summary], counts: &Counts) -> Option<Framing> {
    let bytes = |per: fn(&Framing) -> f64| {
        let of = |s: &&Summary| s.framing_bytes.as_ref().map_or(0.0, per) * s.counts.asked() as f64;
        summaries.iter().map(of).sum::<f64>().round() as u64
    };
    Framing::new(bytes(|f| f.per_operation), bytes(|f| f.per_answer), counts)
}

fn merge_servers(summaries: &[&Summary], series: &Series) -> Vec<ServerFigures> {
    let mut parts = server_parts(
        summaries[0]
            .per_server
            .iter()
            .map(|part| part.address.clone()),
        series,
    );
    for summary in summaries {
        for (sum, part) in parts.iter_mut().zip(&summary.per_server) {
            sum.answered.add(&part.answered);
            sum.unknown.add(&part.unknown);
            sum.told = both_told(sum.told, part.told);
            sum.settings = part.settings.clone();
            // All clients have the same workload.
            sum.expected_share = part.expected_share;
            sum.partitions_share = sum.partitions_share.or(part.partitions_share);
        }
    }
    parts
}

/// What two clients were told by one server: the clock as the first compared it.
fn both_told(first: Option<ServerReport>, second: Option<ServerReport>) -> Option<ServerReport> {
    let (Some(first), Some(second)) = (first, second) else {
        return first.or(second);
    };
    let busiest = first
        .busiest_thread
        .into_iter()
        .chain(second.busiest_thread);
    Some(ServerReport {
        on_client_machine: first.on_client_machine.max(second.on_client_machine),
        busiest_thread: busiest.reduce(f64::max),
        served_per_sec: first.served_per_sec.or(second.served_per_sec),
        clock: first.clock,
        clock_rate: first.clock_rate,
    })
}

/// Each server's rates by the series; what it answered is not filled in.
pub fn server_parts(
    addresses: impl Iterator<Item = String>,
    series: &Series,
) -> Vec<ServerFigures> {
    let secs = (series.secs() as f64).max(1.0);
    let all: u64 = series.rows.iter().map(Row::ops).sum();
    let part = |(k, address): (usize, String)| {
        let ops = || series.rows.iter().map(|row| row.server_ops.get(k).copied());
        let sum: u64 = ops().flatten().sum();
        ServerFigures {
            address,
            ops_per_sec: sum as f64 / secs,
            median_ops_per_sec: median(ops().flatten()),
            share: sum as f64 / (all as f64).max(1.0),
            ..ServerFigures::default()
        }
    };
    addresses.enumerate().map(part).collect()
}

/// Each server's address, and what it answered in each second; all of a cluster's together, because who leads nothing
/// has nothing to answer.
pub fn server_seconds(summary: &Summary, series: &Series) -> Vec<(String, Vec<u64>)> {
    if summary.cluster.is_some() {
        let all = series.rows.iter().map(Row::ops).collect();
        return vec![("every server".into(), all)];
    }
    let ops = |server: usize| {
        let rows = series.rows.iter();
        rows.filter_map(|row| row.server_ops.get(server).copied())
            .collect()
    };
    let servers = summary.per_server.iter().enumerate();
    servers
        .map(|(server, part)| (part.address.clone(), ops(server)))
        .collect()
}
