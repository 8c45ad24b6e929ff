//! Derives what batchkv's servers hold from their statuses.

use batchkv_protocol::ClusterStatus;
use batchkv_protocol::operator::{GroupStatus, MemberRole, MemberStatus};
use batchkv_targets::{CacheUsage, Contents};

use super::status::ServerStatus;

/// `statuses` has `None` for each server that has not answered.
pub(super) fn native_contents(statuses: &[Option<ServerStatus>]) -> Contents {
    let member_states = statuses
        .iter()
        .flatten()
        .filter(|it| it.told.cluster.is_some())
        .filter_map(|it| it.store_state.as_ref());
    // A member that lags reports less than it will hold. So each member counts with the memory of the fullest one.
    let fullest_bytes = member_states.clone().map(|it| it.memory_bytes).max();
    let of_server = |status: &Option<ServerStatus>| {
        let state = status.as_ref()?.store_state.as_ref()?;
        let used_bytes = fullest_bytes.unwrap_or(state.memory_bytes);
        let usage = |free_bytes| {
            CacheUsage::new(state.records, used_bytes, state.memory_bytes + free_bytes)
        };
        Some(Contents {
            first_keys: (state.records == 0).then(Vec::new),
            cache: state.bytes_until_eviction.map(usage),
            ..Contents::default()
        })
    };
    let servers = statuses.iter().map(|it| of_server(it).unwrap_or_default());
    let mut contents = Contents::of_servers(servers.collect());
    let answered: Vec<_> = statuses
        .iter()
        .flatten()
        .filter(|it| it.has_details)
        .collect();
    let Some(cluster) = answered.iter().find_map(|it| it.told.cluster.as_ref()) else {
        return contents;
    };
    // A restarted member applies its last log entries only after a leader has committed them. Until then it may count no record.
    if !cluster.partitions.iter().all(|it| is_committed(&it.group)) {
        contents.first_keys = None;
    }
    // Each record of a cluster counts on several servers.
    if let Some(cache) = &mut contents.cache {
        let copies = reported_replicas_min(cluster, answered.len());
        // A voter that lags makes the sum too low, but the cluster has at least the records of its fullest server.
        let records_min = member_states.map(|it| it.records).max().unwrap_or(0);
        cache.records = cache.records.div_ceil(copies).max(records_min);
        cache.free_bytes /= u64::from(cluster.replicas).clamp(1, answered.len() as u64);
    }
    contents
}

/// Whether the group has a leader, and most voters have its whole log.
fn is_committed(group: &GroupStatus) -> bool {
    let current = voters(group).filter(|it| it.behind == Some(0));
    group.leader.is_some() && 2 * current.count() > voters(group).count()
}

/// A lower bound on the copies of each record that the `answered` servers hold. The silent servers may hold the others.
fn reported_replicas_min(cluster: &ClusterStatus, answered: usize) -> u64 {
    let replicas = cluster
        .partitions
        .iter()
        .map(|it| voters(&it.group).count());
    let silent = cluster.servers.len().saturating_sub(answered);
    replicas.min().unwrap_or(0).saturating_sub(silent).max(1) as u64
}

fn voters(group: &GroupStatus) -> impl Iterator<Item = &MemberStatus> {
    let members = group.members.iter();
    members.filter(|it| it.role == MemberRole::Voter)
}

#[cfg(test)]
mod tests {
    use batchkv_protocol::operator::PartitionStatus;
    use batchkv_protocol::store_state::StoreState;

    use super::*;

    fn counts_as_empty(leader: Option<u64>, behind: [Option<u64>; 3]) -> bool {
        let voter = |(id, behind)| MemberStatus {
            id,
            role: MemberRole::Voter,
            behind,
        };
        let mut partition = PartitionStatus::default();
        partition.group.leader = leader;
        partition.group.members = (1..).zip(behind).map(voter).collect();
        let mut status = ServerStatus::default();
        status.has_details = true;
        status.store_state = Some(StoreState::default());
        status.told.cluster = Some(ClusterStatus {
            partitions: vec![partition],
            ..ClusterStatus::default()
        });
        native_contents(&[Some(status)]).first_keys.is_some()
    }

    #[test]
    fn a_voter_that_lags_hides_neither_records_nor_a_lack_of_memory() {
        let voter = |id| MemberStatus {
            id,
            role: MemberRole::Voter,
            behind: None,
        };
        let mut partition = PartitionStatus::default();
        partition.group.members = (1..=3).map(voter).collect();
        let member = |(records, max_bytes): (u64, u64)| {
            let mut status = ServerStatus::default();
            status.has_details = true;
            status.store_state = Some(StoreState {
                records,
                memory_bytes: 10 * records,
                bytes_until_eviction: Some(max_bytes - 10 * records),
                ..StoreState::default()
            });
            status.told.cluster = Some(ClusterStatus {
                partitions: vec![partition.clone()],
                replicas: 3,
                ..ClusterStatus::default()
            });
            Some(status)
        };
        for records_of_smallest in [900, 0] {
            let members = [(900, 80_000), (900, 80_000), (records_of_smallest, 16_000)];
            let cache = native_contents(&members.map(member)).cache.unwrap();
            assert_eq!((cache.records, cache.free_bytes), (900, 3_000));
        }
    }

    #[test]
    fn a_cluster_counts_as_empty_only_after_its_leaders_have_committed_their_logs() {
        assert!(counts_as_empty(Some(1), [Some(0), Some(0), None]));
        assert!(!counts_as_empty(Some(1), [Some(0), Some(1), None]));
        assert!(!counts_as_empty(None, [Some(0); 3]));
    }
}
