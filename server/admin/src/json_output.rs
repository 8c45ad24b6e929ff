//! Prints the cluster's status as JSON, for programs.

use batchkv_protocol::ClusterStatus;
use batchkv_protocol::health::Health;
use batchkv_protocol::operator::{
    GroupStatus, MemberRole, OtherCluster, PartitionStatus, ServerStatus,
};
use serde_json::{Value, json};

use crate::mixed_storage::MixedStorage;
use crate::server_versions::{ServerVersion, ServerVersions};
use crate::shortages::Shortages;
use crate::text_output::{cluster_id, state};

/// The status as indented JSON. Node ids stay numbers; an unknown number is null.
pub(crate) fn status(
    status: &ClusterStatus,
    other_clusters: &[OtherCluster],
    full_servers: &[u64],
    shortages: &Shortages,
    mixed: &MixedStorage,
    versions: &ServerVersions,
) -> String {
    let others = other_clusters.iter();
    let other =
        |it: &OtherCluster| json!({"address": it.address, "cluster": cluster_id(it.cluster)});
    let servers: Vec<_> = status
        .servers
        .iter()
        .map(|it| server(it, versions.get(&it.id)))
        .collect();
    let partitions = (0_u32..).zip(&status.partitions);
    let partitions: Vec<_> = partitions.map(partition).collect();
    let whole = json!({
        "cluster": cluster_id(status.cluster),
        "replicas": status.replicas,
        "missing_replicas": status.missing,
        "moves_paused": status.moves_paused,
        "health": health(&status.health()),
        "directory": group(&status.directory),
        "servers": servers,
        "partitions": partitions,
        "full_servers": full_servers,
        "full_disks": shortages.full_disks,
        "shortages": shortages.all_sentences().collect::<Vec<_>>(),
        "partitions_without_majority_on_disks": mixed.partitions_at_risk,
        "other_clusters": others.map(other).collect::<Vec<_>>(),
    });
    format!("{whole:#}")
}

fn health(health: &Health) -> Value {
    json!({
        "leaderless_partitions": health.leaderless,
        "partitions_without_majority": health.majority_lost,
        "silent_servers": health.silent,
        "stopped_replicas": health.stopped,
        "members_behind": health.behind,
        "copies": health.copies,
        "elections_last_minute": health.elections,
        "refused_per_sec": health.refused_per_sec,
    })
}

fn server(server: &ServerStatus, version: Option<&ServerVersion>) -> Value {
    json!({
        "id": server.id,
        "index": server.index,
        "address": server.address,
        "peer_address": server.peer_address,
        "machine": format!("{:016x}", server.machine),
        "state": state(server.state),
        "version": version.map(|it| &it.version),
        "commit": version.map(|it| &it.commit),
        "heard_millis": server.heard_millis,
        "ops_per_sec": server.ops_per_sec,
        "refused_per_sec": server.refused_per_sec,
        "elections_last_minute": server.elections,
        "copies": server.copies,
        "records": server.records,
        "bytes": server.bytes,
        "leads": server.leads,
        "holds": server.holds,
        "machine_cpu_percent": server.machine_use.cpu_percent,
        "machine_memory_percent": server.machine_use.memory_percent,
        "machine_link_percent": server.machine_use.link_percent,
    })
}

fn partition((number, partition): (u32, &PartitionStatus)) -> Value {
    let mut value = group(&partition.group);
    value["number"] = number.into();
    value["incarnation"] = partition.incarnation.into();
    value["bytes"] = partition.bytes.into();
    value
}

fn group(group: &GroupStatus) -> Value {
    let members = group.members.iter();
    let members: Vec<_> = members
        .map(|member| {
            json!({
                "id": member.id,
                "voter": member.role == MemberRole::Voter,
                "stopped": member.role == MemberRole::Stopped,
                "behind_entries": member.behind,
            })
        })
        .collect();
    json!({ "leader": group.leader, "term": group.term, "members": members })
}
