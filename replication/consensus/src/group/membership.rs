//! Changes a group's membership and transfers its leadership.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, InitializeError, RaftError};
use openraft::{ChangeMembers, Instant as _, RaftMetrics};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::lease_renewal;
use super::log_purge::drop_shared;
use super::status::{Role, Status};
use crate::error::ChangeError;
use crate::limits::{ADDRESS_BYTES_MAX, MEMBERS_MAX};
use crate::state_machine_adapter::Raft;
use crate::task;
use crate::types::{MemberAddress, Types};

/// The kinds of changes.
pub(crate) enum MembershipChange {
    Bootstrap(BTreeMap<u64, String>),
    AddLearner(u64, String),
    SetVoters(BTreeSet<u64>),
    RemoveLearner(u64),
    Transfer(u64),
}

/// A requested change, with its timeout and the channel for its result.
pub(crate) struct MembershipRequest {
    pub(crate) change: MembershipChange,
    pub(crate) time_limit: Duration,
    pub(crate) reply: oneshot::Sender<Result<(), ChangeError>>,
}

/// Carries out changes until the group stops. Openraft refuses a second change while one is in progress.
pub(crate) async fn run(
    raft: Raft,
    (node, lease): (u64, Duration),
    mut requests: mpsc::UnboundedReceiver<MembershipRequest>,
) {
    while let Some(request) = requests.recv().await {
        let raft = raft.clone();
        task::spawn(async move {
            let change = execute(&raft, (node, lease), request.change);
            let done = tokio::time::timeout(request.time_limit, change).await;
            let _caller_left = request
                .reply
                .send(done.unwrap_or(Err(ChangeError::TimedOut)));
        });
    }
}

/// Finishes membership changes that an earlier leader began. A leader that fails between the two halves of a change leaves
/// the group with both sets of voters. Without this task no other change could begin.
pub(crate) async fn finish_begun(
    raft: Raft,
    mut status: watch::Receiver<Status>,
    time_limit: Duration,
) {
    let is_begun = |status: &Status| status.role == Role::Leader && status.changing;
    while status.wait_for(is_begun).await.is_ok() {
        // A change that this leader itself began is finished at once, unless its caller has left.
        tokio::time::sleep(time_limit).await;
        let goal = unfinished(&raft.metrics().borrow_watched());
        if let Some(goal) = goal {
            let finished = raft.change_membership(goal, false);
            let _tried_again = tokio::time::timeout(time_limit, finished).await;
        }
    }
}

/// Returns the voters of the second half of a change, if the first half is committed and the second has not begun.
fn unfinished(metrics: &RaftMetrics<Types>) -> Option<BTreeSet<u64>> {
    let is_committed = metrics.membership_config == metrics.committed_membership_config;
    match &metrics.membership_config.membership().get_joint_config()[..] {
        [_, .., goal] if is_committed && metrics.state.is_leader() => Some(goal.clone()),
        _ => None,
    }
}

async fn execute(
    raft: &Raft,
    (node, lease): (u64, Duration),
    change: MembershipChange,
) -> Result<(), ChangeError> {
    lease_renewal::wait(raft, lease).await;
    match change {
        MembershipChange::Bootstrap(voters) => bootstrap(raft, voters).await,
        MembershipChange::AddLearner(id, address) => {
            let learner = member(&address)?;
            drop_shared(raft).await;
            let added = raft.add_learner(id, learner, false).await;
            added.map(|_| ()).map_err(refused)
        }
        MembershipChange::SetVoters(voters) => {
            let changed = raft.change_membership(voters, false).await;
            changed.map(|_| ()).map_err(refused)
        }
        MembershipChange::RemoveLearner(id) => {
            let leaving = ChangeMembers::RemoveNodes(BTreeSet::from([id]));
            let changed = raft.change_membership(leaving, false).await;
            changed.map(|_| ()).map_err(refused)
        }
        MembershipChange::Transfer(to) => transfer(raft, (node, lease), to).await,
    }
}

async fn bootstrap(raft: &Raft, voters: BTreeMap<u64, String>) -> Result<(), ChangeError> {
    if voters.is_empty() || voters.len() > MEMBERS_MAX {
        return Err(ChangeError::NotAllowed(format!(
            "{} voters, where 1 to {MEMBERS_MAX} are allowed",
            voters.len()
        )));
    }
    let members = voters
        .into_iter()
        .map(|(id, address)| Ok((id, member(&address)?)))
        .collect::<Result<BTreeMap<_, _>, _>>()?;
    match raft.initialize(members).await {
        Ok(()) => Ok(()),
        Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Err(ChangeError::NotAllowed(
            "the group exists already".to_owned(),
        )),
        Err(RaftError::APIError(error)) => Err(ChangeError::NotAllowed(error.to_string())),
        Err(RaftError::Fatal(_)) => Err(ChangeError::Stopped),
    }
}

async fn transfer(raft: &Raft, (node, lease): (u64, Duration), to: u64) -> Result<(), ChangeError> {
    // The group serves nobody during a transfer, so it must not begin with a member that has just died.
    let began = Instant::now();
    let may_begin = |metrics: &RaftMetrics<Types>| {
        to == node || !is_silent(metrics, to, began.elapsed() + lease / 2)
    };
    let answers = raft.wait(Some(lease)).metrics(may_begin, "answers").await;
    answers.map_err(|_| ChangeError::TimedOut)?;
    if let Err(refused) = raft.as_leader() {
        return Err(ChangeError::NotLeader {
            leader: refused.leader_id,
        });
    }
    if !raft.voter_ids().any(|voter| voter == to) {
        return Err(ChangeError::NotAllowed(format!("{to} has no vote")));
    }
    if to == node {
        return Ok(());
    }
    let triggered = raft.trigger().transfer_leader(to).await;
    triggered.map_err(|_| ChangeError::Stopped)?;
    // If the transfer fails, this member stands for election after an election timeout. The caller's timeout ends the wait.
    let wait = raft.wait(None);
    let led = wait.metrics(|metrics| metrics.current_leader == Some(to), "transfer");
    led.await.map(|_| ()).map_err(|_| ChangeError::Stopped)
}

/// Whether this member leads, and `member` has answered no message of the last `time`.
fn is_silent(metrics: &RaftMetrics<Types>, member: u64, time: Duration) -> bool {
    let answered = metrics.heartbeat.as_ref().and_then(|all| all.get(&member));
    answered.is_some_and(|sent| sent.as_ref().is_none_or(|sent| sent.elapsed() > time))
}

fn member(address: &str) -> Result<MemberAddress, ChangeError> {
    if address.len() > ADDRESS_BYTES_MAX {
        return Err(ChangeError::NotAllowed(format!(
            "an address of {} bytes, where {ADDRESS_BYTES_MAX} are allowed",
            address.len()
        )));
    }
    Ok(MemberAddress {
        address: address.into(),
    })
}

fn refused(error: RaftError<Types, ClientWriteError<Types>>) -> ChangeError {
    let RaftError::APIError(error) = error else {
        return ChangeError::Stopped;
    };
    match error {
        ClientWriteError::ForwardToLeader(to) => ChangeError::NotLeader {
            leader: to.leader_id,
        },
        ClientWriteError::LogEntryDiscarded(_) => ChangeError::Unknown,
        ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        ) => ChangeError::InProgress,
        ClientWriteError::ChangeMembershipError(error) => {
            ChangeError::NotAllowed(error.to_string())
        }
        ClientWriteError::PreconditionFailed(error) => ChangeError::NotAllowed(error.to_string()),
    }
}
