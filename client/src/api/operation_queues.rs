//! Finds the [queue](crate::api::operation_queue) of a single operation, by its kind and its destination.

use crate::api::operation_queue::OperationQueue;
use crate::routing::routing_table::RoutingTable;
use std::sync::Arc;

/// Operations of one kind travel together. Writes would delay reads, and a group has versions or none.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    Get,
    GetWithVersion,
    /// A put or a delete.
    Put,
    PutIf,
    /// Updates that need the role `read`, the role `write`, or both.
    ReadingUpdate,
    WritingUpdate,
    Update,
}

impl Kind {
    pub(crate) fn only_reads(self) -> bool {
        matches!(self, Self::Get | Self::GetWithVersion | Self::ReadingUpdate)
    }
}

/// Rounded up to a power of two.
const KINDS: usize = 8;

/// The queues of a client: one for each kind and each server.
#[derive(Debug)]
pub(crate) struct OperationQueues {
    queues: Box<[Arc<OperationQueue>]>,
}

impl OperationQueues {
    pub(crate) fn new(routes: &RoutingTable) -> Self {
        let queues = routes.live().partitioning().partitions() as usize * KINDS;
        Self {
            queues: (0..queues).map(|_| Arc::default()).collect(),
        }
    }

    pub(crate) fn queue(
        &self,
        routes: &RoutingTable,
        key: &[u8],
        kind: Kind,
    ) -> &Arc<OperationQueue> {
        let partition = routes.live().partition_of(key);
        let known = routes.live().ownership(partition);
        let destination = known.map_or(partition, |known| known.owner);
        // The number of queues is a power of two. If two servers share one, their operations still reach the right server.
        &self.queues[(destination as usize * KINDS + kind as usize) & (self.queues.len() - 1)]
    }
}
