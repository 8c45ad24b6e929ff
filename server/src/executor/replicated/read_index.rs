//! Read indexes: a connection obtains one at a time, for all its waiting groups of a partition. So its reads keep their order.
//!
//! The task that waits runs on the connection's thread, which executes the reads afterwards. All connections share the polls.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use batchkv_cluster::node::{LocalGroup, PartitionGroup};
use batchkv_cluster::ownership;
use batchkv_cluster::state_machines::PartitionView;
use batchkv_consensus::{LeaderCheck, ReadError, Role};
use batchkv_protocol::{Answer, Refusal};
#[cfg(feature = "mutants")]
use batchkv_simulation::mutant::{self, Mutant};
use batchkv_store::Exportable;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

use super::expiry::UpkeepError;
use super::{PendingReplicated, ProposedGroup, QueueGuard, ReplicatedShared, Resumption};

/// How long a leader may take to be confirmed before its reads are refused: the length of an election.
const POINT_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest pause between two attempts meanwhile.
const POINT_STEP: Duration = Duration::from_millis(5);
/// A pause grows to this part of the time since the first attempt, because each connection makes its own attempts.
const POINT_STEP_PART: u32 = 4;
/// How long committed entries may take to be applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Obtains the read indexes of one partition.
pub(super) struct ReadIndexQueue<E: Exportable> {
    shared: Arc<ReplicatedShared<E>>,
    partition: u32,
    read_by: LeaderCheck,
    /// The reads that need the next read index. A connection has an entry as long as its task runs.
    waiting: Mutex<HashMap<u64, Vec<WaitingRead<E>>>>,
}

type WaitingRead<E> = (PendingReplicated<E>, QueueGuard<E>);

/// The task of one connection. If it is dropped with its runtime, the waiting reads end with it.
struct ReadTask<E: Exportable> {
    queue: Arc<ReadIndexQueue<E>>,
    connection: u64,
    has_entry: bool,
}

impl<E: Exportable> ReadTask<E> {
    async fn run(mut self) {
        while let Some(groups) = self.take() {
            self.queue.serve(groups).await;
        }
    }

    /// The waiting reads. If there is none, the next read starts a new task.
    fn take(&mut self) -> Option<Vec<WaitingRead<E>>> {
        let mut waiting = self.queue.waiting();
        let groups = std::mem::take(waiting.get_mut(&self.connection)?);
        if groups.is_empty() {
            waiting.remove(&self.connection);
            self.has_entry = false;
            return None;
        }
        Some(groups)
    }
}

impl<E: Exportable> Drop for ReadTask<E> {
    fn drop(&mut self) {
        if self.has_entry {
            // Their guards may start further reads, so they are dropped outside the lock.
            let abandoned = self.queue.waiting().remove(&self.connection);
            drop(abandoned);
        }
    }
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
            waiting: Mutex::default(),
        }
    }

    /// Adds a read. If its connection has no task, one starts in `runtime`.
    pub(super) fn push(
        self: &Arc<Self>,
        group: PendingReplicated<E>,
        queue_guard: QueueGuard<E>,
        runtime: &Handle,
    ) {
        let connection = queue_guard.connection;
        match self.waiting().entry(connection) {
            Entry::Occupied(entry) => return entry.into_mut().push((group, queue_guard)),
            Entry::Vacant(entry) => entry.insert(vec![(group, queue_guard)]),
        };
        let task = ReadTask {
            queue: Arc::clone(self),
            connection,
            has_entry: true,
        };
        runtime.spawn(task.run());
    }

    fn waiting(&self) -> MutexGuard<'_, HashMap<u64, Vec<WaitingRead<E>>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Resumes or refuses reads that share a read index.
    async fn serve(&self, groups: Vec<WaitingRead<E>>) {
        let led = self.point().await;
        let mut is_time_committed = true;
        if let Some((_, replica)) = &led
            && let Err(error) = self.commit_time(replica, &groups).await
        {
            error.log("a read of expired records");
            is_time_committed = false;
        }
        for (group, queue_guard) in groups {
            // A group of an earlier epoch may follow writes of its connection that were refused.
            match &led {
                Some((_, replica)) if !is_time_committed && self.needs_time(replica, &group) => {
                    group.refuse(Answer::Refused(Refusal::Busy));
                }
                Some((epoch, replica)) if *epoch == group.group().header.epoch => {
                    let options = group.group().options();
                    group.resume(Resumption {
                        _queue_guard: queue_guard,
                        options,
                        replica: replica.clone(),
                        any: None,
                    });
                }
                _ => self.shared.send_away(group),
            }
        }
    }

    /// Commits the time, if one of the reads would otherwise find a record past its deadline.
    async fn commit_time(
        &self,
        replica: &PartitionView<E>,
        groups: &[WaitingRead<E>],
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

    /// The partitions of a server share polls. Leases need none, and a cluster without updates uses openraft's heartbeats.
    async fn read_point(
        &self,
        group: &PartitionGroup<E, ProposedGroup<E>>,
    ) -> Result<u64, ReadError> {
        if self.read_by == LeaderCheck::Lease || !self.shared.has_updates() {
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
                    let waited = began.elapsed();
                    let pause = POINT_STEP.max(waited / POINT_STEP_PART);
                    sleep(pause.min(POINT_TIMEOUT.saturating_sub(waited))).await;
                }
                Err(_) => return None,
            }
        }
    }
}
