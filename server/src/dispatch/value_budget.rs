//! Bounds the values that a member awaits from leaders. Each of them may have the greatest length.
//!
//! A batch takes its permits from a common budget, but never waits for that: reads of an unavailable partition can hold all of it.
//! If the common budget is used up, each partition's operations wait for a budget of their own partition.

use std::collections::BTreeMap;

use batchkv_client::Batch;
use batchkv_protocol::Partitioning;
use batchkv_protocol::limits::VALUE_BYTES_MAX;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::plan;

/// The common budget. Those of the partitions together are as large.
const VALUES_MAX: usize = (1 << 30) / VALUE_BYTES_MAX;

pub(super) struct ValueBudget {
    partitioning: Partitioning,
    common: Semaphore,
    of_partitions: Box<[Semaphore]>,
    partition_values_max: usize,
}

/// The operations of a batch on one partition.
#[derive(Default)]
pub(super) struct BatchPart {
    /// The index of each in the whole batch.
    pub(super) indexes: Vec<usize>,
    pub(super) batch: Batch,
}

impl ValueBudget {
    pub(super) fn new(partitioning: Partitioning) -> Self {
        let partitions = partitioning.partitions() as usize;
        let partition_values_max = VALUES_MAX.div_ceil(partitions);
        Self {
            partitioning,
            common: Semaphore::new(VALUES_MAX),
            of_partitions: (0..partitions)
                .map(|_| Semaphore::new(partition_values_max))
                .collect(),
            partition_values_max,
        }
    }

    /// `None` if the common budget is used up.
    pub(super) fn try_common(&self, values: usize) -> Option<SemaphorePermit<'_>> {
        self.common
            .try_acquire_many(values.min(VALUES_MAX) as u32)
            .ok()
    }

    /// Waits until the partition's budget allows the values of `batch`. A larger batch takes the whole budget.
    pub(super) async fn of_partition(&self, partition: u32, batch: &Batch) -> SemaphorePermit<'_> {
        let values = plan::values(batch).min(self.partition_values_max);
        let permits = self.of_partitions[partition as usize].acquire_many(values as u32);
        permits.await.expect("the semaphore is never closed")
    }

    pub(super) fn split(&self, batch: Batch) -> BTreeMap<u32, BatchPart> {
        let mut parts = BTreeMap::<u32, BatchPart>::new();
        for index in 0..batch.len() {
            let operation = batch.operation(index);
            let part = parts
                .entry(self.partitioning.of(operation.key()))
                .or_default();
            part.indexes.push(index);
            if batch.len() == 1 {
                // A copy of the operation would not ask for a version, which only single operations do.
                part.batch = batch;
                break;
            }
            plan::forward(&mut part.batch, &operation);
        }
        parts
    }
}
