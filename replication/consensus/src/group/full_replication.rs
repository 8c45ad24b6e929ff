//! Lets callers wait until every voter has an entry in its log.

use std::collections::BTreeSet;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::{mpsc, oneshot};

use super::status::matched;
use crate::error::ReadError;
use crate::state_machine_adapter::Raft;
use crate::types::Types;

/// The index of an entry, and the channel that reports that every voter has the entry.
pub(crate) struct FullReplicationRequest {
    pub(super) index: u64,
    pub(super) reply: oneshot::Sender<Result<(), ReadError>>,
}

/// Serves callers until the group stops. It does not watch the metrics while no caller waits.
pub(crate) async fn run(raft: Raft, mut requests: mpsc::UnboundedReceiver<FullReplicationRequest>) {
    let mut metrics = raft.metrics();
    let mut waiting: Vec<FullReplicationRequest> = Vec::new();
    loop {
        if waiting.is_empty() {
            match requests.recv().await {
                Some(request) => waiting.push(request),
                None => return,
            }
        }
        while let Ok(request) = requests.try_recv() {
            waiting.push(request);
        }
        let replicated = replicated_to_all(&metrics.borrow_watched());
        let is_settled = |request: &FullReplicationRequest| {
            replicated
                .as_ref()
                .map_or(true, |replicated| request.index <= *replicated)
        };
        let (settled, left): (Vec<_>, Vec<_>) = waiting.into_iter().partition(is_settled);
        waiting = left;
        for request in settled {
            let _caller_left = request.reply.send(replicated.clone().map(|_| ()));
        }
        waiting.retain(|request| !request.reply.is_closed());
        if waiting.is_empty() {
            continue;
        }
        tokio::select! {
            changed = metrics.changed() => if changed.is_err() { return },
            request = requests.recv() => match request {
                Some(request) => waiting.push(request),
                None => return,
            },
        }
    }
}

/// Returns the index of the last entry that every voter is known to have. During a membership change that includes both sets
/// of voters.
fn replicated_to_all(metrics: &RaftMetrics<Types>) -> Result<u64, ReadError> {
    if !metrics.state.is_leader() {
        let leader = metrics.current_leader;
        return Err(ReadError::NotLeader { leader });
    }
    let membership = metrics.membership_config.membership();
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    // For the leader itself, too, only entries on its disk count.
    let replicated = voters.into_iter().map(|voter| matched(metrics, voter));
    Ok(replicated.min().flatten().unwrap_or(0))
}
