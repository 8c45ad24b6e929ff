//! Prints the cluster's status as text, for people.

use std::collections::BTreeMap;

use batchkv_protocol::health::{Health, SILENT_MILLIS};
use batchkv_protocol::operator::{
    GroupStatus, MemberRole, MemberStatus, OtherCluster, PartitionStatus, ServerState, ServerStatus,
};
use batchkv_protocol::store_state::StoreState;
use batchkv_protocol::{ClusterStatus, DetailedStatus};

use crate::mixed_storage::MixedStorage;
use crate::server_versions::ServerVersions;
use crate::shortages::Shortages;

/// The status as lines.
pub(crate) fn status(
    status: &ClusterStatus,
    other_clusters: &[OtherCluster],
    full_servers: &[u64],
    shortages: &Shortages,
    mixed: &MixedStorage,
    versions: &ServerVersions,
) -> String {
    let other = |it: &OtherCluster| {
        format!(
            "\ntwo clusters: {} belongs to cluster {}; stop the unwanted one, and start its servers with --join and \
             addresses of the other",
            it.address,
            cluster_id(it.cluster)
        )
    };
    let servers = status.servers.iter().map(server);
    let partitions = (0..).zip(&status.partitions).map(partition);
    let directory = &status.directory;
    let (leader, members) = (leader(directory), members(directory));
    let health = status.health();
    let up = status
        .servers
        .iter()
        .filter(|it| it.state == ServerState::Up);
    let surplus = surplus_servers(up.count(), status);
    [
        format!(
            "cluster {}: {} of each of {}, {}\nnow: {}{}{}{}",
            cluster_id(status.cluster),
            counted(status.replicas.into(), "replica"),
            counted(status.partitions.len() as u64, "partition"),
            missing(
                &health,
                full_servers.len(),
                shortages,
                mixed,
                status.moves_paused
            ),
            under_way(&health),
            lost(status) + &not_on_disks(mixed),
            full(full_servers)
                + &full_disks_text(&shortages.full_disks)
                + &lines(shortages.all_sentences()),
            other_clusters.iter().map(other).collect::<String>(),
        ),
        format!(
            "directory: leader {leader}, term {}, members {members}\nversion: {}{}",
            directory.term,
            servers_by_version(status, versions),
            surplus.map_or_else(String::new, |text| format!("\nnote: {text}")),
        ),
        table(SERVER_HEAD, servers.collect()),
        table(PARTITION_HEAD, partitions.collect()),
    ]
    .join("\n\n")
}

/// A notice if some of this many servers could lead no partition.
pub(crate) fn surplus_servers(servers: usize, status: &ClusterStatus) -> Option<String> {
    let partitions = status.partitions.len();
    if servers <= partitions {
        return None;
    }
    Some(format!(
        "{servers} servers outnumber the partitions, so only {partitions} can lead; to spread the load further, restore a backup into a \
         cluster with more --partitions"
    ))
}

const SERVER_HEAD: [&str; 9] = [
    "server", "address", "state", "heard", "ops/s", "records", "MiB", "leads", "holds",
];
const PARTITION_HEAD: [&str; 5] = [
    "partition",
    "leader",
    "term",
    "MiB",
    "members (entries behind)",
];

/// The cluster's id in the form that all output uses.
pub(crate) fn cluster_id(id: u128) -> String {
    format!("{id:032x}")
}

/// A server's state in a word.
pub(crate) fn state(state: ServerState) -> &'static str {
    match state {
        ServerState::Joining => "joining",
        ServerState::Up => "up",
        ServerState::Draining => "draining",
        ServerState::Gone => "gone",
    }
}

/// Describes the faults that will not end by themselves soon.
fn missing(
    health: &Health,
    full_servers: usize,
    shortages: &Shortages,
    mixed: &MixedStorage,
    moves_paused: bool,
) -> String {
    let faults = [
        (health.leaderless, "partition", "without a leader"),
        (
            mixed.partitions_at_risk.len() as u64,
            "partition",
            "without a majority on disks",
        ),
        (health.missing, "replica", "missing"),
        (health.stopped, "replica", "stopped by a fault"),
        (health.silent, "server", "silent"),
        (full_servers as u64, "server", "full"),
        (shortages.full_disks.len() as u64, "disk", "full"),
        (
            shortages.waiting_snapshots.len() as u64,
            "server",
            "without room to catch up",
        ),
    ];
    let paused = moves_paused.then(|| "moves are paused".to_owned());
    let faults: Vec<_> = listed(faults).into_iter().chain(paused).collect();
    match faults.is_empty() {
        true => "nothing is missing".into(),
        false => faults.join(", "),
    }
}

/// Describes the partitions that get no leader unless servers come back, and the alternative commands.
fn lost(status: &ClusterStatus) -> String {
    let partitions = (0_u32..).zip(&status.partitions);
    let lost = partitions.filter(|(_, partition)| status.has_lost_majority(&partition.group));
    let lost: Vec<_> = lost.map(|(number, _)| number.to_string()).collect();
    let (names, order) = match status.has_lost_majority(&status.directory) {
        true => ("the directory".to_owned(), "recover-directory".to_owned()),
        false if lost.is_empty() => return String::new(),
        false => {
            let order = format!("reset-partition {} --from SERVER", lost.join(" "));
            (lost.join(", "), order)
        }
    };
    format!(
        "\nmajority lost: {names}. Restart or reconnect the missing servers; if their data is gone, `{order} \
         --accept-data-loss` continues with the data of the remaining servers"
    )
}

/// Names the partitions that depend on servers without a disk, and the cure.
fn not_on_disks(mixed: &MixedStorage) -> String {
    if mixed.partitions_at_risk.is_empty() {
        return String::new();
    }
    format!(
        "\nno majority on disks: {}. A crash of all servers can lose their records; restart {} with --data-dir, one after the other",
        named("partition", &mixed.partitions_at_risk),
        named("server", &mixed.servers_in_memory)
    )
}

/// A list after its noun, as in "server 2" or "servers 2, 3".
pub(crate) fn named(noun: &str, numbers: &[impl ToString]) -> String {
    let plural = if numbers.len() == 1 { "" } else { "s" };
    let numbers: Vec<_> = numbers.iter().map(ToString::to_string).collect();
    format!("{noun}{plural} {}", numbers.join(", "))
}

/// Names the servers whose memory is full, and the cures.
fn full(servers: &[u64]) -> String {
    let ids: Vec<_> = servers.iter().map(u64::to_string).collect();
    match ids.is_empty() {
        true => String::new(),
        false => format!(
            "\nmemory full: server {}. Their partitions refuse puts, and serve reads and deletes; delete records, add servers, \
             or raise --max-memory",
            ids.join(", ")
        ),
    }
}

/// The same for full disks.
fn full_disks_text(servers: &[u64]) -> String {
    if servers.is_empty() {
        return String::new();
    }
    let ids: Vec<_> = servers.iter().map(u64::to_string).collect();
    format!(
        "\ndisk full: server {}. Partitions that need them for a majority refuse puts; free some space on these disks, and stop no \
         other server",
        ids.join(", ")
    )
}

fn lines<'a>(sentences: impl Iterator<Item = &'a String>) -> String {
    sentences.map(|it| format!("\n{it}")).collect()
}

/// The lines about the store of a server outside a cluster.
pub(crate) fn single_store(details: &DetailedStatus) -> String {
    let Some(store) = StoreState::of(details) else {
        return String::new();
    };
    let mut text = format!(
        "\nrecords: {}, in {} MiB of memory",
        store.records,
        mebibytes(store.memory_bytes)
    );
    if store.is_disk_full {
        text += "\ndisk full: the server refuses puts; enlarge the disk, or delete records";
    }
    text + &lines(store.shortages.iter())
}

/// Names each version once, with its servers.
fn servers_by_version(status: &ClusterStatus, versions: &ServerVersions) -> String {
    let mut groups: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for server in &status.servers {
        let heading = match versions.get(&server.id) {
            Some(version) => format!("{version} on"),
            None if server.state == ServerState::Gone => continue,
            None => "no answer from".into(),
        };
        groups
            .entry(heading)
            .or_default()
            .push(server.id.to_string());
    }
    let phrase =
        |(heading, ids): (String, Vec<String>)| format!("{heading} server {}", ids.join(", "));
    let phrases: Vec<_> = groups.into_iter().map(phrase).collect();
    phrases.join("; ")
}

/// Describes the background work of the cluster.
fn under_way(health: &Health) -> String {
    let moves = [
        (health.copies, "partition", "being copied"),
        (health.behind, "replica", "behind"),
        (health.elections, "election", "in the last minute"),
        (
            health.refused_per_sec,
            "operation",
            "a second refused or sent to another server",
        ),
    ];
    listed(moves).unwrap_or("no elections, no copies, nothing refused".into())
}

/// Lists the things whose number is not 0; `None` if there are none.
fn listed<const N: usize>(things: [(u64, &str, &str); N]) -> Option<String> {
    let some = things.into_iter().filter(|(count, ..)| *count > 0);
    let some: Vec<_> = some
        .map(|(count, thing, how)| format!("{} {how}", counted(count, thing)))
        .collect();
    (!some.is_empty()).then(|| some.join(", "))
}

fn server(server: &ServerStatus) -> [String; 9] {
    let heard = match server.heard_millis {
        None => "never".into(),
        Some(millis) if millis < SILENT_MILLIS => "now".into(),
        Some(millis) => format!("{:.1} s ago", millis as f64 / 1000.0),
    };
    let is_silent = server.state == ServerState::Up && !server.is_heard();
    let state = if is_silent {
        "silent"
    } else {
        state(server.state)
    };
    [
        server.id.to_string(),
        server.address.clone(),
        state.into(),
        heard,
        server.ops_per_sec.to_string(),
        server.records.to_string(),
        mebibytes(server.bytes),
        server.leads.to_string(),
        server.holds.to_string(),
    ]
}

fn partition((number, partition): (u32, &PartitionStatus)) -> [String; 5] {
    let group = &partition.group;
    [
        number.to_string(),
        leader(group),
        group.term.to_string(),
        mebibytes(partition.bytes),
        members(group),
    ]
}

pub(crate) fn mebibytes(bytes: u64) -> String {
    format!("{:.1}", bytes as f64 / f64::from(1 << 20))
}

fn leader(group: &GroupStatus) -> String {
    group.leader.map_or("none".into(), |id| id.to_string())
}

fn members(group: &GroupStatus) -> String {
    match group.members.is_empty() {
        true => "not known".into(),
        false => group
            .members
            .iter()
            .map(member)
            .collect::<Vec<_>>()
            .join(", "),
    }
}

fn member(member: &MemberStatus) -> String {
    let role = match member.role {
        MemberRole::Voter => "",
        MemberRole::Learner => " learner",
        MemberRole::Stopped => " stopped",
    };
    let behind = match member.behind {
        None | Some(0) => String::new(),
        Some(entries) => format!(" ({entries})"),
    };
    format!("{}{role}{behind}", member.id)
}

pub(crate) fn counted(count: u64, thing: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {thing}{plural}")
}

/// Formats rows below a header, in columns as wide as their widest cell; numbers are aligned right.
fn table<const N: usize>(head: [&str; N], rows: Vec<[String; N]>) -> String {
    let head = head.map(str::to_owned);
    let rows: Vec<_> = std::iter::once(head).chain(rows).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let is_number = |column: usize| {
        let cells = rows.iter().skip(1).map(|row| row[column].as_str());
        cells.map(str::parse::<f64>).all(|cell| cell.is_ok())
    };
    let columns: Vec<_> = (0..N)
        .map(|column| (width(column), is_number(column)))
        .collect();
    let line = |row: &[String; N]| {
        let cells = row.iter().zip(&columns);
        let cells = cells.map(|(cell, &(width, is_number))| match is_number {
            true => format!("{cell:>width$}"),
            false => format!("{cell:<width$}"),
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}
