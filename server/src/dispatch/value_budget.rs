//! Bounds the values that a member awaits from leaders. Each of them may have the greatest length.
//!
//! A batch takes its permits from a common budget, but never waits for that: reads of an unavailable partition can hold all of it.
//! If the common budget is used up, each partition's operations wait for a budget of their own partition.
//!
//! A value takes one permit. A fetched one that is expected to be long takes more, so that reads fit into a small container.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use batchkv_client::Batch;
use batchkv_client::internal::DEADLINE;
use batchkv_protocol::Partitioning;
use batchkv_protocol::limits::VALUE_BYTES_MAX;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::length_estimate::LengthEstimate;
use super::plan;

/// The common budget. Those of the partitions together are as large.
const VALUES_MAX: usize = (1 << 30) / VALUE_BYTES_MAX;
/// For fetched values, the common budget stands for one part in this many of the connections' memory.
const FETCHED_PART: u64 = 4;
/// The common budget suffices for at least this many fetches.
const FETCHES_MIN: usize = 4;

pub(super) struct ValueBudget {
    permit_bytes: usize,
    pub(super) value_estimate: LengthEstimate,
    partitioning: Partitioning,
    common: Semaphore,
    of_partitions: Box<[PartitionBudget]>,
    partition_values_max: usize,
}

struct PartitionBudget {
    permits: Semaphore,
    /// Number of batches that had permits of this budget, and were answered.
    answered: AtomicU64,
}

/// The values that a batch may return.
#[derive(Clone, Copy)]
pub(super) struct AwaitedValues {
    pub(super) count: usize,
    /// The expected length of each, or 0 without an estimate.
    pub(super) bytes_each: usize,
}

/// The operations of a batch on one partition.
#[derive(Default)]
pub(super) struct BatchPart {
    /// The index of each in the whole batch.
    pub(super) indexes: Vec<usize>,
    pub(super) batch: Batch,
}

impl ValueBudget {
    pub(super) fn new(partitioning: Partitioning, buffer_bytes_max: u64) -> Self {
        let partitions = partitioning.partitions() as usize;
        let partition_values_max = VALUES_MAX.div_ceil(partitions);
        Self {
            permit_bytes: ((buffer_bytes_max / FETCHED_PART) as usize / VALUES_MAX).max(1),
            value_estimate: LengthEstimate::default(),
            partitioning,
            common: Semaphore::new(VALUES_MAX),
            of_partitions: (0..partitions)
                .map(|_| PartitionBudget {
                    permits: Semaphore::new(partition_values_max),
                    answered: AtomicU64::new(0),
                })
                .collect(),
            partition_values_max,
        }
    }

    /// The most values of this length that one batch should fetch.
    pub(super) fn fetched_values_max(&self, bytes_each: usize) -> usize {
        (VALUES_MAX / FETCHES_MIN * self.permit_bytes / bytes_each.max(1)).max(1)
    }

    fn permits(&self, count: usize, bytes_each: usize) -> usize {
        count * bytes_each.div_ceil(self.permit_bytes).max(1)
    }

    /// `None` if the common budget is used up.
    pub(super) fn try_common(&self, values: AwaitedValues) -> Option<SemaphorePermit<'_>> {
        let permits = self.permits(values.count, values.bytes_each);
        self.common
            .try_acquire_many(permits.min(VALUES_MAX) as u32)
            .ok()
    }

    /// Waits until the partition's budget allows the values of `batch`. A larger batch takes the whole budget.
    /// At each timeout it returns `None` if the partition has answered nothing meanwhile, or if the caller has gone.
    pub(super) async fn of_partition(
        &self,
        partition: u32,
        batch: &Batch,
        bytes_each: usize,
        is_awaited: impl Fn() -> bool,
    ) -> Option<SemaphorePermit<'_>> {
        let count = self
            .permits(plan::values(batch), bytes_each)
            .min(self.partition_values_max);
        let budget = &self.of_partitions[partition as usize];
        let mut permits = pin!(budget.permits.acquire_many(count as u32));
        loop {
            let answered = budget.answered.load(Relaxed);
            if let Ok(permits) = timeout(DEADLINE, &mut permits).await {
                return Some(permits.expect("the semaphore is never closed"));
            }
            if budget.answered.load(Relaxed) == answered || !is_awaited() {
                return None;
            }
        }
    }

    /// Records that the partition has answered a batch. This extends the timeout of the batches that wait for its budget.
    pub(super) fn count_answered(&self, partition: u32) {
        let budget = &self.of_partitions[partition as usize];
        budget.answered.fetch_add(1, Relaxed);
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

#[cfg(test)]
mod tests {
    use batchkv_protocol::PartitionMap;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_batch_waits_as_long_as_it_is_awaited_and_its_partition_answers() {
        let budget = ValueBudget::new(PartitionMap::fixed(1, 1).unwrap().partitioning(), 1 << 20);
        let mut batch = Batch::new();
        batch.get(b"long").unwrap();
        let whole_budget =
            |is_awaited| budget.of_partition(0, &batch, VALUE_BYTES_MAX, move || is_awaited);
        let first = whole_budget(true).await;
        let answer_slowly = async {
            for _ in 0..5 {
                sleep(DEADLINE * 2 / 3).await;
                budget.count_answered(0);
            }
            drop(first);
        };
        let (abandoned, second, ()) =
            tokio::join!(biased; whole_budget(false), whole_budget(true), answer_slowly);
        assert!(abandoned.is_none());
        assert!(second.is_some());
        let began = Instant::now();
        assert!(whole_budget(true).await.is_none());
        assert!(began.elapsed() < 2 * DEADLINE);
    }
}
