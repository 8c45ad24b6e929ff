//! Backup: snapshots of partitions for operators, and the version counter that a cluster needs when it is restored from
//! them.
//!
//! 1. A snapshot contains everything that was acknowledged before the request, and is the state at one entry of the
//!    partition's log.
//! 2. The operator reads it in chunks. Between chunks the server pauses, as it does when it copies partitions to
//!    members.
//! 3. A snapshot that is no longer read ends after a timeout: its operator is presumed gone.

use super::Node;
use super::admin::refused;
use crate::proposal::Proposal;
use crate::state_machines::ProposalContext;
use batchkv_consensus::LeaderCheck;
use batchkv_protocol::operator::OperatorAnswer;
use batchkv_store::Exportable;

impl<E: Exportable, P: ProposalContext> Node<E, P> {
    /// Begins a snapshot of a partition that this server leads.
    pub(super) async fn begin_snapshot(&self, partition: u32) -> OperatorAnswer {
        let group = match self.group_as_leader(partition) {
            Ok(group) => group,
            Err(answer) => return *answer,
        };
        // Earlier leaders may have acknowledged entries that are not applied here yet.
        let applied = match group.read_point(LeaderCheck::Confirm).await {
            Ok(point) => group.wait_applied(point).await,
            Err(error) => Err(error),
        };
        if let Err(error) = applied {
            return refused(error.to_string());
        }
        let replica = self
            .shared
            .groups
            .with(partition, |running| running.replica.clone());
        let snapshot = match replica {
            Some(replica) => replica.snapshot().await,
            None => None,
        };
        match snapshot {
            Some(snapshot) => OperatorAnswer::Snapshot {
                snapshot: self.shared.snapshots.open(snapshot),
            },
            None => refused(format!("partition {partition} has just left this server")),
        }
    }

    /// The next chunk of a snapshot that was begun on this server.
    pub(super) async fn next_chunk(&self, snapshot: u64) -> OperatorAnswer {
        match self.shared.snapshots.next(snapshot).await {
            Some(Some(chunk)) if chunk.is_empty() => refused(
                "the partition was written to faster than its snapshot was read, or has left this server"
                    .to_owned(),
            ),
            Some(chunk) => {
                let bytes = chunk.map(Vec::from).unwrap_or_default();
                let crc = crc32c::crc32c(&bytes);
                OperatorAnswer::Chunk { crc, bytes }
            }
            None => refused(format!("snapshot {snapshot} has ended: begin another")),
        }
    }

    /// Makes a partition that this server leads assign only versions above `version`, and above the time: see
    /// [`unused_versions`](crate::incarnation::unused_versions).
    pub(super) async fn raise_versions(&self, partition: u32, version: u64) -> OperatorAnswer {
        let group = match self.group_as_leader(partition) {
            Ok(group) => group,
            Err(answer) => return *answer,
        };
        let version = version.max(self.shared.wall_clock.unix_nanos());
        let raise = match (Proposal::RaiseVersions { version }).encode() {
            Ok(raise) => raise,
            Err(error) => return refused(error.to_string()),
        };
        match group.propose(raise.into(), None).await {
            Ok(_) => OperatorAnswer::Done,
            Err(error) => refused(error.to_string()),
        }
    }
}
