//! The memory for the long values with which a group that writes is answered.
//!
//! Such an answer cannot be withheld and produced again, as that of a read can. So the connection finds memory for the expected
//! values before the group is proposed, and the proposal's [limits](ReturnLimits) keep the real ones within it.
//! Afterwards each replica remembers the answer for a resend, until the client's next write or a release by the leader.

use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire};

use batchkv_cluster::{GroupRefusal, ProposalAnswer, ReturnLimits, WriteOutcome};
use batchkv_protocol::limits::VALUE_BYTES_MAX;
use batchkv_protocol::{Answer, AnswerSink, Counters, GroupOptions, Operation, Position};
use batchkv_store::{CHUNK_OPERATIONS, ChunkOperation, Exportable, PlainOnly};

use super::{ReplicatedPartition, ReplicatedShared};
use crate::budget::answer_limit::returns_value;
use crate::budget::limits::SHORT_BYTES_MAX;
use crate::executor::Group;

/// The limits of a group with these options, whose values may have `total_bytes` together.
#[inline]
pub(super) fn return_limits(options: &GroupOptions, total_bytes: Option<usize>) -> ReturnLimits {
    ReturnLimits {
        each_bytes: options.value_bytes_max.map_or(u64::MAX, u64::from),
        total_bytes: total_bytes.map_or(u64::MAX, |bytes| bytes as u64),
    }
}

impl<E: Exportable> ReplicatedShared<E> {
    /// See [`Executor::returned_bytes`](crate::executor::Executor::returned_bytes). The records may change until the group is applied.
    pub(super) fn returned_bytes(&self, group: &Group<'_>) -> usize {
        if !group.writes() {
            return 0;
        }
        let returning = || group.operations().filter(returns_value);
        let count = returning().count();
        if count == 0 {
            return 0;
        }
        let partition = group.header.partition;
        let longest = self
            .groups
            .with(partition, |it| it.replica.value_bytes_max());
        let estimate = count * longest.unwrap_or(0);
        // A short estimate saves the lookups. A longer one could make short values wait for memory.
        if estimate <= SHORT_BYTES_MAX {
            return estimate;
        }
        let slot = self.slots.of(partition);
        let mut lengths = ValueLengths(0);
        let mut gets = Vec::with_capacity(count);
        for operation in returning() {
            match operation {
                Operation::List { .. } => lengths.0 += VALUE_BYTES_MAX,
                _ => gets.push(ChunkOperation::ungrouped(
                    0,
                    slot,
                    Operation::Get {
                        key: operation.key(),
                    },
                )),
            }
        }
        for chunk in gets.chunks(CHUNK_OPERATIONS) {
            // At the time 0 no record has expired.
            self.engine.apply_with(
                chunk,
                &mut lengths,
                &mut Counters::default(),
                &mut PlainOnly { now: 0 },
            );
        }
        lengths.0
    }
}

/// Adds up the lengths of values, and copies none.
struct ValueLengths(usize);

impl AnswerSink for ValueLengths {
    type Mark = usize;

    fn mark(&self) -> usize {
        self.0
    }

    fn rewind(&mut self, mark: usize) {
        self.0 = mark;
    }

    fn answer(&mut self, _: Position, answer: Answer<'_>) -> bool {
        if let Answer::Value(value) = answer {
            self.0 += value.len();
        }
        true
    }

    fn value(&mut self, _: Position, value_bytes: usize) -> Option<&mut [u8]> {
        self.0 += value_bytes;
        Some(&mut [])
    }

    fn refer(&mut self, _: u64) {}
}

impl<E: Exportable> ReplicatedPartition<E> {
    /// Starts a task that releases outcomes, if this answer shows that the partition may remember too much.
    pub(super) fn release_outcomes_after(self: &Arc<Self>, answer: &ProposalAnswer) {
        let is_due = match answer {
            ProposalAnswer::Applied(outcomes) => WriteOutcome::are_long(outcomes),
            // A former leader may have left a full table.
            ProposalAnswer::Refused(reason) => *reason == GroupRefusal::Full,
            ProposalAnswer::Opened { .. } | ProposalAnswer::Unknown => false,
        };
        if is_due && self.release_requests.fetch_add(1, AcqRel) == 0 {
            self.shared
                .runtime
                .spawn(Arc::clone(self).release_outcomes());
        }
    }

    async fn release_outcomes(self: Arc<Self>) {
        let Self { number, shared, .. } = &*self;
        loop {
            let requests = self.release_requests.load(Acquire);
            let max_bytes = shared.member_memory.own().map(|own| own.max_bytes);
            if let Err(error) = shared.groups.release_outcomes(*number, max_bytes).await {
                // The next long answer starts another task, here or at the next leader.
                tracing::debug!("the release of outcomes in partition {number} has ended: {error}");
            }
            if self.release_requests.fetch_sub(requests, AcqRel) == requests {
                return;
            }
        }
    }
}
