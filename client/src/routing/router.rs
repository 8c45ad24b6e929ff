//! Routing: splits a batch into requests to servers, and orders the operations in them.

use crate::api::answers::RequestOutcomes;
use crate::api::batch::Batch;
use crate::routing::grouping::Grouping;
use crate::routing::routed_operation::{RoutedOperation, write_gets};
use crate::wire::operation_kind::AnswerMismatch;
use crate::wire::pipelined_request::{LostRequest, PipelinedRequest};
use batchkv_protocol::limits::OPERATIONS_PER_REQUEST_MAX;
use batchkv_protocol::{Answer, AnswerFrame, PartitionMap, RequestWriter};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The owners of partitions at one moment, and the order in which partitions are sent.
#[derive(Debug)]
pub(crate) struct RoutingPlan {
    map: PartitionMap,
    /// The rank of each partition when all are sorted by owner, then by number. Batches are sorted by it, so that the
    /// operations of one server, and of one partition, stand together.
    ranks: Vec<u16>,
    /// The range of ranks of each server's partitions.
    server_ranks: Vec<Range<usize>>,
}

/// A batch with its operations in send order.
#[derive(Debug)]
pub(crate) struct RoutedBatch {
    plan: Arc<RoutingPlan>,
    pub(crate) batch: Arc<Batch>,
    /// The places of the partitions' ranks; `None` if there is only one partition.
    grouping: Option<Grouping>,
    /// The operations in send order.
    order: Vec<RoutedOperation>,
}

impl RoutingPlan {
    pub(crate) fn new(map: PartitionMap) -> Self {
        let owner_of = |partition: u32| map.partitions()[partition as usize].owner;
        let mut sorted: Vec<u32> = (0..map.partitions().len() as u32).collect();
        sorted.sort_by_key(|&partition| owner_of(partition));
        let mut ranks = vec![0; sorted.len()];
        for (rank, &partition) in (0..).zip(&sorted) {
            ranks[partition as usize] = rank;
        }
        let server_ranks = (0..map.servers())
            .map(|server| {
                let start = sorted.partition_point(|&partition| owner_of(partition) < server);
                let end = sorted.partition_point(|&partition| owner_of(partition) <= server);
                start..end
            })
            .collect();
        Self {
            map,
            ranks,
            server_ranks,
        }
    }

    /// The servers that own at least one partition.
    pub(crate) fn owners(&self) -> impl Iterator<Item = u32> {
        let ranks = (0..).zip(&self.server_ranks);
        ranks.filter_map(|(server, ranks)| (!ranks.is_empty()).then_some(server))
    }

    /// Puts `operations` of the batch into send order. They are given as ascending indices.
    pub(crate) fn route(self: &Arc<Self>, batch: &Arc<Batch>, operations: &[u32]) -> RoutedBatch {
        if self.ranks.len() == 1 {
            let routed = operations
                .iter()
                .map(|&index| RoutedOperation::new(batch, index, 0));
            return self.routed(batch, None, routed.collect());
        }
        let partition = |&index: &u32| self.map.partition_of(batch.key(index as usize));
        let partitions: Vec<u32> = operations.iter().map(partition).collect();
        let rank = |&partition: &u32| self.ranks[partition as usize];
        let ranks: Vec<u16> = partitions.iter().map(rank).collect();
        let routed = |at| RoutedOperation::new(batch, operations[at], partitions[at]);
        let mut grouping = Grouping::default();
        let order = grouping.collect(&ranks, self.ranks.len(), routed);
        self.routed(batch, Some(grouping), order)
    }

    fn routed(
        self: &Arc<Self>,
        batch: &Arc<Batch>,
        grouping: Option<Grouping>,
        order: Vec<RoutedOperation>,
    ) -> RoutedBatch {
        RoutedBatch {
            plan: Arc::clone(self),
            batch: Arc::clone(batch),
            grouping,
            order,
        }
    }
}

impl RoutedBatch {
    /// The requests to `server`, as ranges of the send order. The client sends each after the answers to the one before, so
    /// that operations on the same key keep their order.
    pub(crate) fn requests(&self, server: u32) -> impl Iterator<Item = Range<usize>> + use<> {
        let ranks = &self.plan.server_ranks[server as usize];
        let (start, end) = match &self.grouping {
            _ if ranks.is_empty() => (0, 0),
            None => (0, self.order.len()),
            Some(grouping) => (
                grouping.range(ranks.start).start,
                grouping.range(ranks.end - 1).end,
            ),
        };
        (start..end)
            .step_by(OPERATIONS_PER_REQUEST_MAX)
            .map(move |at| at..end.min(at + OPERATIONS_PER_REQUEST_MAX))
    }

    /// The servers that own at least one partition according to the plan.
    pub(crate) fn owners(&self) -> impl Iterator<Item = u32> {
        self.plan.owners()
    }

    /// The operations of a range of the send order, as indices into the batch.
    pub(crate) fn indices(&self, range: Range<usize>) -> impl Iterator<Item = u32> {
        self.order[range].iter().map(|operation| operation.index)
    }
}

/// A request for a range of a routed batch, with the answers so far.
#[derive(Debug)]
pub(crate) struct BatchRequest {
    routed: Arc<RoutedBatch>,
    range: Range<usize>,
    reply: RequestOutcomes,
    done: oneshot::Sender<RequestOutcomes>,
}

impl BatchRequest {
    /// A request for `range` of the send order, and the receiver of its answers.
    pub(crate) fn new(
        routed: Arc<RoutedBatch>,
        range: Range<usize>,
    ) -> (Self, oneshot::Receiver<RequestOutcomes>) {
        let (done, answers) = oneshot::channel();
        let reply = RequestOutcomes::with_operations(range.len());
        let request = Self {
            routed,
            range,
            reply,
            done,
        };
        (request, answers)
    }

    /// The operations from `index` on.
    #[inline]
    fn operations_from(&self, index: usize) -> &[RoutedOperation] {
        &self.routed.order[self.range.clone()][index..]
    }
}

impl PipelinedRequest for BatchRequest {
    fn operations(&self) -> usize {
        self.range.len()
    }

    #[inline]
    fn write(&mut self, index: usize, frame: &mut RequestWriter<'_>) -> bool {
        let routed = &self.operations_from(index)[0];
        let (partition, index) = (routed.partition(), routed.index as usize);
        let batch = &self.routed.batch;
        let operation = batch.operation(index);
        let plan = &self.routed.plan;
        // The epoch of the plan, not the current one. Otherwise a server that refused the first part of a group, and then got
        // the partition back, would accept a later part.
        let epoch = plan.map.partitions()[partition as usize].epoch;
        match batch.scan_records(index) {
            None => frame.operation(partition, epoch, operation),
            Some(records) => frame.scan((partition, epoch), operation.key(), records),
        }
    }

    #[inline]
    fn write_some(&mut self, index: usize, frame: &mut RequestWriter<'_>) -> usize {
        match write_gets(&self.routed.batch, self.operations_from(index), frame) {
            0 => usize::from(self.write(index, frame)),
            gets => gets,
        }
    }

    #[inline]
    fn answer(&mut self, index: usize, answer: Answer<'_>) -> Result<(), AnswerMismatch> {
        self.operations_from(index)[0].kind.check(&answer)?;
        self.reply.take(index, answer);
        Ok(())
    }

    #[inline]
    fn take_values(&mut self, index: usize, frame: &mut AnswerFrame<'_>) -> usize {
        let operations = &self.routed.order[self.range.clone()][index..];
        let kinds = operations.iter().map(|it| it.kind);
        self.reply.take_values(index, kinds, frame)
    }

    fn answered(&mut self, _operations: usize) {}

    fn ended(mut self, outcome: Result<(), LostRequest>) {
        if let Err(lost) = outcome {
            self.reply.lose(lost.sent, lost.cause);
        }
        // The caller may have stopped waiting.
        let _ = self.done.send(self.reply);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn route(plan: &Arc<RoutingPlan>, batch: Batch) -> RoutedBatch {
        let operations: Vec<u32> = (0..batch.len() as u32).collect();
        plan.route(&Arc::new(batch), &operations)
    }

    proptest! {
        /// Every operation is in one request, and that request goes to the partition's owner. Operations of one partition
        /// stand together. Operations on the same key keep the order of the batch.
        #[test]
        fn every_operation_is_routed_once_to_its_owner_in_order(
            keys in prop::collection::vec(0..50_u8, 0..400),
            servers in 1..5_u32,
        ) {
            let map = PartitionMap::fixed(16, servers).unwrap();
            let mut batch = Batch::new();
            for key in &keys {
                batch.get(&[*key]).unwrap();
            }
            let routed = route(&Arc::new(RoutingPlan::new(map.clone())), batch);
            let mut seen = vec![false; keys.len()];
            let mut partitions = Vec::new();
            for server in 0..servers {
                for index in routed.requests(server).flat_map(|r| routed.indices(r)) {
                    let partition = map.partition_of(&[keys[index as usize]]);
                    prop_assert_eq!(map.ownership(partition).unwrap().owner, server);
                    let earlier = &keys[..index as usize];
                    for (earlier, _) in earlier.iter().zip(&seen).filter(|(_, seen)| !**seen) {
                        prop_assert_ne!(*earlier, keys[index as usize]);
                    }
                    prop_assert!(!std::mem::replace(&mut seen[index as usize], true));
                    partitions.push(partition);
                }
            }
            prop_assert!(seen.iter().all(|&seen| seen));
            partitions.dedup();
            let stretches = partitions.len();
            partitions.sort_unstable();
            partitions.dedup();
            prop_assert_eq!(stretches, partitions.len());
        }
    }

    #[test]
    fn a_server_without_partitions_and_an_empty_batch_get_no_requests() {
        let owner = |owner| batchkv_protocol::partition_map::Ownership { owner, epoch: 1 };
        let map = PartitionMap::new([owner(2), owner(0)].into()).unwrap();
        let plan = Arc::new(RoutingPlan::new(map));
        let mut batch = Batch::new();
        batch.get(b"a").unwrap();
        assert_eq!(route(&plan, batch).requests(1).count(), 0);
        assert_eq!(plan.owners().collect::<Vec<_>>(), [0, 2]);
        let empty = route(&plan, Batch::new());
        assert!((0..3).all(|server| empty.requests(server).count() == 0));
    }

    #[test]
    fn requests_hold_as_many_operations_as_are_allowed() {
        let map = PartitionMap::fixed(4, 1).unwrap();
        let mut batch = Batch::new();
        for _ in 0..2 * OPERATIONS_PER_REQUEST_MAX + 1 {
            batch.get(b"a").unwrap();
        }
        let routed = route(&Arc::new(RoutingPlan::new(map)), batch);
        let lengths: Vec<_> = routed.requests(0).map(|range| range.len()).collect();
        let max = OPERATIONS_PER_REQUEST_MAX;
        assert_eq!(lengths, [max, max, 1]);
    }
}
