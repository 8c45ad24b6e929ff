//! The status of a group, as published to other threads.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::{Instant as _, RaftMetrics, ServerState};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::limits::FEW_ENTRIES;
use crate::raft_log::SharedLog;
use crate::runtime::sleep_aligned;
use crate::state_machine_adapter::Raft;
use crate::types::Types;

/// The least time between two publications of counters that change with each entry. Changes of the leader and of the
/// membership are published at once.
const STATUS_EVERY: Duration = Duration::from_millis(25);

/// The role of a member in its group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// It has no vote: it is catching up, was removed, or has not yet learned the group's membership.
    #[default]
    Learner,
    /// It follows a leader, or waits for one.
    Follower,
    /// It stands for election.
    Candidate,
    /// It leads.
    Leader,
    /// It stopped, or failed.
    Stopped,
}

/// A group as one member sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// The role of this member.
    pub role: Role,
    /// The newest term that this member knows.
    pub term: u64,
    /// The leader of that term, if this member knows it.
    pub leader: Option<u64>,
    /// Index of the last entry in its log. The first entry of a group has index 0 and contains the membership.
    pub last: u64,
    /// Index of the last entry that it knows to be committed.
    pub committed: u64,
    /// Index of the last entry that its state machine applied.
    pub applied: u64,
    /// Size of its log, in bytes.
    pub log_bytes: usize,
    /// The members of the group, by id. Empty until the group is bootstrapped, or until this member learns of the membership.
    pub members: Arc<[MemberStatus]>,
    /// Whether a membership change is in progress.
    pub changing: bool,
    /// When a majority last confirmed this leader; only a leader knows.
    quorum_acked: Option<Instant>,
}

/// A member of a group as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// Its node id.
    pub id: u64,
    /// Its address.
    pub address: Arc<str>,
    /// Whether it votes. A learner only receives entries.
    pub voter: bool,
    /// Index of the last entry that it is known to hold; only a leader knows. Also `None` if it needs a snapshot for a few long
    /// entries, because its index would make it seem up to date.
    pub matched: Option<u64>,
}

impl Status {
    /// Time since a majority last confirmed this leader; `None` if it does not lead or never was.
    pub fn since_quorum(&self) -> Option<Duration> {
        self.quorum_acked.map(|moment| moment.elapsed())
    }

    /// Returns the ids of the voters.
    pub fn voters(&self) -> impl Iterator<Item = u64> + '_ {
        let voters = self.members.iter().filter(|member| member.voter);
        voters.map(|member| member.id)
    }

    /// Returns the status without the time of the last heartbeat.
    fn without_heartbeats(&self) -> Self {
        Self {
            quorum_acked: None,
            ..self.clone()
        }
    }

    fn of(metrics: &RaftMetrics<Types>, log_bytes: usize) -> Self {
        Self {
            role: match metrics.state {
                _ if metrics.running_state.is_err() => Role::Stopped,
                ServerState::Learner => Role::Learner,
                ServerState::Follower => Role::Follower,
                ServerState::Candidate => Role::Candidate,
                ServerState::Leader => Role::Leader,
                ServerState::Shutdown => Role::Stopped,
            },
            term: metrics.current_term,
            leader: metrics.current_leader,
            last: metrics.last_log_index.unwrap_or(0),
            committed: metrics.local_committed.map_or(0, |id| id.index),
            applied: metrics.last_applied.map_or(0, |id| id.index),
            log_bytes,
            members: members(metrics),
            changing: metrics.membership_config != metrics.committed_membership_config
                || metrics
                    .membership_config
                    .membership()
                    .get_joint_config()
                    .len()
                    > 1,
            quorum_acked: metrics
                .last_quorum_acked
                .and_then(|moment| Instant::now().checked_sub(moment.elapsed())),
        }
    }
}

fn members(metrics: &RaftMetrics<Types>) -> Arc<[MemberStatus]> {
    let membership = metrics.membership_config.membership();
    let voters: Vec<u64> = membership.voter_ids().collect();
    let purged = metrics.purged.map_or(0, |id| id.index);
    let last = metrics.last_log_index.unwrap_or(0);
    let shows_lag = |matched: &u64| *matched >= purged || matched + FEW_ENTRIES < last;
    let nodes = membership.nodes().map(|(id, member)| MemberStatus {
        id: *id,
        address: Arc::clone(&member.address),
        voter: voters.contains(id),
        matched: matched(metrics, *id).filter(shows_lag),
    });
    nodes.collect()
}

/// Returns the index of the last entry that a member is known to have. Only a leader knows it.
pub(super) fn matched(metrics: &RaftMetrics<Types>, member: u64) -> Option<u64> {
    let replication = metrics.replication.as_ref()?;
    Some(replication.get(&member)?.as_ref()?.index)
}

/// Leaves out the one field that changes with each message from the leader.
fn without_leader_contact(metrics: &RaftServerMetrics<Types>) -> RaftServerMetrics<Types> {
    RaftServerMetrics {
        last_leader_contact: None,
        ..metrics.clone()
    }
}

/// Publishes openraft's metrics in `status` until the group stops.
pub(crate) async fn publish(
    raft: Raft,
    log: SharedLog,
    status: watch::Sender<Status>,
    mut each: impl FnMut(),
) {
    let (mut all, mut server) = (raft.metrics(), raft.server_metrics());
    loop {
        let now = Status::of(&all.borrow_watched(), log.bytes());
        let known = without_leader_contact(&server.borrow_watched());
        let stopped = now.role == Role::Stopped;
        // A heartbeat alone does not wake the receivers.
        status.send_if_modified(|published| {
            let has_changed = now.without_heartbeats() != published.without_heartbeats();
            *published = now;
            has_changed
        });
        each();
        if stopped || all.changed().await.is_err() {
            break;
        }
        let is_new = |metrics: &RaftServerMetrics<Types>| without_leader_contact(metrics) != known;
        tokio::select! {
            biased;
            changed = server.wait_until(is_new) => if changed.is_err() { break },
            () = sleep_aligned(STATUS_EVERY) => {}
        }
    }
    // A group that fails may close its channels before it has reported the failure.
    status.send_modify(|status| {
        status.role = Role::Stopped;
        if log.has_diverged() {
            // No caller should wait for entries that the other members do not have.
            (status.last, status.applied) = (0, 0);
        }
    });
}
