//! The memory for the long values with which a group that writes is answered.
//!
//! Such an answer cannot be withheld and produced again, as that of a read can. So its request waits for a turn before it is proposed.
//! Afterwards each replica remembers the answer for a resend, until the client's next write or a release by the leader.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use batchkv_cluster::{GroupRefusal, ProposalAnswer, WriteOutcome};
use batchkv_protocol::Key;
use batchkv_protocol::record::Effect;
use batchkv_store::Exportable;

use super::{ReplicatedPartition, ReplicatedShared};
use crate::executor::Group;
use crate::executor::answer_limit::{SHORT_BYTES_MAX, returns_value};

/// Only this many operations of a group are looked up, because each lookup copies a value.
const LOOKUPS_MAX: usize = 4;

impl<E: Exportable> ReplicatedShared<E> {
    /// See [`Executor::returned_bytes`](crate::executor::Executor::returned_bytes). The records may change until the group is applied.
    pub(super) fn returned_bytes(&self, group: &Group<'_>) -> usize {
        let partition = group.header.partition;
        let longest = self
            .groups
            .with(partition, |it| it.replica.value_bytes_max());
        if longest.unwrap_or(0) <= SHORT_BYTES_MAX || !group.writes() {
            return 0;
        }
        let slot = self.slots.of(partition);
        let returning = group.operations().filter(returns_value).take(LOOKUPS_MAX);
        returning.map(|it| self.value_bytes(slot, it.key())).sum()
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
            ProposalAnswer::Applied(outcomes) => outcomes.iter().any(WriteOutcome::is_long),
            // A former leader may have left a full table.
            ProposalAnswer::Refused(reason) => *reason == GroupRefusal::Full,
            ProposalAnswer::Opened { .. } | ProposalAnswer::Unknown => false,
        };
        if !is_due || self.is_releasing.swap(true, Relaxed) {
            return;
        }
        let partition = Arc::clone(self);
        self.shared.runtime.spawn(async move {
            let Self { number, shared, .. } = &*partition;
            let max_bytes = shared.room.own().map(|own| own.max_bytes);
            if let Err(error) = shared.groups.release_outcomes(*number, max_bytes).await {
                // The next long answer starts another task, here or at the next leader.
                tracing::debug!("the release of outcomes in partition {number} has ended: {error}");
            }
            partition.is_releasing.store(false, Relaxed);
        });
    }
}
