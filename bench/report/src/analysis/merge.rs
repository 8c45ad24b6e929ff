//! `batchkv-client merge DIR`: a run's files from those of its clients and servers.
//!
//! Reads `DIR/client-*/`, `DIR/server-*.csv` and `DIR/resources-*.csv`. Histograms are added bucket by
//! bucket and rows second by second: the seconds of all clients are the same, by the clock of client 0, and
//! the servers' samples are moved onto that clock. What is missing, cut off or does not fit makes the run
//! INVALID, with a reason, and the rest is merged all the same. Each client has judged itself.

use std::io::ErrorKind;
use std::mem;
use std::path::Path;

use crate::analysis::bridge_failures;
use crate::analysis::conclusion::conclude;
use crate::analysis::counted_window::{excuse_short_window, whole_seconds};
use crate::analysis::gather::{
    Client, MergeError, ServerTotals, read_clients, read_nodes, read_servers,
};
use crate::analysis::gather_cpu;
use crate::analysis::histories::CheckedHistories;
use crate::analysis::machines::machines;
use crate::analysis::sums::{merge_latency, merge_series, merge_summaries};
use crate::formats::busiest_threads::one_per_program;
use crate::formats::deployment::{Deployment, has_only_clients};
use crate::formats::directory::{DEPLOYMENT_FILE, ReadError, SUMMARY_FILE, parse};
use crate::formats::results::Results;
use crate::formats::series::{Row, Series};
use crate::formats::summary::{ServerFigures, Summary, launcher_keys};
use crate::history::linearizability::Linearizability;
use crate::measurement::cluster_figures::ClusterFigures;
use crate::measurement::counts::Account;
use crate::measurement::latency::{Latencies, LatencyPart};
use crate::verdict::{
    Judgement, PLANNED_FAULTS, RunFacts, ServedRate, Window, counts_do_not_fit, is_of_a_client,
    is_unchecked_of_a_store, judge, judge_one_of_several, judge_run,
};

/// On a busy machine a server is asked for its counts up to so late. In shorter windows that hides every difference.
const ASKED_LATE_SECS: f64 = 0.5;
const COUNTED_SECS_MIN: f64 = 10.0;

/// Merges the files in `dir`; nothing is written.
///
/// # Errors
/// When the directory cannot be read, or no client's results can.
pub fn merge(dir: &Path) -> Result<Results, MergeError> {
    let mut faults = Vec::new();
    let clients = read_clients(dir, &mut faults)?;
    let servers = read_servers(dir, &mut faults)?;
    if clients.is_empty() {
        return Err(MergeError::NoClient(dir.into(), faults.join(" ")));
    }
    faults.extend(missing_clients(&clients));
    let secs = common_secs(&clients, &mut faults);
    let series = merge_series(&clients, secs);
    let latency = merge_latency(&clients, secs);
    let latencies = latency.total();
    let mut summary = merge_summaries(&clients, &series, &latencies);
    let nodes = read_nodes(dir, &clients, &summary, &mut faults)?;
    let start = latency.start_unix_time;
    for (node, ops) in &nodes {
        let within_window = node.part(start, summary.measured_secs, *ops);
        summary.nodes.extend(within_window);
    }
    let series_of_nodes = nodes.iter().map(|(node, _)| node);
    let (server_cpu, store_threads) =
        gather_cpu::read(dir, &summary, series_of_nodes, start, &mut faults);
    let mut threads = mem::take(&mut summary.busiest_threads);
    threads.extend_from_slice(&store_threads);
    summary.busiest_threads = one_per_program(threads);
    summary.server_cpu = server_cpu;
    if summary.flags.is_bridged() {
        let secs = summary.measured_secs;
        summary.bridge_cpu = gather_cpu::read_bridges(dir, &clients, start, secs, &mut faults);
    }
    let histories = CheckedHistories::of(&clients, missing_clients(&clients).is_none());
    histories.store(&mut summary);
    summary.events = events(dir);
    // The first merge finds no summary.
    summary.launcher_keys = parse(dir, SUMMARY_FILE, launcher_keys).unwrap_or_default();
    summary.deployment = parse(dir, DEPLOYMENT_FILE, Deployment::from_json).ok();
    count_incoming_links(&mut summary);
    let mut judgement = of_the_clients(&clients);
    if summary.flags.is_bridged() {
        name_failed_programs(dir, &mut judgement, &mut summary);
    }
    if store_threads.len() >= summary.per_server.len() {
        let busy: Vec<f64> = store_threads.iter().map(|it| it.busy).collect();
        judgement.judge_clients_limit(summary.busiest_worker, &busy);
    }
    if !parse(dir, DEPLOYMENT_FILE, has_only_clients).unwrap_or(false) {
        faults.extend(missing_servers(&summary, &servers));
    }
    for fault in faults {
        judgement.find("failed", fault);
    }
    for reason in wrong_totals(&summary, &servers, reader_gets(&clients)) {
        judgement.find("counts-do-not-fit", reason);
    }
    let facts = RunFacts {
        misfits: misfits(&clients, &servers),
        windows: clients.iter().map(window).collect(),
        ..run_facts(&clients, &series, &latencies, &summary, &histories)
    };
    judgement.add(judge_run(&facts));
    excuse_short_window(&mut judgement, &summary);
    conclude(&mut summary, judgement);
    Ok(Results {
        summary,
        series,
        latency,
        resources: None,
        history: None,
        member_history: None,
        audit: None,
        facts: None,
        nodes: nodes.into_iter().map(|(node, _)| node).collect(),
    })
}

/// Makes the failures of servers or bridges the first findings. The clients' own failures follow from them.
fn name_failed_programs(dir: &Path, judgement: &mut Judgement, summary: &mut Summary) {
    let blame = parse(dir, bridge_failures::RUN_FILE, |record| {
        bridge_failures::blame(record, summary)
    });
    let blame = match blame {
        Ok(blame) => blame,
        // A directory that the user has put together has no such file.
        Err(ReadError::Io(_, error)) if error.kind() == ErrorKind::NotFound => return,
        Err(error) => return judgement.find("failed", format!("{error}.")),
    };
    if blame.is_on_bridges {
        // The bridges explain that answers were missing, but not a wrong order.
        summary.has_store_failed = summary.has_wrong_order;
    }
    let of_clients = mem::take(&mut judgement.findings);
    for reason in blame.reasons {
        judgement.find("failed", reason);
    }
    judgement.findings.extend(of_clients);
}

/// A node sees only the qdisc that limits its sent bytes. A testbed limits the received ones too.
fn count_incoming_links(summary: &mut Summary) {
    let Some(link_bits_per_sec) = summary.testbed().map(|it| it.link_bits_per_sec) else {
        return;
    };
    for usage in summary.nodes.iter_mut().map(|node| &mut node.usage) {
        let bits_per_sec = 8.0 * usage.link_received_bytes / usage.secs;
        usage.link_use = usage.link_use.max(bits_per_sec / link_bits_per_sec);
    }
}

/// Judges a client's measurements after they are written, so that a faulty rule cannot lose them. [`merge`] judges what
/// several clients have in common.
pub fn judge_client(is_alone: bool, results: Results) -> Results {
    let mut judgement = results.facts.as_ref().map(judge).unwrap_or_default();
    let mut summary = results.summary.clone();
    let clients = [Client {
        name: "the client".into(),
        results,
        foreign: None,
    }];
    let mut histories = CheckedHistories::default();
    if is_alone {
        histories = CheckedHistories::of(&clients, missing_clients(&clients).is_none());
        histories.store(&mut summary);
    }
    let Results {
        series, latency, ..
    } = &clients[0].results;
    let facts = run_facts(&clients, series, &latency.total(), &summary, &histories);
    judgement.add(if is_alone {
        judge_run(&facts)
    } else {
        judge_one_of_several(&facts)
    });
    excuse_short_window(&mut judgement, &summary);
    conclude(&mut summary, judgement);
    let [client] = clients;
    Results {
        summary,
        ..client.results
    }
}

/// The gets of the members' readers. The servers count them, and the clients' figures leave them out.
fn reader_gets(clients: &[Client]) -> u64 {
    let reads = clients
        .iter()
        .filter_map(|it| it.results.summary.member_reads.as_ref());
    reads.map(|reads| reads.sent()).sum()
}

/// The events that run-cluster.sh has added to an earlier summary of this run.
fn events(dir: &Path) -> Option<serde_json::Value> {
    parse(dir, SUMMARY_FILE, Summary::from_json).ok()?.events
}

/// What the clients have found. What all of them say is said once.
fn of_the_clients(clients: &[Client]) -> Judgement {
    let mut findings = united(clients, |it| &it.findings, |it| &mut it.reason);
    findings.retain(|it| {
        is_of_a_client(&it.rule) || it.rule == PLANNED_FAULTS || is_unchecked_of_a_store(it)
    });
    let mut checked = united(clients, |it| &it.checked, |it| &mut it.on);
    checked.retain(|it| is_of_a_client(&it.rule));
    Judgement { findings, checked }
}

/// The `lines` of all clients, each once. The `text` of a line that not all clients have begins with its client's name.
fn united<T: Clone + PartialEq>(
    clients: &[Client],
    lines: fn(&Summary) -> &[T],
    text: fn(&mut T) -> &mut String,
) -> Vec<T> {
    let mut all = Vec::new();
    for client in clients {
        for mut line in lines(&client.results.summary).iter().cloned() {
            let has_it = |other: &Client| lines(&other.results.summary).contains(&line);
            if !clients.iter().all(has_it) {
                text(&mut line).insert_str(0, &format!("{}: ", client.name));
            }
            if !all.contains(&line) {
                all.push(line);
            }
        }
    }
    all
}

/// The files that are not of the first client's run. Clients of one run have the same settings, or the barrier would not have
/// let them begin. `None` if run ids are missing and the others fit.
fn misfits(clients: &[Client], servers: &[Option<ServerTotals>]) -> Option<Vec<String>> {
    let run = &clients[0].results.summary.run;
    let foreign_client = |client: &Client| {
        let other = &client.results.summary.run;
        let foreign = client.foreign.clone();
        let foreign = foreign.or_else(|| (other != run).then(|| format!("all are of run {other}")));
        let (name, foreign) = (&client.name, foreign?);
        Some(format!(
            "All files must be of run {run}, but of those of {name} {foreign}; take the run's own files."
        ))
    };
    let foreign_server = |served: &ServerTotals| {
        let ServerTotals { name, client, .. } = served;
        let is_foreign = !client.is_empty() && !client.starts_with(run);
        is_foreign.then(|| {
            format!(
                "All files must be of run {run}, but the newest client in {name} is {client}; take the run's own files."
            )
        })
    };
    let has_id = |served: &ServerTotals| !served.client.is_empty();
    let has_ids = !run.is_empty() && (servers.is_empty() || servers.iter().flatten().any(has_id));
    let clients = clients.iter().filter_map(foreign_client);
    let servers = servers.iter().flatten().filter_map(foreign_server);
    Some(clients.chain(servers).collect()).filter(|it: &Vec<_>| has_ids || !it.is_empty())
}

/// Servers that left no statistics. Some may have joined a cluster later, and other stores write none.
fn missing_servers(summary: &Summary, servers: &[Option<ServerTotals>]) -> Option<String> {
    if summary.flags.is_other_store() {
        return None;
    }
    let (expected, found) = (summary.per_server.len(), servers.len());
    let is_missing = found < expected || found > expected && summary.cluster.is_none();
    is_missing.then(|| {
        format!(
            "The run had {expected} servers, but there are statistics of {found} (server-*.csv); look at the servers' \
             logs."
        )
    })
}

/// The totals of servers that do not fit what all clients together counted.
fn wrong_totals(
    summary: &Summary,
    servers: &[Option<ServerTotals>],
    reader_gets: u64,
) -> Vec<String> {
    let cluster = summary.cluster.as_ref();
    let is_certain = !cluster.is_some_and(ClusterFigures::has_retries);
    if !is_certain || summary.per_server.len() != servers.len() {
        return Vec::new();
    }
    let parts = summary.per_server.iter().zip(servers);
    // A server that died wrote its last row up to a second before.
    let parts = parts.filter(|(part, _)| part.unknown.total() == 0);
    let wrong = parts.filter_map(|(part, served)| {
        let served = served.as_ref()?;
        // A member that was killed after the clients' last answers has a stale last row.
        if cluster.is_some() && served.has_connections {
            return None;
        }
        let mut unknown = part.unknown;
        unknown.gets += reader_gets;
        counts_do_not_fit(&Account {
            name: format!("{} ({})", part.address, served.name),
            answered: part.answered,
            unknown,
            served: Some(served.kinds),
            is_lost: false,
        })
    });
    wrong.collect()
}

/// When a client measured, by the clock of client 0.
fn window(client: &Client) -> Window {
    let results = &client.results;
    Window {
        client: client.name.clone(),
        start_secs: results.latency.start_unix_time,
        bound_secs: results.summary.clock.bound_secs,
    }
}

/// What the run's seconds and machines are judged by.
fn run_facts(
    clients: &[Client],
    series: &Series,
    latencies: &Latencies,
    summary: &Summary,
    checked: &CheckedHistories,
) -> RunFacts {
    let histories = summary.linearizability.as_ref();
    RunFacts {
        misfits: None,
        ops: whole_seconds(series, summary.measured_secs)
            .rows
            .iter()
            .map(Row::ops)
            .collect(),
        windows: Vec::new(),
        measured_secs: summary.measured_secs,
        is_open_loop: summary.offered.is_some(),
        latency_nanos: latencies.of(LatencyPart::Total).clone(),
        littles_law_ratio: summary.littles_law_ratio,
        histories: histories.map(Linearizability::ordered_operations),
        violation: histories.and_then(Linearizability::violation),
        deleted_records: histories.map_or(0, Linearizability::deleted_records),
        member_reads: checked.member_reads.clone(),
        member_violation: checked.member_violation.clone(),
        audit: summary.audit.clone(),
        increments: summary.increments,
        machines: machines(clients, summary),
        has_emulated_links: summary.testbed().is_some(),
        served: served(summary, reader_gets(clients)),
    }
}

/// The servers' own counts of the window. There are none after resent requests or lost connections.
fn served(summary: &Summary, reader_gets: u64) -> Vec<ServedRate> {
    let has_retries = { summary.cluster.as_ref() }.is_some_and(ClusterFigures::has_retries);
    let is_long = summary.measured_secs >= COUNTED_SECS_MIN;
    // The servers' counts are of one client's window, and in a run by count each client has its own.
    let is_one_window = summary.clients == 1 || !summary.flags.is_counted();
    // A read-modify-write is two operations for a server.
    let counts = &summary.counts;
    let each = counts.asked() as f64 / (counts.ops() as f64).max(1.0);
    // Fills are not counted by server, and servers differ in their hit rates.
    let is_even = counts.fills == 0 || summary.per_server.len() == 1;
    // A server has executed what is still on its way to the clients, and is asked a moment after the window's begin or end.
    let uncounted =
        (summary.in_progress_mean + reader_gets as f64) / summary.measured_secs.max(1.0);
    let served = |part: &ServerFigures| {
        let answered = each * part.ops_per_sec;
        Some(ServedRate {
            address: part.address.clone(),
            answered,
            served: part.told?.served_per_sec?,
            slack: uncounted + ASKED_LATE_SECS * answered / summary.measured_secs.max(1.0),
        })
    };
    let parts = summary
        .per_server
        .iter()
        .filter(|_| is_long && is_one_window && is_even && !has_retries);
    parts.filter_map(served).collect()
}

/// Clients that the run had, by the flag `client`, and that left no results.
fn missing_clients(clients: &[Client]) -> Option<String> {
    let place = |client: &Client| client.results.summary.flags.client();
    let (_, expected) = place(&clients[0])?;
    let here: Vec<u32> = { clients.iter() }
        .filter_map(place)
        .map(|(client, _)| client)
        .collect();
    let missing = (0..expected).filter(|client| !here.contains(client));
    let missing: Vec<String> = missing.map(|client| client.to_string()).collect();
    let is_whole = missing.is_empty() && here.len() == expected as usize;
    (!is_whole).then(|| {
        format!(
            "The run had {expected} clients, but there are results of {} (missing: client {}); look at their logs.",
            clients.len(),
            missing.join(", ")
        )
    })
}

/// Seconds that all clients have measured; in a run by count those of the slowest.
fn common_secs(clients: &[Client], faults: &mut Vec<String>) -> usize {
    let secs = |client: &Client| {
        let results = &client.results;
        results
            .series
            .rows
            .len()
            .min(results.latency.intervals.len())
    };
    let common = clients.iter().map(secs).min().unwrap_or(0);
    let longest = clients.iter().map(secs).max().unwrap_or(0);
    let by_hand = |client: &Client| {
        let mut findings = client.results.summary.findings.iter();
        findings.any(|finding| finding.rule == "ended-by-hand")
    };
    if clients.iter().any(by_hand) {
        // The word passes from one to the other, who may see one more second.
        return common;
    }
    let is_complete = |client: &Client| {
        let summary = &client.results.summary;
        summary.flags.is_counted() && secs(client) as f64 == summary.measured_secs.ceil()
    };
    if clients.iter().all(is_complete) {
        return longest;
    }
    if let Some(short) = clients.iter().find(|client| secs(client) < longest) {
        faults.push(format!(
            "All clients must measure the same seconds, but {} has {common} of {longest}; look at \
             its log. The figures are of the first {common}.",
            short.name
        ));
    }
    common
}

#[cfg(test)]
#[path = "merge_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "merge_partial_tests.rs"]
mod partial_tests;

#[cfg(test)]
#[path = "merge_store_tests.rs"]
mod store_tests;
