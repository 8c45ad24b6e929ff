//! One group on one node: openraft's core and the tasks around it.
//!
//! ```text
//!  callers, any thread                      consensus thread
//!  GroupHandle::propose     --------------> proposer          batches -> openraft -> log, peers
//!  GroupHandle::read_point  --------------> read_index        one confirmation for all waiting callers
//!  GroupHandle::wait_held   --------------> full_replication  until every voter has an entry
//!  GroupHandle::set_voters … -------------> membership        one change at a time
//!  answer                   <-------------- state machine     applies committed entries, in log order
//!  GroupHandle::status      <-------------- status, log_purge
//!                                           heartbeats, early_election
//! ```
//!
//! - The timers of all groups fire together.
//! - A group has one round in progress, and a second one if the first takes more than 5 ms.
//! - A proposal is bound to the term in which its caller accepted it. So a deposed leader appends nothing out of order.
//! - Members drop the entries that all of them have. The log in memory has about 512 KiB, and up to 32 MiB while a member lags.
//! - A new replica gets a snapshot, because the whole log is longer. Writes during the copy stay in the log, up to 64 MiB.
//! - Both limits are lower once the node's logs have used up their [pool](crate::log_pool).
//! - If a leader dies during a change of voters, the next leader finishes it.
//! - A member that restarts from its disk does not vote until every lease that it granted has expired.

mod checkpoint;
mod early_election;
mod eligibility;
mod full_replication;
mod handle;
mod heartbeats;
mod last_contact;
mod lease_renewal;
mod log_purge;
mod membership;
mod proposer;
mod read_index;
mod rpc_handler;
mod status;

use std::marker::PhantomData;
use std::rc::Rc;
use std::time::Duration;

#[cfg(feature = "mutants")]
use batchkv_simulation::mutant::{self, Mutant};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use openraft::EntryPayload;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::config::Config;
use crate::dyn_state_machine::DynStateMachine;
use crate::error::StartError;
use crate::journal::{CheckpointBlocks, GroupCopy, GroupJournal, PersistentState};
use crate::raft_log::SharedLog;
use crate::raft_network::PeerFactory;
use crate::rpc::Rpc;
use crate::single_voter::SingleVoterTerm;
use crate::state_machine::{CommittedEntry, Proposal, StateMachine};
use crate::state_machine_adapter::{self, Raft, StateMachineAdapter, WaitingRounds};
use crate::task;
use crate::types::FormerState;

pub use handle::GroupHandle;
#[cfg(test)]
pub(crate) use log_purge::KEEPS_ALL;
pub use read_index::LeaderCheck;
pub use status::{MemberStatus, Role, Status};

use eligibility::PeerQuery;
use handle::HandleReceivers;
use last_contact::LastContact;
use proposer::Proposer;
use read_index::ReadIndexer;
use rpc_handler::GroupRpcHandler;

/// A running group on this thread.
pub(crate) struct RunningGroup {
    raft: Raft,
    log: SharedLog,
    tickets: WaitingRounds,
    tasks: Vec<JoinHandle<()>>,
    rpc: Rc<Rpc>,
    group: u32,
}

/// The parameters for starting a group.
pub(crate) struct GroupStart {
    pub(crate) node: u64,
    pub(crate) group: u32,
    pub(crate) config: Config,
    /// The duration of a sync on the node's disk.
    pub(crate) sync_time: Duration,
}

impl GroupStart {
    pub(crate) fn new(node: u64, group: u32, config: Config) -> Self {
        Self {
            node,
            group,
            config,
            sync_time: Duration::ZERO,
        }
    }
}

/// Starts a group from its recovered state, with its journal if it has one. `ends` are the receivers of its handle's
/// channels. The future is boxed, so that openraft's core is compiled with this crate and not with each crate that starts a
/// group.
pub(crate) fn start<'a>(
    rpc: &'a Rc<Rpc>,
    start: (GroupStart, Box<dyn DynStateMachine>),
    persistent: (PersistentState, Option<GroupJournal>),
    ends: HandleReceivers,
) -> LocalBoxFuture<'a, Result<RunningGroup, StartError>> {
    begin(rpc, start, persistent, ends).boxed_local()
}

async fn begin(
    rpc: &Rc<Rpc>,
    (start, machine): (GroupStart, Box<dyn DynStateMachine>),
    (persistent, journal): (PersistentState, Option<GroupJournal>),
    ends: HandleReceivers,
) -> Result<RunningGroup, StartError> {
    let GroupStart {
        node,
        group,
        config,
        sync_time,
    } = start;
    let lease = config.election_max;
    let config = config.with_sync_time(sync_time);
    let time_limit = config.election_max;
    let tickets = WaitingRounds::default();
    let waiting = Rc::clone(&tickets);
    let appended = move |ticket| state_machine_adapter::appended(&waiting, ticket);
    let (had, recovers) = (persistent.had, persistent.has_forgotten);
    #[cfg(feature = "mutants")]
    let recovers = recovers && !mutant::is(Mutant::ForgetfulVoter);
    let votes = persistent.vote.is_none() && !recovers;
    let position = (persistent.time_millis, persistent.meta.clone());
    let voter = (node, ends.single_voter.clone());
    let log = SharedLog::new(voter, persistent, journal, rpc.log_pool.clone(), appended);
    let is_paused = Rc::default();
    let peers = PeerFactory {
        rpc: Rc::clone(rpc),
        group,
        node,
        time_limit,
        log: log.clone(),
        config: config.clone(),
        is_paused: Rc::clone(&is_paused),
    };
    let adapter = StateMachineAdapter::new(
        (machine, position),
        log.clone(),
        Rc::clone(&tickets),
        ends.applied.clone(),
    );
    let openraft = config.openraft(group, votes)?;
    let raft = Raft::new(node, openraft, peers, log.clone(), adapter).await;
    let raft = raft.map_err(|error| StartError::Config(error.to_string()))?;
    let last_contact = &ends.last_contact;
    let former = (had, recovers);
    let member = GroupRpcHandler::new((&raft, &log), rpc, group, last_contact, votes, former);
    rpc.open(group, Rc::clone(&member) as Rc<dyn crate::rpc::RpcHandler>);
    let proposer = Proposer {
        node,
        raft: raft.clone(),
        log: log.clone(),
        tickets: Rc::clone(&tickets),
        time_limit: config.propose_timeout,
        lease: config.election_max,
    };
    let reads = ReadIndexer {
        node,
        raft: raft.clone(),
        time_limit,
        lease,
    };
    let beating = heartbeats::run(
        group,
        raft.clone(),
        ends.status.subscribe(),
        config.clone(),
        is_paused,
    );
    let mut tasks = spawn_tasks((member, rpc, group), config, proposer, reads, ends);
    tasks.push(task::spawn(beating));
    Ok(RunningGroup {
        raft,
        log,
        tickets,
        tasks,
        rpc: Rc::clone(rpc),
        group,
    })
}

/// Spawns the tasks beside openraft's core: one for each channel of the handle, and the background tasks.
fn spawn_tasks(
    (member, rpc, group): (Rc<GroupRpcHandler>, &Rc<Rpc>, u32),
    config: Config,
    proposer: Proposer,
    reads: ReadIndexer,
    ends: HandleReceivers,
) -> Vec<JoinHandle<()>> {
    let (raft, log) = (member.raft.clone(), member.log.clone());
    let (node, time_limit) = (proposer.node, config.election_max);
    let purging =
        log_purge::keep_bounded(raft.clone(), log.clone(), config, ends.applied.subscribe());
    let finishing = membership::finish_begun(raft.clone(), ends.status.subscribe(), time_limit);
    let query = PeerQuery {
        rpc: Rc::clone(rpc),
        group,
        node,
        lease: time_limit,
    };
    let candidate = Rc::clone(&member);
    let electing = async move {
        eligibility::restore(&candidate, &query).await;
        early_election::run(&candidate, &query).await;
    };
    let publishing = status::publish(raft.clone(), log, ends.status, move || {
        member.receiver.expire_idle();
    });
    vec![
        task::spawn(electing),
        task::spawn(proposer.run(ends.submissions)),
        task::spawn(reads.clone().run(LeaderCheck::Confirm, ends.confirms)),
        task::spawn(reads.run(LeaderCheck::Lease, ends.leases)),
        task::spawn(full_replication::run(raft.clone(), ends.holders)),
        task::spawn(membership::run(raft, (node, time_limit), ends.changes)),
        task::spawn(finishing),
        task::spawn(purging),
        task::spawn(publishing),
    ]
}

impl RunningGroup {
    /// Stops the group on this node. Waiting callers get an error that the outcome is unknown. If the member has left the
    /// group, returns the state that must be remembered.
    pub(crate) async fn stop(self) -> Option<FormerState> {
        self.rpc.unregister(self.group);
        for task in &self.tasks {
            task.abort();
        }
        let _already_stopped = self.raft.shutdown().await;
        proposer::give_up_all(&self.tickets);
        self.log.left()
    }

    /// Returns the proposals in the log after the last applied entry. They may have been committed.
    pub(crate) fn unapplied(&self) -> Vec<CommittedEntry<()>> {
        let applied = self.raft.metrics().borrow_watched().last_applied;
        let (_, _, entries) = self.log.state_after(applied);
        let proposed = entries.into_iter().filter_map(|entry| match entry.payload {
            EntryPayload::Normal(round) => Some(CommittedEntry {
                index: entry.log_id.index,
                term: entry.log_id.leader_id.term,
                time_millis: round.time_millis,
                proposals: { round.proposals.iter() }
                    .map(|bytes| Proposal {
                        bytes: bytes.clone(),
                        context: None,
                    })
                    .collect(),
            }),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
        proposed.collect()
    }

    /// Writes the group into a checkpoint of the node.
    pub(crate) fn copy(&self, blocks: CheckpointBlocks) -> GroupCopy {
        checkpoint::copy(self.raft.clone(), self.log.clone(), blocks).boxed_local()
    }
}

/// Creates the channels between a group's handle and its tasks.
pub(crate) fn channels<S: StateMachine>(
    node: u64,
    group: u32,
) -> (GroupHandle<S>, HandleReceivers) {
    let (submit, submissions) = mpsc::unbounded_channel();
    let (confirm, confirms) = mpsc::unbounded_channel();
    let (lease, leases) = mpsc::unbounded_channel();
    let (hold, holders) = mpsc::unbounded_channel();
    let (change, changes) = mpsc::unbounded_channel();
    let (applied, applied_seen) = watch::channel(0);
    let (status, status_seen) = watch::channel(Status::default());
    let (last_contact, single_voter) = (LastContact::now(), SingleVoterTerm::default());
    let handle = GroupHandle {
        machine: PhantomData,
        node,
        group,
        submit,
        confirm,
        lease,
        hold,
        change,
        waiting_bytes: Default::default(),
        applied: applied_seen,
        status: status_seen,
        last_contact: last_contact.clone(),
        single_voter: single_voter.clone(),
    };
    let ends = HandleReceivers {
        submissions,
        confirms,
        leases,
        holders,
        changes,
        applied,
        status,
        last_contact,
        single_voter,
    };
    (handle, ends)
}
