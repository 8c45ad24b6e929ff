//! Transfers the leaderships of a server that stops, or steps aside.

use super::cluster_view::is_caught_up;
use super::reconcile::Action;
use super::shared::NodeShared;
use crate::controller::MembershipStep;
use crate::placement::ServerState;
use crate::state_machines::ProposalContext;
use batchkv_consensus::{GroupHandle, Role, StateMachine, Status};
use batchkv_store::Exportable;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Total time limit of a leadership transfer.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between two checks whether the next leader stays.
const POLL_TIME: Duration = Duration::from_millis(50);

/// Transfers all leaderships of this server to live voters, for all groups in parallel.
pub(super) async fn transfer_leaderships<E: Exportable, P: ProposalContext>(
    shared: &Arc<NodeShared<E, P>>,
    time_limit: Duration,
) {
    let mut transferred = tokio::task::JoinSet::new();
    for partition in shared.local_replicas().into_keys() {
        if let Some(group) = shared.groups.of(partition)
            && let Some(next_leader) = next_leader(shared, partition)
        {
            transferred.spawn(transfer(Arc::clone(shared), group, next_leader, time_limit));
        }
    }
    let directory = shared.directory_group();
    if let Some(next_leader) = successors(shared, &directory.status()).into_iter().next() {
        transferred.spawn(transfer(
            Arc::clone(shared),
            directory,
            next_leader,
            time_limit,
        ));
    }
    let _late = timeout(time_limit, transferred.join_all()).await;
}

/// The transfer of a partition, if this server leads it and another one can.
pub(super) fn handover<E: Exportable, P: ProposalContext>(
    shared: &NodeShared<E, P>,
    partition: u32,
) -> Option<Action> {
    let to = next_leader(shared, partition)?;
    Some(Action::ChangeMembers(MembershipStep::Lead {
        partition,
        to,
    }))
}

/// The next leader of a partition's group. The candidates are chosen in turn, so that no single one gets all
/// partitions.
fn next_leader<E: Exportable, P: ProposalContext>(
    shared: &NodeShared<E, P>,
    partition: u32,
) -> Option<u64> {
    let status = shared.groups.of(partition)?.status();
    let candidates = successors(shared, &status);
    let place = partition as usize % candidates.len().max(1);
    candidates.get(place).copied()
}

/// Other voters of a group that this server leads, if they have caught up and stay.
fn successors<E: Exportable, P: ProposalContext>(
    shared: &NodeShared<E, P>,
    status: &Status,
) -> Vec<u64> {
    let (peers, directory, now) = (
        shared.peers.lock(),
        shared.directory(),
        shared.started.elapsed(),
    );
    let stays = |id| {
        let server = directory.server(id);
        server.is_some_and(|server| server.state != ServerState::Gone)
            && peers.message(id).is_some_and(|message| {
                !message.declines_leadership || shared.disks.has_more_space(id)
            })
    };
    let voters = status.voters().filter(|id| *id != shared.id);
    voters
        .filter(|id| peers.is_alive(*id, now) && stays(*id) && is_caught_up(*id, status))
        .collect()
}

async fn transfer<E: Exportable, P: ProposalContext, S: StateMachine>(
    shared: Arc<NodeShared<E, P>>,
    group: GroupHandle<S>,
    next_leader: u64,
    time_limit: Duration,
) {
    if group.status().role != Role::Leader {
        return;
    }
    // If the next leader does not take over, the group elects one when this server is gone.
    tokio::select! {
        _stays = group.transfer(next_leader, time_limit) => {}
        () = has_left(&shared, next_leader) => {}
    }
}

/// Completes when `server` is about to end too, for example because all servers are stopped at once.
async fn has_left<E: Exportable, P: ProposalContext>(shared: &NodeShared<E, P>, server: u64) {
    while shared.with_view(|cluster_view| cluster_view.is_fit(server)) {
        sleep(POLL_TIME).await;
    }
}
