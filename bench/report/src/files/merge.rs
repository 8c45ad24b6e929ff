//! `batchkv-client merge DIR`: a run's files from those of its clients and servers.
//!
//! Reads `DIR/client-*/`, `DIR/server-*.csv` and `DIR/resources-*.csv`. Histograms are added bucket by
//! bucket and rows second by second: the seconds of all clients are the same, by the clock of client 0, and
//! the servers' samples are moved onto that clock. What is missing, cut off or does not fit makes the run
//! INVALID, with a reason, and the rest is merged all the same. Each client has judged itself.

use std::collections::BTreeMap;
use std::path::Path;

use batchkv_workload::{KeyBuf, KeyStyle};

use crate::files::Results;
use crate::files::busiest_threads::BusiestThread;
use crate::files::cluster::ClusterFigures;
use crate::files::counted_window::{excuse_short_window, is_counted, whole_seconds};
use crate::files::deployment::{Deployment, has_only_clients};
use crate::files::directory::{DEPLOYMENT_FILE, SUMMARY_FILE, parse};
use crate::files::extension::{SummaryExtension, launcher_keys};
use crate::files::gather::{
    Client, MergeError, ServerTotals, read_clients, read_nodes, read_servers,
};
use crate::files::machines::machines;
use crate::files::series::{Row, Series};
use crate::files::summary::{ServerFigures, Summary};
use crate::files::sums::{merge_latency, merge_series, merge_summaries};
use crate::files::{gather_cpu, store_name};
use crate::history::audit::{Audit, CheckedClient};
use crate::history::linearizability::{ClientHistory, Linearizability};
use crate::measurement::counts::Account;
use crate::measurement::latency::{Latencies, LatencyPart};
use crate::verdict::{
    Judgement, LatencyFacts, RunFacts, ServedFacts, StoreFacts, UNCHECKED_OF_STORES, Window,
    counts_do_not_fit, is_of_a_client, judge, judge_latencies, judge_run,
};

/// On a busy machine a server is asked for its counts up to so late. In shorter windows that hides every difference.
const ASKED_LATE_SECS: f64 = 0.5;
const COUNTED_SECS_MIN: f64 = 10.0;

/// As [`merge_extended`], for the released functions that take no extension.
///
/// # Errors
/// Those of [`merge_extended`].
pub fn merge(dir: &Path) -> Result<Results, MergeError> {
    let (mut results, extension) = merge_extended(dir)?;
    results
        .summary
        .set_busiest_threads(extension.busiest_threads);
    Ok(results)
}

/// Merges the files in `dir`; nothing is written.
///
/// # Errors
/// When the directory cannot be read, or no client's results can.
pub fn merge_extended(dir: &Path) -> Result<(Results, SummaryExtension), MergeError> {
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
        summary
            .nodes
            .extend(node.part_within(start, summary.measured_secs, *ops));
    }
    let series_of_nodes = nodes.iter().map(|(node, _)| node);
    let (server_cpu, store_threads) =
        gather_cpu::read(dir, &summary, series_of_nodes, start, &mut faults);
    let mut extension = merge_extensions(dir, &clients, &store_threads, &latencies);
    extension.server_cpu = server_cpu;
    if clients.iter().any(|it| it.extension.failed_share.is_some()) {
        extension.take_failures(&series);
    }
    summary.linearizability = linearizability(&clients);
    summary.audit = audit(&clients, latency.start_nanos());
    summary.events = events(dir);
    summary.deployment = parse(dir, DEPLOYMENT_FILE, Deployment::from_json).ok();
    count_incoming_links(&mut summary);
    let mut judgement = of_the_clients(&clients);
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
    for reason in wrong_totals(&summary, &servers) {
        judgement.find("counts-do-not-fit", reason);
    }
    let facts = RunFacts {
        misfits: misfits(&clients, &servers),
        windows: clients.iter().map(window).collect(),
        ..run_facts(&clients, &series, &summary)
    };
    judgement.add(judge_run(Some(&facts)));
    judgement.add(judge_latencies(&latency_facts(&summary, &latencies)));
    excuse_short_window(&mut judgement, &summary);
    summary.judge(judgement);
    let results = Results {
        summary,
        series,
        latency,
        resources: None,
        history: None,
        audit: None,
        facts: None,
        nodes: nodes.into_iter().map(|(node, _)| node).collect(),
    };
    Ok((results, extension))
}

fn merge_extensions(
    dir: &Path,
    clients: &[Client],
    store_threads: &[BusiestThread],
    latencies: &Latencies,
) -> SummaryExtension {
    let threads = clients.iter().flat_map(|it| &it.extension.busiest_threads);
    let threads = threads.chain(store_threads).cloned().collect();
    let mut extension = SummaryExtension::new(threads, latencies);
    // The first merge finds no summary.
    extension.launcher_keys = parse(dir, SUMMARY_FILE, launcher_keys).unwrap_or_default();
    extension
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

fn latency_facts<'a>(summary: &Summary, latencies: &'a Latencies) -> LatencyFacts<'a> {
    LatencyFacts {
        totals: latencies.of(LatencyPart::Total),
        window_secs: summary.measured_secs,
        is_open_loop: summary.offered.is_some(),
    }
}

/// Judges a client's measurements after they are written, so that a faulty rule cannot lose them. [`merge`] judges what
/// several clients have in common.
pub fn judge_client(alone: bool, results: Results) -> Results {
    judge_client_with(alone, results, &StoreFacts::default())
}

/// As [`judge_client`], with what the client has learned of its store.
pub fn judge_client_with(alone: bool, results: Results, store: &StoreFacts) -> Results {
    let clients = [Client {
        name: "the client".into(),
        results,
        extension: SummaryExtension::default(),
        foreign: None,
    }];
    let results = &clients[0].results;
    let mut summary = results.summary.clone();
    let mut judgement = results.facts.as_ref().map(judge).unwrap_or_default();
    store.sharpen(&mut judgement);
    let facts = alone.then(|| {
        summary.linearizability = linearizability(&clients);
        summary.audit = audit(&clients, results.latency.start_nanos());
        run_facts(&clients, &results.series, &summary)
    });
    judgement.add(judge_run(facts.as_ref()));
    judgement.add(judge_latencies(&latency_facts(
        &summary,
        &results.latency.total(),
    )));
    excuse_short_window(&mut judgement, &summary);
    summary.judge(judgement);
    let [Client { results, .. }] = clients;
    Results { summary, ..results }
}

/// The events that run-cluster.sh has added to an earlier summary of this run.
fn events(dir: &Path) -> Option<serde_json::Value> {
    parse(dir, SUMMARY_FILE, Summary::parse).ok()?.events
}

/// What the clients have found. What all of them say is said once.
fn of_the_clients(clients: &[Client]) -> Judgement {
    let mut findings = united(clients, |it| &it.findings, |it| &mut it.reason);
    let is_of_a_store = |reason: &str| UNCHECKED_OF_STORES.iter().any(|it| reason.ends_with(it));
    findings.retain(|it| is_of_a_client(&it.rule) || is_of_a_store(&it.reason));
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
    if store_name::of(summary).is_some() {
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
fn wrong_totals(summary: &Summary, servers: &[Option<ServerTotals>]) -> Vec<String> {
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
        counts_do_not_fit(&Account {
            name: format!("{} ({})", part.address, served.name),
            answered: part.answered,
            unknown: part.unknown,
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
fn run_facts(clients: &[Client], series: &Series, summary: &Summary) -> RunFacts {
    let histories = summary.linearizability.as_ref();
    RunFacts {
        misfits: None,
        ops: whole_seconds(series, summary.measured_secs)
            .rows
            .iter()
            .map(Row::ops)
            .collect(),
        windows: Vec::new(),
        littles_law_ratio: summary.littles_law_ratio,
        histories: histories.map(Linearizability::ordered_operations),
        violation: histories.and_then(Linearizability::violation),
        audit: summary.audit.clone(),
        increments: summary.increments,
        machines: machines(clients, summary),
        has_emulated_links: summary.testbed().is_some(),
        served: served(summary),
    }
}

/// The servers' own counts of the window. There are none after resent requests or lost connections.
fn served(summary: &Summary) -> Vec<ServedFacts> {
    let has_retries = { summary.cluster.as_ref() }.is_some_and(ClusterFigures::has_retries);
    let is_long = summary.measured_secs >= COUNTED_SECS_MIN;
    // The servers' counts are of one client's window, and in a run by count each client has its own.
    let is_one_window = summary.clients == 1 || !is_counted(summary);
    // A read-modify-write is two operations for a server.
    let counts = &summary.counts;
    let each = counts.asked() as f64 / (counts.ops() as f64).max(1.0);
    // Fills are not counted by server, and servers differ in their hit rates.
    let is_even = counts.fills == 0 || summary.per_server.len() == 1;
    // A server has executed what is still on its way to the clients, and is asked a moment after the window's begin or end.
    let on_their_way = summary.in_progress_mean / summary.measured_secs.max(1.0);
    let served = |part: &ServerFigures| {
        let answered = each * part.ops_per_sec;
        Some(ServedFacts {
            address: part.address.clone(),
            answered,
            served: part.told?.served_per_sec?,
            slack: on_their_way + ASKED_LATE_SECS * answered / summary.measured_secs.max(1.0),
        })
    };
    let parts = summary
        .per_server
        .iter()
        .filter(|_| is_long && is_one_window && is_even && !has_retries);
    parts.filter_map(served).collect()
}

/// Checks all clients' histories together, if they recorded some.
fn linearizability(clients: &[Client]) -> Option<Linearizability> {
    let parts = || {
        clients
            .iter()
            .filter_map(|client| client.results.summary.linearizability.as_ref())
    };
    let mut checked = Linearizability {
        share: parts().next()?.share,
        left_out: parts().map(|part| part.left_out).sum(),
        cut_nanos: parts().filter_map(|part| part.cut_nanos).min(),
        ..Linearizability::default()
    };
    // Without one client's writes nobody knows what the others could read.
    if missing_clients(clients).is_none() {
        let testimonies: Vec<_> = clients.iter().filter_map(testimony).collect();
        checked.check_with_keys(&testimonies, &keys(&clients[0].results.summary));
    }
    Some(checked)
}

/// Checks what all clients found against what all of them wrote, if they were asked to.
fn audit(clients: &[Client], begin_nanos: u64) -> Option<Audit> {
    let results = || clients.iter().map(|client| &client.results);
    let mut parts = results().filter_map(|results| results.summary.audit.as_ref());
    let mut audit = Audit {
        records: None,
        lost: 0,
        examples: Vec::new(),
        ..parts.next()?.clone()
    };
    parts.for_each(|part| audit.add(part));
    let first = &clients[0].results.summary;
    // Without one client's writes nobody knows what another may find.
    if missing_clients(clients).is_none() {
        let witnessed: Vec<_> = clients.iter().filter_map(witnessed).collect();
        audit.check(&witnessed, begin_nanos, keys(first));
    }
    Some(audit)
}

fn witnessed(client: &Client) -> Option<CheckedClient<'_>> {
    Some(CheckedClient {
        client: &client.name,
        bound_nanos: bound_nanos(&client.results.summary),
        testimony: client.results.audit.as_ref()?,
    })
}

/// Gives the key of a record in this run, with its prefix.
fn keys(summary: &Summary) -> impl Fn(u64) -> String {
    let prefix = summary
        .workload
        .get("key_prefix")
        .map_or("", String::as_str);
    let key = key_of(key_style(&summary.workload));
    move |record| format!("{prefix}{}", key(record))
}

/// How the workload calls keys.
fn key_style(workload: &BTreeMap<String, String>) -> KeyStyle {
    let style = workload.get("key_style");
    style
        .and_then(|style| style.parse().ok())
        .unwrap_or_default()
}

/// How the key of a record is called.
pub fn key_of(style: KeyStyle) -> impl Fn(u64) -> String {
    move |record| String::from_utf8_lossy(KeyBuf::new(style, record).as_bytes()).into_owned()
}

fn bound_nanos(summary: &Summary) -> u64 {
    (summary.clock.bound_secs * 1e9).ceil() as u64
}

fn testimony(client: &Client) -> Option<ClientHistory<'_>> {
    let Results {
        summary, history, ..
    } = &client.results;
    Some(ClientHistory {
        client: &client.name,
        rows: history.as_ref()?,
        bound_nanos: bound_nanos(summary),
        cut_nanos: summary.linearizability.as_ref()?.cut_nanos,
    })
}

/// Clients that the run had, by the flag `client`, and that left no results.
fn missing_clients(clients: &[Client]) -> Option<String> {
    let place = |client: &Client| {
        let (client, of) = client
            .results
            .summary
            .flags
            .get("client")?
            .split_once('/')?;
        Some((client.parse::<u32>().ok()?, of.parse::<u32>().ok()?))
    };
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
        is_counted(summary) && secs(client) as f64 == summary.measured_secs.ceil()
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
pub mod tests;

#[cfg(test)]
#[path = "merge_partial_tests.rs"]
mod partial_tests;

#[cfg(test)]
#[path = "merge_store_tests.rs"]
mod store_tests;
