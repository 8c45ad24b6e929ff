//! Finds the partitions that a crash of all servers would lose, in a cluster where only some servers have disks.

use std::collections::BTreeMap;

use batchkv_protocol::operator::{MemberRole, PartitionStatus};
use batchkv_protocol::{ClusterStatus, DetailedStatus};

/// Both lists are empty unless the cluster has servers with disks and servers without.
#[derive(Debug, Default)]
pub(crate) struct MixedStorage {
    pub(crate) servers_in_memory: Vec<u64>,
    /// The partitions with a voter on such a server, and without a majority that is known to have disks.
    pub(crate) partitions_at_risk: Vec<u32>,
}

impl MixedStorage {
    /// Judges by the `members` that have answered. A silent member may have no disk, so it does not count for a majority on disks.
    pub(crate) fn of(status: &ClusterStatus, members: &BTreeMap<u64, DetailedStatus>) -> Self {
        if members
            .values()
            .all(|details| sync_policy(details).is_none())
        {
            return Self::default();
        }
        // A member that is still starting may have sent no settings at all.
        let has_no_disk = |details: &DetailedStatus| {
            !details.settings.is_empty() && sync_policy(details).is_none()
        };
        let in_memory = members.iter().filter(|(_, details)| has_no_disk(details));
        let servers_in_memory: Vec<u64> = in_memory.map(|(id, _)| *id).collect();
        let is_at_risk = |partition: &PartitionStatus| {
            let replicas = partition.group.members.iter();
            let voters = replicas.filter(|member| member.role != MemberRole::Learner);
            let voters: Vec<u64> = voters.map(|voter| voter.id).collect();
            let has_disk = |id: &&u64| members.get(id).and_then(sync_policy).is_some();
            let on_disks = voters.iter().filter(has_disk).count();
            voters.iter().any(|id| servers_in_memory.contains(id)) && 2 * on_disks <= voters.len()
        };
        let partitions = (0..).zip(&status.partitions);
        let at_risk = partitions.filter(|(_, partition)| is_at_risk(partition));
        Self {
            partitions_at_risk: at_risk.map(|(number, _)| number).collect(),
            servers_in_memory,
        }
    }
}

/// The server's `--sync`; `None` if it has no data directory.
pub(crate) fn sync_policy(details: &DetailedStatus) -> Option<&str> {
    let (_, policy) = details.settings.iter().find(|(name, _)| name == "sync")?;
    Some(policy)
}
