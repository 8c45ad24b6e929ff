//! Reads that any replica may serve. They are executed here, whichever server leads, as soon as the replica has
//! applied everything that the client has seen.

use std::time::Duration;

use batchkv_cluster::node::PartitionGroup;
use batchkv_cluster::state_machines::PartitionView;
use batchkv_consensus::Role;
use batchkv_protocol::Freshness;
use batchkv_store::Exportable;
use tokio::time::timeout;

use super::{PendingReplicated, ProposedGroup, QueueGuard, ReplicatedShared, Resumption};

/// How long a replica may take to catch up with what the client has seen. Then it refers the client to the leader.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(50);

/// The replica that a group is read from.
pub(super) struct AnyReplica<E: Exportable> {
    handle: PartitionGroup<E, ProposedGroup<E>>,
    watch: PartitionView<E>,
}

/// Executes a group of gets on this server's replica, or refuses it.
pub(super) fn read<E: Exportable>(
    group: PendingReplicated<E>,
    queue_guard: QueueGuard<E>,
    seen: u64,
) {
    let shared = &queue_guard.partition.shared;
    let replica = AnyReplica::of(shared, queue_guard.partition.number);
    let Some(replica) = replica.filter(AnyReplica::may_answer) else {
        return shared.send_away(group);
    };
    if replica.handle.applied() >= seen {
        return resume(group, queue_guard, replica);
    }
    let runtime = shared.runtime.clone();
    runtime.spawn(async move {
        let applied = timeout(CATCH_UP_TIMEOUT, replica.handle.wait_applied(seen)).await;
        match applied {
            Ok(Ok(())) if replica.may_answer() => resume(group, queue_guard, replica),
            _ => queue_guard.partition.shared.send_away(group),
        }
    });
}

fn resume<E: Exportable>(
    group: PendingReplicated<E>,
    queue_guard: QueueGuard<E>,
    replica: AnyReplica<E>,
) {
    let options = group.group().options();
    group.resume(Resumption {
        _queue_guard: queue_guard,
        options,
        replica: replica.watch.clone(),
        any: Some(replica),
    });
}

impl<E: Exportable> AnyReplica<E> {
    pub(super) fn of(shared: &ReplicatedShared<E>, partition: u32) -> Option<Self> {
        shared.groups.with(partition, |running| Self {
            handle: running.handle.clone(),
            watch: running.replica.clone(),
        })
    }

    /// Whether the replica is a voter, with or without a leader, and has a complete state of its own.
    fn may_answer(&self) -> bool {
        let role = self.handle.status().role;
        !matches!(role, Role::Learner | Role::Stopped) && !self.watch.is_importing()
    }

    /// How fresh the data is that was read from the replica until now.
    pub(super) fn freshness(&self) -> Freshness {
        let committed = self.handle.status().committed;
        Freshness {
            entry: self.watch.newest(),
            behind: committed.saturating_sub(self.handle.applied()),
            heard: self.handle.since_last_contact(),
        }
    }
}
