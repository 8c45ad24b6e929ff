//! Starts partitions' groups on a server: new ones, and those that it had before a restart.

use super::local_groups::LocalGroup;
use super::shared::NodeShared;
use super::system;
use crate::directory::Directory;
use crate::incarnation;
use crate::replica::Replica;
use crate::state_machines::{PartitionMachine, ProposalContext};
use batchkv_consensus::{ChangeError, ForcedGroup, Status};
use batchkv_journal::notice;
use batchkv_store::Exportable;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use tokio::sync::watch;

/// Starts the group of one incarnation of a partition, without data.
pub(super) async fn start<E: Exportable, P: ProposalContext>(
    shared: &Arc<NodeShared<E, P>>,
    partition: u32,
    incarnation: u64,
) {
    let (engine, slot) = (Arc::clone(&shared.engine), shared.slots.of(partition));
    let replica = Replica::new(engine, slot);
    start_with(shared, replica, (partition, incarnation), None).await;
}

/// Creates the group of a partition, which already runs here, with its first voters.
pub(super) async fn bootstrap<E: Exportable, P: ProposalContext>(
    shared: &NodeShared<E, P>,
    directory: &Directory,
    partition: u32,
) -> Result<(), ChangeError> {
    let Some(group) = shared.groups.of(partition) else {
        return Ok(());
    };
    let wanted = &directory.partitions()[partition as usize].replicas;
    let voters = shared.with_view(|cluster_view| cluster_view.first_voters(wanted));
    let others = voters.into_iter().filter_map(|id| directory.server(id));
    let others = others.map(|it| (it.id, it.arrival.peer_address.clone()));
    let me = (shared.id, shared.peer_address.clone());
    group.bootstrap(others.chain([me]).collect()).await
}

/// Recreates a partition from this server's data, with this server as the only member.
pub(super) async fn force_new_group<E: Exportable, P: ProposalContext>(
    shared: &Arc<NodeShared<E, P>>,
    partition: u32,
    incarnation: u64,
) {
    let old = shared
        .groups
        .with(partition, |old| (old.replica.clone(), old.incarnation));
    let now = shared.wall_clock.unix_nanos();
    let replica = match &old {
        Some((replica, old)) => {
            let last = (shared.consensus)
                .unapplied(incarnation::group(partition, *old))
                .await;
            // If consensus has ended, the server ends too.
            let last = last.unwrap_or_default();
            replica.reincarnate(incarnation, now, last).await
        }
        None => {
            let (engine, slot) = (Arc::clone(&shared.engine), shared.slots.of(partition));
            Some(Replica::new(engine, slot).reincarnate(incarnation, now))
        }
    };
    let Some(replica) = replica else {
        return notice!(
            ERROR,
            shared.notice,
            "partition {partition} was not recreated: its worker has ended"
        );
    };
    let forced = ForcedGroup {
        instead_of: old.map(|(_, old)| incarnation::group(partition, old)),
        address: shared.peer_address.clone(),
        behind: replica.applied(),
    };
    start_with(shared, replica, (partition, incarnation), Some(forced)).await;
}

/// Restarts the `groups` that the server had, with their restored replicas. The flag of each group tells whether it was
/// bootstrapped. Returns the incarnations of partitions that were bootstrapped, as far as this server knows.
pub(super) async fn restart_groups<E: Exportable, P: ProposalContext>(
    shared: &Arc<NodeShared<E, P>>,
    groups: Vec<(u32, bool)>,
    mut replicas: BTreeMap<u32, Replica<E>>,
) -> BTreeSet<(u32, u64)> {
    let mut bootstrapped = BTreeSet::from_iter(shared.identity.lock().left.clone());
    let directory = shared.directory_group().group();
    let (directories, partitions): (Vec<_>, Vec<_>) =
        { groups.into_iter() }.partition(|(group, _)| incarnation::of_directory(*group).is_some());
    let directories = directories.into_iter().map(|(group, _)| group);
    let (current, obsolete) = of_one_incarnation(partitions);
    for group in obsolete
        .into_iter()
        .chain(directories.filter(|it| *it != directory))
    {
        // If consensus has ended, the server ends too.
        let _ended = shared.consensus.stop_group(group).await;
    }
    for (partition, (incarnation, is_bootstrapped)) in current {
        let (engine, slot) = (Arc::clone(&shared.engine), shared.slots.of(partition));
        let replica = replicas.remove(&partition);
        let replica = replica.unwrap_or_else(|| Replica::new(engine, slot));
        start_with(shared, replica, (partition, incarnation), None).await;
        bootstrapped.extend(is_bootstrapped.then_some((partition, incarnation)));
    }
    bootstrapped
}

/// Chooses the incarnation of each partition that a server continues with, from its restored `groups`; returns the
/// other groups as well. A server has two incarnations if it ended while it recreated a partition. The later one is
/// used if it is complete.
fn of_one_incarnation(groups: Vec<(u32, bool)>) -> (BTreeMap<u32, (u64, bool)>, Vec<u32>) {
    let (mut current, mut obsolete) = (BTreeMap::new(), Vec::new());
    for (group, is_bootstrapped) in groups {
        let (partition, incarnation) = incarnation::of_group(group);
        match current.entry(partition) {
            Entry::Occupied(_) if !is_bootstrapped => obsolete.push(group),
            Entry::Occupied(mut other) => {
                let (earlier, _) = other.insert((incarnation, is_bootstrapped));
                obsolete.push(incarnation::group(partition, earlier));
            }
            Entry::Vacant(place) => {
                place.insert((incarnation, is_bootstrapped));
            }
        }
    }
    (current, obsolete)
}

async fn start_with<E: Exportable, P: ProposalContext>(
    shared: &Arc<NodeShared<E, P>>,
    replica: Replica<E>,
    (partition, incarnation): (u32, u64),
    forced: Option<ForcedGroup>,
) {
    let machine = PartitionMachine::with(
        replica,
        partition,
        Arc::clone(&shared.engine),
        Arc::clone(&shared.slots),
        Arc::clone(&shared.workers),
    )
    .copying_within(Arc::clone(&shared.import_resources))
    .reserving_in(shared.member_memory.reservations.clone());
    let replica = machine.watch();
    let (consensus, config) = (&shared.consensus, system::config());
    let (group, machine) = (incarnation::group(partition, incarnation), move || machine);
    let started = match forced {
        None => consensus.start_group(group, config, machine).await,
        Some(forced) => {
            consensus
                .force_new_group(group, config, forced, machine)
                .await
        }
    };
    match started {
        Ok(handle) => {
            tokio::spawn(wake_on_leader_change(
                Arc::downgrade(shared),
                handle.watch(),
            ));
            let running = LocalGroup {
                handle,
                replica,
                incarnation,
            };
            shared.groups.set(partition, Some(running));
            shared.wake.notify_one();
        }
        Err(error) => notice!(
            ERROR,
            shared.notice,
            "partition {partition} does not start: {error}"
        ),
    }
}

/// Triggers a reconciliation whenever a group's leader changes. The task keeps neither the server nor the group alive.
async fn wake_on_leader_change<E: Exportable, P: ProposalContext>(
    shared: Weak<NodeShared<E, P>>,
    mut status: watch::Receiver<Status>,
) {
    let seen = |status: &Status| {
        (
            status.role,
            status.leader,
            status.term,
            status.members.len(),
        )
    };
    let mut last = seen(&status.borrow());
    while let Ok(now) = status.wait_for(|status| seen(status) != last).await {
        last = seen(&now);
        drop(now);
        let Some(shared) = shared.upgrade() else {
            return;
        };
        shared.wake.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_during_partition_recovery_keeps_one_incarnation() {
        let group = incarnation::group;
        for (is_whole, chosen) in [(true, 2), (false, 1)] {
            let groups = vec![
                (group(0, 0), false),
                (group(3, 1), true),
                (group(3, 2), is_whole),
            ];
            let (current, obsolete) = of_one_incarnation(groups);
            assert_eq!(
                current,
                BTreeMap::from([(0, (0, false)), (3, (chosen, true))])
            );
            assert_eq!(obsolete, [group(3, 3 - chosen)]);
        }
    }
}
