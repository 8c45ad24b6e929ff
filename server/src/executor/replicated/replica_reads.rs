//! Linearizable reads at this member's replicas, whichever servers lead them.

use std::time::Duration;

use batchkv_cluster::node::LocalGroup;
use batchkv_cluster::versioned_values::Unversioned;
use batchkv_consensus::Role;
use batchkv_protocol::{AnswerSink, Counters};
#[cfg(feature = "mutants")]
use batchkv_simulation::mutant::{self, Mutant};
use batchkv_store::{ChunkOperation, Delegate, Exportable};
use tokio::time::{Instant, timeout_at};

use super::ReplicatedShared;
use crate::executor::confirmed_replicas::ConfirmedReplicas;

/// How long replicas may take to reach their read indexes. Then the leaders answer.
const APPLY_TIMEOUT: Duration = Duration::from_millis(250);

impl<E: Exportable> ReplicatedShared<E> {
    pub(super) fn generation(&self) -> u64 {
        self.groups.generation() + self.slots.generation()
    }

    /// See [`Executor::confirm`](crate::executor::Executor::confirm).
    pub(super) async fn confirm(&self, partitions: Vec<u32>) -> ConfirmedReplicas {
        let generation = self.generation();
        let group = |running: &LocalGroup<_, _>| {
            // With a full disk, a follower may never reach the read index.
            let is_stuck = self.disks.is_full() && running.handle.status().role != Role::Leader;
            (!running.replica.is_importing() && !is_stuck).then(|| running.handle.group())
        };
        let local = partitions
            .iter()
            .filter_map(|&partition| Some((partition, self.groups.with(partition, group)??)));
        let (partitions, groups): (Vec<_>, Vec<_>) = local.unzip();
        // With a time, all members know polls.
        let (Ok(now), Some(&last)) = (self.clock.now(), partitions.iter().max()) else {
            return ConfirmedReplicas::default();
        };
        let mut confirmed = ConfirmedReplicas {
            partitions: vec![None; last as usize + 1],
            generation,
            now,
        };
        let points = self.poller.read_points(groups).await;
        let deadline = Instant::now() + APPLY_TIMEOUT;
        for (partition, point) in partitions.into_iter().zip(points) {
            if let Some(point) = point
                && let Some(time) = self
                    .time_once_applied(partition, point.index, deadline)
                    .await
            {
                confirmed.partitions[partition as usize] = Some((self.slots.of(partition), time));
                confirmed.now = confirmed.now.max(time);
            }
        }
        confirmed
    }

    async fn time_once_applied(
        &self,
        partition: u32,
        index: u64,
        deadline: Instant,
    ) -> Option<u64> {
        #[cfg(feature = "mutants")]
        let index = if mutant::is(Mutant::FollowerReadBeforeApplied) {
            0
        } else {
            index
        };
        let lagging = |running: &LocalGroup<_, _>| {
            (running.handle.applied() < index).then(|| running.handle.clone())
        };
        if let Some(group) = self.groups.with(partition, lagging)? {
            timeout_at(deadline, group.wait_applied(index))
                .await
                .ok()?
                .ok()?;
        }
        self.groups
            .with(partition, |running| running.replica.time())
    }

    /// See [`Executor::read_confirmed`](crate::executor::Executor::read_confirmed).
    pub(super) fn read_confirmed(
        &self,
        replicas: &mut ConfirmedReplicas,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let (mark, counted) = (answers.mark(), *counters);
        let delegate = &mut ConfirmedReader {
            shared: self,
            replicas,
        };
        let read = self
            .engine
            .apply_with(chunk, &mut Unversioned(answers), counters, delegate);
        if self.generation() == replicas.generation {
            return read;
        }
        answers.rewind(mark);
        *counters = counted;
        replicas.partitions.clear();
        0
    }
}

struct ConfirmedReader<'a, E: Exportable> {
    shared: &'a ReplicatedShared<E>,
    replicas: &'a mut ConfirmedReplicas,
}

impl<E: Exportable, A: AnswerSink> Delegate<A> for ConfirmedReader<'_, E> {
    fn now(&mut self) -> u64 {
        self.replicas.now
    }

    fn execute(
        &mut self,
        placed: &ChunkOperation<'_>,
        answers: &mut A,
        counters: &mut Counters,
    ) -> bool {
        let partition = self.shared.slots.partition_at(placed.partition);
        let replica = &mut self.replicas.partitions[partition as usize];
        let key = placed.operation.key();
        replica.take_if(|(slot, time)| {
            self.shared
                .expires_within(*slot, key, *time..self.replicas.now)
        });
        replica.is_some_and(|(_, time)| {
            let reader = self.shared.reader(partition, time);
            let reader = &mut reader.timed_by(Some(&self.shared.clock));
            self.shared
                .engine
                .apply_with(&[*placed], answers, counters, reader)
                == 1
        })
    }
}
