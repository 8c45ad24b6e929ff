//! Builds the results of one client from its counts.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use batchkv_report::analysis::conclusion::conclude;
use batchkv_report::analysis::counted_window::end_client_after;
use batchkv_report::analysis::sums::server_seconds;
use batchkv_report::formats::busiest_threads::one_per_program;
use batchkv_report::formats::host::Host;
use batchkv_report::formats::nodes::{NodeSeries, Role};
use batchkv_report::formats::results::Results;
use batchkv_report::formats::series::Series;
use batchkv_report::formats::summary::{FORMAT_VERSION, Framing, Hottest, ServerFigures, Summary};
use batchkv_report::history::audit::{Audit, CheckedClient, ClientAudit};
use batchkv_report::history::increments::IncrementAudit;
use batchkv_report::history::violation::Violation;
use batchkv_report::measurement::counts::{Account, Checks, Offered};
use batchkv_report::verdict::{
    ClockComparison, Example, ExampleKind, Facts, FailedOperations, Judgement, ObservedServer,
    StaleReads, Stalls, gaps,
};
use batchkv_targets::{RECOVERY_TIME, Target};
use batchkv_telemetry::Series as Samples;
use batchkv_workload::{Kind, SkewSample, fingerprint, presence};

use crate::clock::{unix_nanos, unix_secs, wall_strayed_secs};
use crate::command::config::Config;
use crate::history::read_sample::{StaleRead, stale_reads};
use crate::history::write_log::client_audit;
use crate::load::interval::{Interval, Volume};
use crate::load::leftovers;
use crate::run::interval_aggregator::IntervalAggregator;
use crate::run::recorded_rows;
use crate::run::run_outcome::RunOutcome;
use crate::run::server_shares::{cluster, per_server};

/// The results of a client's run, which are not judged yet.
///
/// # Errors
/// When the client is not one of the run's clients, which the configuration excludes.
pub(super) fn results(
    config: &Config,
    intervals: &IntervalAggregator,
    outcome: &RunOutcome,
) -> anyhow::Result<Results> {
    let (start, clock) = (outcome.start_unix_time, outcome.clock);
    let servers = outcome.roster.addresses();
    let (series, latency) = intervals.files(start, servers.len());
    let resources = outcome.samples.clone().map(|mut samples| {
        samples.shift(clock.secs);
        samples
    });
    let node = |samples: &Samples| NodeSeries {
        name: format!("client {}", config.position.client),
        role: Role::Client,
        address: None,
        samples: samples.clone(),
    };
    let nodes: Vec<NodeSeries> = resources.iter().map(node).collect();
    let total = intervals.total();
    let per_server = per_server(config, (servers, &series), outcome);
    let window = (series.secs(), &total);
    let (sampled, stale_read) = sampled_reads(config, outcome).unzip();
    let mut facts = facts(config, window, &per_server, outcome);
    facts.stale_reads = sampled;
    let mut summary = summary(config, window, &facts, per_server)?;
    summary.run = format!("{:016x}", outcome.run);
    summary.cluster = facts.cluster.clone();
    let part = |node: &NodeSeries| node.part(start, series.secs() as f64, total.counts.ops());
    summary.nodes = nodes.iter().filter_map(part).collect();
    summary.clock = clock;
    summary.take_latencies(&latency.total());
    facts.stalls.gaps = gaps(&server_seconds(&summary, &series));
    facts.stalls.longest_secs = longest_wait_secs(&summary);
    facts.latency_us = summary.latency_us;
    facts.answered_apart = answered_apart(&summary);
    add_failures(config, outcome, &series, &mut summary);
    summary.busiest_threads = one_per_program(
        outcome
            .snapshots
            .busiest_threads(config.position.client as usize),
    );
    summary.violation = stale_read
        .flatten()
        .map(|it| violation(config, outcome, it));
    summary.member_reads = outcome.read_members.as_ref().map(|it| it.reads.clone());
    let (checked, history) = recorded_rows::histories(config, outcome).unzip();
    summary.linearizability = checked;
    let audit = config.audit.then(|| ClientAudit {
        stamp: summary.stamp(),
        ..written(outcome)
    });
    summary.audit = audit.as_ref().map(|audit| Audit {
        acknowledged: audit.acknowledged,
        covered: audit.covered,
        may_lose: config.levels.may_lose(),
        ..Audit::default()
    });
    let increments = outcome.workers.iter().map(|worker| worker.increments);
    summary.increments = increments
        .reduce(IncrementAudit::plus)
        .filter(|it| it.counters > 0);
    let mut results = Results {
        history,
        member_history: recorded_rows::member_history(config, outcome),
        audit,
        summary,
        series,
        latency,
        resources,
        nodes,
        facts: Some(facts),
    };
    if let Some(secs) = intervals.counted_secs {
        let rate = config.offer.map(|offer| offer.ops_per_sec);
        end_client_after(&mut results, secs, rate);
    }
    conclude(&mut results.summary, not_judged());
    Ok(results)
}

/// Adds how the store has failed, and its pauses.
fn add_failures(config: &Config, outcome: &RunOutcome, series: &Series, summary: &mut Summary) {
    summary.has_hang_ups = config.targets.iter().any(Target::has_hang_ups);
    summary.has_error_replies = config.targets.iter().any(Target::has_error_replies);
    summary.has_store_failed = outcome.has_store_failed;
    summary.has_wrong_order = outcome.has_wrong_order;
    summary.has_partial_audit = outcome.has_partial_audit;
    for totals in outcome.workers.iter().filter_map(|it| it.faults.as_ref()) {
        summary
            .pauses
            .get_or_insert_default()
            .add_all(&totals.pauses);
    }
    if config.has_targets() && summary.errors + summary.unknown_ops > 0 {
        summary.take_failures(series);
    }
}

/// The operations that prove a stale read, by the clock of client 0.
fn violation(config: &Config, outcome: &RunOutcome, read: StaleRead) -> Violation {
    let key_of = |record| config.spec.keys().key(record).to_string();
    let nanos = |at| unix_nanos(at).saturating_add_signed(outcome.clock.nanos());
    let window_start = (outcome.start_unix_time.max(0.0) * 1e9) as u64;
    read.violation(key_of, nanos, window_start)
}

/// The records of the client's workers about their acknowledged writes, and the values that they read back.
fn written(outcome: &RunOutcome) -> ClientAudit {
    let logs: Vec<_> = outcome
        .recordings()
        .filter_map(|it| it.ledger.as_ref())
        .collect();
    let shift = outcome.clock.nanos();
    client_audit(&logs, |at| unix_nanos(at).saturating_add_signed(shift))
}

/// Compares the values that were read back with the writes of all workers of this client.
fn read_back(config: &Config, outcome: &RunOutcome) -> Audit {
    let own = CheckedClient {
        client: "this client",
        bound_nanos: 0,
        testimony: &written(outcome),
    };
    let begin_nanos = (outcome.start_unix_time.max(0.0) * 1e9) as u64;
    let mut read_back = Audit::default();
    let key_of = |record| config.spec.keys().key(record).to_string();
    read_back.check(&[own], begin_nanos, key_of);
    read_back
}

/// The longest time that operations waited to be sent or answered; 0 after resent requests or lost connections, since
/// the longest pause tells that time.
fn longest_wait_secs(summary: &Summary) -> f64 {
    let parts = summary.latency_parts_us.as_ref();
    let has_retries = { summary.cluster.as_ref() }.is_some_and(|cluster| cluster.has_retries());
    let longest = parts.filter(|_| !has_retries).map(|parts| {
        let [queue, service] = [&parts.queue, &parts.service].map(|part| part.max);
        queue.max(service) / 1e6
    });
    longest.unwrap_or(0.0)
}

/// The mean number of operations that wait to be sent or answered. Those that still fill a buffer do not count: they have the mix
/// that was sampled. Latencies only tell the proportion, since operations that a stall holds up until the end have none.
fn answered_apart(summary: &Summary) -> u64 {
    summary.latency_parts_us.as_ref().map_or(0, |parts| {
        let waited = parts.queue.mean + parts.service.mean;
        let waiting = summary.in_progress_mean * waited / (parts.fill.mean + waited);
        (waiting * share_answered_apart(summary)) as u64
    })
}

/// The share of the waiting operations that may be answered later than the others of their batch.
fn share_answered_apart(summary: &Summary) -> f64 {
    /// A compare-and-set takes two round trips, and their durations vary.
    const COMPARE_AND_SET_WEIGHT: f64 = 4.0;
    let counts = &summary.counts;
    if summary.cluster.is_some() || counts.fills > 0 {
        return 1.0;
    }
    let attempts = counts.compare_and_sets + counts.conflicts;
    let share = attempts as f64 / counts.ops().max(1) as f64;
    (COMPARE_AND_SET_WEIGHT * share).min(1.0)
}

/// The facts of this client for the verdict.
fn facts(
    config: &Config,
    (secs, total): (u64, &Interval),
    servers: &[ServerFigures],
    outcome: &RunOutcome,
) -> Facts {
    let mut checks = Checks::default();
    let mut examples = Vec::new();
    let mut accounts: Vec<Account> = Vec::new();
    let written = outcome.workers.iter().map(|worker| worker.written).sum();
    let deletes = config.spec.mix().share(Kind::Delete) > 0.0;
    for worker in &outcome.workers {
        checks.add(&worker.checks);
        examples.extend(worker.examples.iter().cloned());
        accounts.extend(worker.accounts.iter().map(|(_, account)| account.clone()));
    }
    if !config.audit {
        let read_back = read_back(config, outcome);
        checks.replaced = read_back.lost;
        examples.extend(read_back.examples.into_iter().map(|text| Example {
            kind: ExampleKind::WrongValue,
            text,
        }));
    }
    let (counts, spec) = (total.counts, &config.spec);
    let (client, tasks) = (config.position.client, config.tasks);
    let server = |part: &&ServerFigures| ObservedServer {
        address: part.address.clone(),
        on_client_machine: part.told.and_then(|told| told.on_client_machine),
        busiest_thread: part.told.and_then(|told| told.busiest_thread),
    };
    let asked = asked_at_the_end(servers, outcome.roster.is_of_cluster());
    let targets = &config.targets;
    let leftover = outcome.workers.iter().filter_map(|it| it.leftover).min();
    Facts {
        counts,
        mix: *spec.mix(),
        answered_apart: 0,
        skew: SkewSample::draw(spec, config.seed, client, tasks, counts.ops()),
        loaded: config.load,
        is_cache: config.cache,
        verify: config.verify,
        misses_judged: config.levels.is_linearizable()
            && (!deletes
                || config.position.clients == 1 && spec.records() <= presence::RECORDS_MAX),
        written,
        checks,
        examples,
        accounts,
        stale_reads: None,
        delays: outcome.snapshots.delays(),
        is_relayed: config.has_targets(),
        bridged_servers: config.bridged_servers,
        store_executed: outcome.snapshots.executed,
        cluster: cluster(config, outcome),
        wall_strayed_secs: wall_strayed_secs(),
        stalls: stalls(outcome),
        clocks: clocks(config, servers, outcome),
        failures: outcome.failures.clone(),
        interrupted: outcome.interrupted,
        offered: config.offer.map(|offer| Offered {
            intended: (offer.ops_per_sec * secs as f64).round() as u64,
            ..total.arrivals
        }),
        latency_us: None,
        repeated_answers: config.dedup_answers,
        shares_machine: config.shares_machine,
        busiest_worker: outcome.snapshots.busiest_worker(),
        servers: asked.iter().map(server).collect(),
        container_cores: outcome.snapshots.container(),
        hides_evictions: !config.cache && !targets.iter().all(Target::counts_evictions),
        has_moved_keys: targets.iter().any(Target::has_moved_keys),
        // A restart excuses the operations that it cuts off, but no error reply.
        may_restart: config.reconnects && !targets.iter().any(Target::has_error_replies),
        leftover: leftover.map(|record| leftovers::found(config, record)),
        failed_operations: failed_operations(config, outcome),
    }
}

/// `None` unless another store has recovered from planned faults, and the audit has run.
fn failed_operations(config: &Config, outcome: &RunOutcome) -> Option<FailedOperations> {
    if config.faults.is_none() || !config.has_targets() || !config.audit || !outcome.has_read_back {
        return None;
    }
    let totals = || outcome.workers.iter().filter_map(|it| it.faults.as_ref());
    Some(FailedOperations {
        planned: totals().map(|it| it.planned_failures).sum(),
        unplanned: totals().map(|it| it.unplanned_failures).sum(),
        recovery_secs: RECOVERY_TIME.as_secs(),
    })
}

/// Checks the samples of all workers; `None` if the consistency levels allow stale reads.
fn sampled_reads(config: &Config, outcome: &RunOutcome) -> Option<(StaleReads, Option<StaleRead>)> {
    let sampled = outcome.recordings().flat_map(|it| &it.sampled).copied();
    config.levels.is_linearizable().then(|| {
        stale_reads(sampled.collect(), |record| {
            config.spec.keys().key(record).to_string()
        })
    })
}

/// The stalls of the client itself, as its workers observed them.
fn stalls(outcome: &RunOutcome) -> Stalls {
    let late = { outcome.workers.iter() }.map(|worker| worker.late).max();
    let (late, at) = late.unwrap_or((Duration::ZERO, Instant::now()));
    Stalls {
        client_late_secs: late.as_secs_f64(),
        client_late_at_secs: unix_secs(at) + outcome.clock.secs - outcome.start_unix_time,
        ..Stalls::default()
    }
}

/// The servers that still answered at the end. In a cluster servers come and go, and the reports of the others are enough.
fn asked_at_the_end(servers: &[ServerFigures], is_cluster: bool) -> Vec<&ServerFigures> {
    let told = |part: &&ServerFigures| part.told.is_some_and(|told| told.clock_rate.is_some());
    let asked: Vec<_> = servers.iter().filter(told).collect();
    match is_cluster && !asked.is_empty() {
        true => asked,
        false => servers.iter().collect(),
    }
}

/// The comparisons with other steady clocks: those of batchkv's servers and of client 0.
fn clocks(
    config: &Config,
    servers: &[ServerFigures],
    outcome: &RunOutcome,
) -> Vec<ClockComparison> {
    let told = |server: &&ServerFigures| ClockComparison {
        name: server.address.clone(),
        rate: server.told.and_then(|told| told.clock_rate),
    };
    let client_0 = ClockComparison {
        name: "client 0".into(),
        rate: outcome.clock_rate,
    };
    let other = (config.position.client > 0).then_some(client_0);
    let steady = servers
        .iter()
        .enumerate()
        .filter(|(number, _)| outcome.snapshots.has_steady_clock(*number));
    let steady: Vec<_> = steady.map(|(_, server)| server.clone()).collect();
    let asked = asked_at_the_end(&steady, outcome.roster.is_of_cluster());
    asked.iter().map(told).chain(other).collect()
}

/// The summary, without the resources of the nodes and without the verdict.
fn summary(
    config: &Config,
    (secs, total): (u64, &Interval),
    facts: &Facts,
    per_server: Vec<ServerFigures>,
) -> anyhow::Result<Summary> {
    let (counts, checks) = (total.counts, &facts.checks);
    let Volume {
        traffic, payload, ..
    } = total.volume;
    // A window that ends within a frame may count the frame's payload before its bytes.
    let framing_sent = traffic.bytes_sent.saturating_sub(payload.bytes_sent);
    let referred = traffic.references.value_bytes;
    let values_received = payload.bytes_received.saturating_sub(referred);
    let framing_received = traffic.bytes_received.saturating_sub(values_received);
    // A worker may have counted the same stale reads itself.
    let stale_reads = facts.stale_reads.as_ref().map_or(0, |it| it.stale);
    let each_sec = |sum: f64| sum / (secs as f64).max(1.0);
    Ok(Summary {
        format_version: FORMAT_VERSION,
        ops_per_sec: each_sec(counts.ops() as f64),
        reads_per_sec: each_sec(counts.lookups() as f64),
        writes_per_sec: each_sec(counts.writes() as f64),
        hit_rate: counts.hit_rate(),
        verified: checks.verified,
        verify_failures: checks.failures(config.load).max(stale_reads),
        errors: checks.errors,
        unknown_ops: facts.unknown_operations(),
        measured_secs: secs as f64,
        pacing: config.pacing(),
        in_progress_mean: each_sec(total.progress_nanos as f64 / 1e9),
        offered: facts.offered,
        hottest_server: Hottest::of(&per_server),
        per_server,
        framing_bytes: Framing::new(framing_sent, framing_received, &counts),
        bytes_sent: traffic.bytes_sent,
        bytes_received: traffic.bytes_received,
        reference_answers: config.dedup_answers.then_some(traffic.references.answers),
        counts,
        busiest_worker: facts.busiest_worker,
        clients: 1,
        workload: workload(config)?,
        flags: named(config.flags()).into(),
        host: Host::here(),
        commit: batchkv_version::COMMIT.into(),
        ..Summary::default()
    })
}

/// The verdict before any rule was applied.
fn not_judged() -> Judgement {
    let reason = "The program ended before the rules had judged the run; the measurements are complete, but \
                  the verdict is missing; please report it.";
    let mut judgement = Judgement::default();
    judgement.find("failed", reason.into());
    judgement
}

/// The output of `--print-settings`. Once it has connected, a client may still fit its default load to the servers.
pub(crate) fn settings(config: &Config) -> anyhow::Result<serde_json::Value> {
    Ok(serde_json::json!({
        "flags": named(config.flags()),
        "workload": workload(config)?,
    }))
}

/// The names and values that define the workload, its one-line description and the fingerprint.
fn workload(config: &Config) -> anyhow::Result<BTreeMap<String, String>> {
    let mut workload = named(config.spec.description());
    workload.insert("line".into(), config.spec.to_string());
    let position = &config.position;
    let fingerprint = fingerprint(
        &config.spec,
        config.seed,
        position.client,
        position.clients,
        config.tasks,
    )?;
    workload.insert("fingerprint".into(), format!("{fingerprint:016x}"));
    Ok(workload)
}

fn named(pairs: Vec<(&'static str, String)>) -> BTreeMap<String, String> {
    let owned = |(name, value): (&str, String)| (name.to_owned(), value);
    pairs.into_iter().map(owned).collect()
}

#[cfg(test)]
mod tests {
    use batchkv_report::formats::summary::LatencyParts;
    use batchkv_report::measurement::latency::LatencyMicros;

    use super::*;

    #[test]
    fn the_tolerance_of_the_mix_grows_with_the_share_of_compare_and_sets() {
        let micros = |mean| LatencyMicros {
            mean,
            p50: mean,
            p90: mean,
            p95: mean,
            p99: mean,
            p999: mean,
            max: mean,
        };
        let mut summary = Summary {
            latency_parts_us: Some(LatencyParts {
                fill: micros(100.0),
                queue: micros(100.0),
                service: micros(200.0),
                server: None,
                network: None,
            }),
            in_progress_mean: 4000.0,
            ..Summary::default()
        };
        summary.counts.reads = 62;
        assert_eq!(answered_apart(&summary), 0);
        summary.counts.compare_and_sets = 1;
        summary.counts.conflicts = 1;
        assert_eq!(answered_apart(&summary), 375);
        summary.counts.conflicts = 61;
        assert_eq!(answered_apart(&summary), 3000);
    }
}
