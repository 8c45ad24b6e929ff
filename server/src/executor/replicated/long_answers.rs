//! The memory for the long values with which a group that writes is answered.
//!
//! Such an answer cannot be withheld and produced again, as that of a read can.
//! So its request waits for a reservation before it is proposed.
//! Afterwards each replica remembers the answer for a resend, until the client's next write or a release by the leader.

use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire};

use batchkv_cluster::{GroupRefusal, ProposalAnswer, WriteOutcome};
use batchkv_protocol::Key;
use batchkv_protocol::record::Effect;
use batchkv_store::Exportable;

use super::{ReplicatedPartition, ReplicatedShared};
use crate::budget::answer_limit::{SHORT_BYTES_MAX, returns_value};
use crate::executor::Group;

/// Each lookup copies a value. So a group that returns more values than this is expected to return the partition's longest one.
const LOOKUPS_MAX: usize = 4;

impl<E: Exportable> ReplicatedShared<E> {
    /// See [`Executor::returned_bytes`](crate::executor::Executor::returned_bytes). The records may change until the group is applied.
    pub(super) fn returned_bytes(&self, group: &Group<'_>) -> usize {
        let partition = group.header.partition;
        let longest = self
            .groups
            .with(partition, |it| it.replica.value_bytes_max());
        let longest_bytes = longest.unwrap_or(0);
        if longest_bytes <= SHORT_BYTES_MAX || !group.writes() {
            return 0;
        }
        let returning = || group.operations().filter(returns_value);
        if returning().nth(LOOKUPS_MAX).is_some() {
            return longest_bytes;
        }
        let slot = self.slots.of(partition);
        returning().map(|it| self.value_bytes(slot, it.key())).sum()
    }

    fn value_bytes(&self, slot: u32, key: Key<'_>) -> usize {
        let mut bytes = 0;
        let _unchanged = self.engine.modify(slot, key, &mut Vec::new(), |stored| {
            bytes = stored.map_or(0, |record| record.value.len());
            Effect::Keep
        });
        bytes
    }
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
