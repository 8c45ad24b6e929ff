//! Read indexes: the server obtains one at a time, for all waiting groups of the partition.

use std::sync::Arc;
use std::time::Duration;

use batchkv_cluster::node::{LocalGroup, PartitionGroup};
use batchkv_cluster::ownership;
use batchkv_cluster::state_machines::PartitionView;
use batchkv_consensus::{LeaderCheck, ReadError, Role};
use batchkv_protocol::{Answer, Refusal};
#[cfg(feature = "mutants")]
use batchkv_simulation::mutant::{self, Mutant};
use batchkv_store::Exportable;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::expiry::UpkeepError;
use super::{PendingReplicated, ProposedGroup, QueueTurn, ReplicatedShared, Resumption};

/// How long a leader may take to be confirmed before its reads are refused: the length of an election.
const POINT_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between two attempts meanwhile.
const POINT_STEP: Duration = Duration::from_millis(5);
/// How long committed entries may take to be applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Obtains the read indexes of one partition.
pub(super) struct ReadIndexQueue<E: Exportable> {
    shared: Arc<ReplicatedShared<E>>,
    partition: u32,
    read_by: LeaderCheck,
}

impl<E: Exportable> ReadIndexQueue<E> {
    pub(super) fn new(
        shared: Arc<ReplicatedShared<E>>,
        partition: u32,
        read_by: LeaderCheck,
    ) -> Self {
        Self {
            shared,
            partition,
            read_by,
        }
    }

    pub(super) async fn run(
        self,
        mut queue: mpsc::UnboundedReceiver<(PendingReplicated<E>, QueueTurn<E>)>,
    ) {
        while let Some(first) = queue.recv().await {
            let mut groups = vec![first];
            while let Ok(more) = queue.try_recv() {
                groups.push(more);
            }
            let led = self.point().await;
            let mut is_time_committed = true;
            if let Some((_, replica)) = &led
                && let Err(error) = self.commit_time(replica, &groups).await
            {
                error.log("a read of expired records");
                is_time_committed = false;
            }
            for (group, turn) in groups {
                // A group of an earlier epoch may follow writes of its connection that were refused.
                match &led {
                    Some((_, replica))
                        if !is_time_committed && self.needs_time(replica, &group) =>
                    {
                        group.refuse(Answer::Refused(Refusal::Busy));
                    }
                    Some((epoch, replica)) if *epoch == group.group().header.epoch => {
                        let versions = group.group().options().versions;
                        group.resume(Resumption {
                            _turn: turn,
                            versions,
                            replica: replica.clone(),
                            any: None,
                        });
                    }
                    _ => self.shared.send_away(group),
                }
            }
        }
    }

    /// Commits the time, if one of the reads would otherwise find a record past its deadline.
    async fn commit_time(
        &self,
        replica: &PartitionView<E>,
        groups: &[(PendingReplicated<E>, QueueTurn<E>)],
    ) -> Result<(), UpkeepError> {
        let reads = groups
            .iter()
            .flat_map(|(group, _)| group.group().operations());
        match self.shared.time_for(self.partition, replica, reads)? {
            Some(now) => self.shared.commit_time(self.partition, now, &[]).await,
            None => Ok(()),
        }
    }

    fn needs_time(&self, replica: &PartitionView<E>, group: &PendingReplicated<E>) -> bool {
        self.shared
            .time_for(self.partition, replica, group.group().operations())
            != Ok(None)
    }

    /// The partitions of a server share polls. Leases need none, and old members know only openraft's heartbeats.
    async fn read_point(
        &self,
        group: &PartitionGroup<E, ProposedGroup<E>>,
    ) -> Result<u64, ReadError> {
        if self.read_by == LeaderCheck::Lease || !self.shared.is_upgraded() {
            return group.read_point(self.read_by).await;
        }
        let points = self.shared.poller.read_points(vec![group.group()]).await;
        let led = points[0].filter(|point| point.leader == group.node());
        led.map(|point| point.index).ok_or(ReadError::NoQuorum)
    }

    /// Waits until everything that was acknowledged before the call is applied here. Returns the epoch in which this
    /// member leads, and the replica. `None` if it does not lead.
    async fn point(&self) -> Option<(u64, PartitionView<E>)> {
        let began = Instant::now();
        loop {
            let running = |running: &LocalGroup<E, ProposedGroup<E>>| {
                let replica = running.replica.clone();
                (running.handle.clone(), running.incarnation, replica)
            };
            let (group, incarnation, replica) = self.shared.groups.with(self.partition, running)?;
            let led = || (ownership::epoch(incarnation, group.status().term), replica);
            match self.read_point(&group).await {
                #[cfg(feature = "mutants")]
                Ok(_) if mutant::is(Mutant::ReadBeforeApplied) => return Some(led()),
                Ok(index) => {
                    let applied = timeout(APPLY_TIMEOUT, group.wait_applied(index)).await;
                    return applied.ok()?.ok().map(|()| led());
                }
                // A new leader is confirmed soon. A leader without a majority steps down.
                Err(ReadError::NoQuorum)
                    if group.status().role == Role::Leader && began.elapsed() < POINT_TIMEOUT =>
                {
                    sleep(POINT_STEP).await;
                }
                Err(_) => return None,
            }
        }
    }
}
