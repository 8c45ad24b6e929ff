//! Read indexes: a read that waits for its read index sees every write that was acknowledged before the read began.

use std::time::Duration;

#[cfg(any(test, feature = "mutants"))]
use batchkv_simulation::mutant::{self, Mutant};
#[cfg(any(test, feature = "mutants"))]
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{LinearizerOption, ReadPolicy};
use tokio::sync::mpsc;

use super::proposer::{ReadIndexReply, drain};
use crate::error::ReadError;
use crate::state_machine_adapter::Raft;
use crate::types::Types;

/// How a leader proves to a read that it still leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LeaderCheck {
    /// A majority confirms, after the read began, that this leader still leads. Relies on no clock.
    Confirm,
    /// The leader was confirmed so recently that no other can have been elected. Relies on monotonic clocks that run equally
    /// fast on all members.
    Lease,
}

/// Answers requests for read indexes. One confirmation is in progress at a time; requests that arrive meanwhile share the
/// next one.
#[derive(Clone)]
pub(crate) struct ReadIndexer {
    pub(crate) node: u64,
    pub(crate) raft: Raft,
    pub(crate) time_limit: Duration,
    /// The time after a confirmation in which no other leader can be elected.
    pub(crate) lease: Duration,
}

impl ReadIndexer {
    pub(crate) async fn run(
        self,
        policy: LeaderCheck,
        mut callers: mpsc::UnboundedReceiver<ReadIndexReply>,
    ) {
        while let Some(first) = callers.recv().await {
            let callers = drain(first, &mut callers);
            let point = self.point(policy).await;
            for caller in callers {
                let _caller_left = caller.send(point.clone());
            }
        }
    }

    async fn point(&self, policy: LeaderCheck) -> Result<u64, ReadError> {
        #[cfg(any(test, feature = "mutants"))]
        if mutant::is(Mutant::UnconfirmedRead) {
            return self.point_without_confirmation();
        }
        let policy = match policy {
            LeaderCheck::Confirm => ReadPolicy::ReadIndex.into(),
            // Uses the shortest lease of all members: a slow disk only makes a member's own lease longer.
            LeaderCheck::Lease => {
                LinearizerOption::new(Some(self.lease), false).with_wait_timeout(Duration::ZERO)
            }
        };
        let linearizer = self.raft.get_read_linearizer(policy);
        match tokio::time::timeout(self.time_limit, linearizer).await {
            Ok(Ok(linearizer)) => Ok(linearizer.read_log_id().index()),
            Ok(Err(RaftError::APIError(error))) => Err(self.refused(&error)),
            Ok(Err(RaftError::Fatal(_))) => Err(ReadError::Stopped),
            Err(_elapsed) => Err(ReadError::NoQuorum),
        }
    }

    fn refused(&self, error: &LinearizableReadError<Types>) -> ReadError {
        match error {
            LinearizableReadError::ForwardToLeader(to) if to.leader_id != Some(self.node) => {
                ReadError::NotLeader {
                    leader: to.leader_id,
                }
            }
            LinearizableReadError::ForwardToLeader(_)
            | LinearizableReadError::QuorumNotEnough(_) => ReadError::NoQuorum,
        }
    }

    /// A deliberate fault for tests: a member that believes that it leads answers with its applied index, without
    /// confirmation.
    #[cfg(any(test, feature = "mutants"))]
    fn point_without_confirmation(&self) -> Result<u64, ReadError> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state.is_leader() {
            Ok(metrics.last_applied.map_or(0, |id| id.index))
        } else {
            Err(ReadError::NotLeader {
                leader: metrics.current_leader,
            })
        }
    }
}
