//! Consistency check: compares replicas while clients write, by means of a marker in the partition's log.
//!
//! Replicas are equal at the same log entry, but at any given time each one has applied a different number of entries.
//! So each replica stores its digest at the marker, until the next marker. A new marker is needed if the digest was
//! already replaced, or if the replica was copied from a state after the marker.

use super::Node;
use super::admin::refused;
use super::local_groups::LocalGroup;
use crate::proposal::Proposal;
use crate::state_machines::ProposalContext;
use batchkv_consensus::LeaderCheck;
use batchkv_protocol::operator::{Digest, OperatorAnswer};
use batchkv_store::Exportable;
use std::time::Duration;
use tokio::time::timeout;

/// How long a replica may take to reach a marker.
const MARK_TIMEOUT: Duration = Duration::from_secs(10);

/// The entry with which a request for a digest asks the leader only for its number of records. That needs no marker and reads
/// no record. No marker is at this entry.
pub const COUNT_ONLY: u64 = 0;

impl<E: Exportable, P: ProposalContext> Node<E, P> {
    /// Writes a consistency marker to the log of a partition that this server leads.
    pub(super) async fn mark(&self, partition: u32) -> OperatorAnswer {
        let group = match self.group_as_leader(partition) {
            Ok(group) => group,
            Err(answer) => return *answer,
        };
        let mark = match Proposal::ConsistencyMarker.encode() {
            Ok(mark) => mark,
            Err(error) => return refused(error.to_string()),
        };
        if let Err(error) = group.propose(mark.into(), None).await {
            return refused(error.to_string());
        }
        match self.marked(partition).await {
            Some(digest) => OperatorAnswer::Marked {
                entry: digest.applied,
            },
            None => refused(format!("partition {partition} has just left this server")),
        }
    }

    async fn marked(&self, partition: u32) -> Option<Digest> {
        let watch = |running: &LocalGroup<E, P>| running.replica.clone();
        let replica = self.shared.groups.with(partition, watch)?;
        replica.marked().await
    }

    /// The number of records of a partition that this server leads, after all acknowledged writes.
    async fn count(&self, partition: u32) -> OperatorAnswer {
        let group = match self.group_as_leader(partition) {
            Ok(group) => group,
            Err(answer) => return *answer,
        };
        let applied = match group.read_point(LeaderCheck::Confirm).await {
            Ok(point) => group.wait_applied(point).await,
            Err(error) => Err(error),
        };
        match applied {
            Ok(()) => OperatorAnswer::Digest(Digest {
                records: self.engine().records(self.slots().of(partition)),
                ..Digest::default()
            }),
            Err(error) => refused(error.to_string()),
        }
    }

    /// The digest of this server's replica at the marker `entry`, once the replica has applied it.
    pub(super) async fn digest_at(&self, partition: u32, entry: u64) -> OperatorAnswer {
        if entry == COUNT_ONLY {
            return self.count(partition).await;
        }
        let Some(group) = self.shared.groups.of(partition) else {
            return refused(format!("partition {partition} is not on this server"));
        };
        if !matches!(
            timeout(MARK_TIMEOUT, group.wait_applied(entry)).await,
            Ok(Ok(()))
        ) {
            return refused(format!(
                "the replica of partition {partition} has not reached entry {entry}"
            ));
        }
        match self.marked(partition).await {
            Some(digest) if digest.applied == entry => OperatorAnswer::Digest(digest),
            _ => refused(format!(
                "the replica of partition {partition} was copied, or got a new marker, after entry {entry}"
            )),
        }
    }
}
