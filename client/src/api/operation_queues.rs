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

/// Rounded up to a power of two.
const KINDS: usize = 8;

/// The queues of a client: one for each kind and each destination.
#[derive(Debug)]
pub(crate) struct OperationQueues {
    queues: Box<[Arc<OperationQueue>]>,
    /// Whether a partition is the destination of writes. Otherwise a server is, and for reads, which share its confirmation.
    pub(super) by_partition: bool,
}

impl OperationQueues {
    pub(crate) fn new(routes: &RoutingTable, by_partition: bool) -> Self {
        let queues = routes.live().partitioning().partitions() as usize * KINDS;
        Self {
            queues: (0..queues).map(|_| Arc::default()).collect(),
            by_partition,
        }
    }

    pub(crate) fn queue(
        &self,
        routes: &RoutingTable,
        key: &[u8],
        kind: Kind,
    ) -> &Arc<OperationQueue> {
        let partition = routes.live().partition_of(key);
        let destination = match routes.live().ownership(partition) {
            Some(known)
                if !self.by_partition
                    || matches!(kind, Kind::Get | Kind::GetWithVersion | Kind::ReadingUpdate) =>
            {
                known.owner
            }
            _ => partition,
        };
        // The number of queues is a power of two. If two servers share one, their operations still reach the right server.
        &self.queues[(destination as usize * KINDS + kind as usize) & (self.queues.len() - 1)]
    }
}
