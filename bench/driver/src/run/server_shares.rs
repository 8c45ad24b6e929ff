//! Each server's share of a run.

use batchkv_protocol::ClusterStatus;
use batchkv_protocol::operator::{PartitionStatus, ServerState};
use batchkv_report::analysis::sums::server_parts;
use batchkv_report::formats::series::Series;
use batchkv_report::formats::summary::ServerFigures;
use batchkv_report::measurement::cluster_figures::{ClusterFigures, ClusterState, Leaders};

use crate::command::config::Config;
use crate::command::verify::expected;
use crate::load::server_registry::ServerRegistry;
use crate::run::run_outcome::RunOutcome;

/// The operations and reports of each server, by its index.
pub(super) fn per_server(
    config: &Config,
    (servers, series): (Vec<String>, &Series),
    outcome: &RunOutcome,
) -> Vec<ServerFigures> {
    let mut parts = server_parts(servers.into_iter(), series);
    let accounts = outcome.workers.iter().flat_map(|worker| &worker.accounts);
    for (server, account) in accounts {
        parts[*server].answered.add(&account.answered);
        parts[*server].unknown.add(&account.unknown);
    }
    for (server, part) in parts.iter_mut().enumerate() {
        part.told = outcome.snapshots.report_of(server, outcome.clock);
        part.settings = outcome.snapshots.settings(server);
    }
    let shares = partitions(outcome).into_iter().flatten();
    for (part, share) in parts.iter_mut().zip(shares) {
        part.partitions_share = Some(share);
    }
    let is_fixed = !outcome.roster.is_of_cluster();
    if let ([worker, ..], 2.., true) = (outcome.workers.as_slice(), parts.len(), is_fixed) {
        let expected = expected(&config.spec, &worker.map, parts.len());
        for (part, share) in parts.iter_mut().zip(expected.into_iter().flatten()) {
            part.expected_share = Some(share);
        }
    }
    parts
}

/// What the servers' cluster was, and what it took to get answers; `None` if the servers are not members of one.
pub(super) fn cluster(config: &Config, outcome: &RunOutcome) -> Option<ClusterFigures> {
    let first = outcome.workers.first()?;
    first.cluster.as_ref()?;
    let state = |status: &ClusterStatus| ClusterState {
        members: { status.servers.iter() }
            .filter(|it| it.state != ServerState::Gone)
            .count() as u64,
        replicas: status.replicas,
        missing_replicas: status.missing,
    };
    let [at_begin, at_end] = outcome.snapshots.cluster().map(|status| status.map(state));
    let leaders = owners(outcome).map(|owners| led(&outcome.roster, &owners));
    let mut figures = ClusterFigures {
        ack: config.levels.ack_name().into(),
        reads: config.levels.reads_name().into(),
        partitions: first.map.partitions().len(),
        leaders: Leaders {
            at_begin: leaders[0].clone(),
            at_end: leaders[1].clone(),
        },
        at_begin,
        at_end,
        ..ClusterFigures::default()
    };
    for worker in &outcome.workers {
        figures.add(worker.cluster.as_ref()?);
    }
    Some(figures)
}

/// Each server's share of the partitions, 0 to 1: the mean of the window's begin and end.
fn partitions(outcome: &RunOutcome) -> Option<Vec<f64>> {
    let [begin, end] = owners(outcome).map(|owners| led(&outcome.roster, &owners));
    let all: u64 = begin.iter().chain(&end).sum();
    let both = begin.iter().zip(&end).map(|(begin, end)| begin + end);
    (all > 0).then(|| both.map(|led| led as f64 / all as f64).collect())
}

/// The number of each partition's owner or leader, when the window began and when it ended. A member of a cluster tells them;
/// where none does, the map counts that the servers sent last.
fn owners(outcome: &RunOutcome) -> [Vec<u32>; 2] {
    let leaders = |status: &ClusterStatus| {
        let number = |id| Some(status.servers.iter().find(|it| it.id == id)?.index);
        let leader = |it: &PartitionStatus| it.group.leader.and_then(number).unwrap_or(u32::MAX);
        status.partitions.iter().map(leader).collect()
    };
    let last = || {
        let map = { outcome.workers.first() }.map(|worker| worker.map.partitions());
        { map.into_iter().flatten() }.map(|it| it.owner).collect()
    };
    let told = outcome.snapshots.cluster();
    told.map(|status| status.map_or_else(last, leaders))
}

/// The number of partitions that each server owns or leads, by its index.
fn led(roster: &ServerRegistry, owners: &[u32]) -> Vec<u64> {
    let mut led = vec![0; roster.addresses().len()];
    for &owner in owners {
        let place = match roster.is_of_cluster() {
            true => roster.place(owner),
            false => Some(owner as usize),
        };
        if let Some(led) = place.and_then(|place| led.get_mut(place)) {
            *led += 1;
        }
    }
    led
}
