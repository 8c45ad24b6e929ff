//! Expiry in a cluster. A record expires when the committed time of its partition passes its deadline, never by a server's clock.
//!
//! Each proposal of writes carries the leader's time. Without writes, the leader commits its time only for a read that would
//! otherwise find a record past its deadline, and while it sweeps.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use batchkv_cluster::state_machines::PartitionView;
use batchkv_cluster::{Proposal, Write};
use batchkv_consensus::{ProposeError, Role};
use batchkv_protocol::record::{Change, Effect, Update};
use batchkv_protocol::{Key, Operation, Refusal};
#[cfg(feature = "simulation")]
use batchkv_simulation::mutant::{self, Mutant};
use batchkv_store::{Exportable, Sweep};
use tokio::time::{Instant, sleep, timeout};

use super::ReplicatedShared;
use crate::cpu_time::CpuStopwatch;
use crate::executor::clock;

/// How long a time or a removal may take to be applied.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// While records expire, a sweeping leader keeps the committed time this close to its clock, for reads at other replicas.
const LAG_MILLIS_MAX: u64 = 1000;

/// Why a leader's own proposal, or the search for its keys, has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum UpkeepError {
    #[error("this server does not lead the partition any more")]
    NotLed,
    #[error("no majority has committed the entry within {COMMIT_TIMEOUT:?}")]
    Timeout,
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    NotProposed(ProposeError),
}

impl UpkeepError {
    /// Logs the failure of `work`. A change of leader is normal: the next leader continues the work.
    pub(super) fn log(&self, work: &str) {
        if matches!(self, Self::NotLed) {
            tracing::debug!("{work} has ended: {self}");
        } else {
            tracing::warn!("{work} has failed, and will be repeated: {self}");
        }
    }
}

impl<E: Exportable> ReplicatedShared<E> {
    /// See [`Executor::now`](crate::executor::Executor::now).
    pub(super) fn now(&self, partition: Option<u32>) -> Option<Duration> {
        if !self.has_updates() {
            // No record has an expiry time yet, so the members' clocks need not agree.
            return Some(clock::now());
        }
        let committed =
            partition.and_then(|it| self.groups.with(it, |running| running.replica.time()));
        let committed = Duration::from_millis(committed.unwrap_or(0));
        Some(self.clock.time()?.max(committed))
    }

    /// The cluster's time, if a record of the partition may be past its deadline by now.
    ///
    /// # Errors
    /// When the partition has deadlines, and this server does not know the time yet.
    pub(super) fn expiry_time(&self, partition: u32) -> Result<Option<u64>, Refusal> {
        let earliest = self.engine.earliest_deadline(self.slots.of(partition));
        let Some(earliest) = earliest.get() else {
            return Ok(None);
        };
        let now = self.clock.now().map_err(|_| Refusal::Busy)?;
        Ok((earliest < now).then_some(now))
    }

    /// The time that must be committed before `reads` are answered, if there is one.
    ///
    /// # Errors
    /// As [`expiry_time`](Self::expiry_time).
    pub(super) fn time_for<'a>(
        &self,
        partition: u32,
        replica: &PartitionView<E>,
        mut reads: impl Iterator<Item = Operation<'a>>,
    ) -> Result<Option<u64>, Refusal> {
        let (slot, committed) = (self.slots.of(partition), replica.time());
        let Some(now) = self.expiry_time(partition)?.filter(|now| *now > committed) else {
            return Ok(None);
        };
        let is_due = reads.any(|read| {
            matches!(read, Operation::List { .. })
                || self.expires_within(slot, read.key(), committed..now)
        });
        Ok(is_due.then_some(now))
    }

    /// Whether the key's record has a deadline among `times`.
    pub(super) fn expires_within(&self, slot: u32, key: Key<'_>, times: Range<u64>) -> bool {
        let mut deadline = 0;
        let _unchanged = self.engine.modify(slot, key, &mut Vec::new(), |stored| {
            deadline = stored.map_or(0, |record| record.meta.deadline);
            Effect::Keep
        });
        deadline != 0 && times.contains(&deadline)
    }

    /// Commits and applies the time, and reads `keys` at it, which removes their records if they are expired.
    pub(super) async fn commit_time(
        &self,
        partition: u32,
        time: u64,
        keys: &[Box<[u8]>],
    ) -> Result<(), UpkeepError> {
        #[cfg(feature = "simulation")]
        if keys.is_empty() && mutant::is(Mutant::UncommittedExpiry) {
            return Ok(());
        }
        let update = &mut Vec::new();
        Update::new(Change::Keep).encode(update);
        self.commit_updates(partition, time, keys, update).await
    }

    /// Commits and applies the time, and the same encoded update of each key.
    pub(super) async fn commit_updates(
        &self,
        partition: u32,
        time: u64,
        keys: &[Box<[u8]>],
        update: &[u8],
    ) -> Result<(), UpkeepError> {
        let proposal = Proposal::TimedWrites {
            time,
            sequence: None,
            writes: keys
                .iter()
                .map(|key| Write::Update { key, update })
                .collect(),
        };
        let bytes = proposal.encode().expect("the store's keys keep the limits");
        let group = self.groups.of(partition).ok_or(UpkeepError::NotLed)?;
        match timeout(COMMIT_TIMEOUT, group.propose(bytes.into(), None)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(
                ProposeError::NotLeader { .. } | ProposeError::Stopped | ProposeError::Unknown,
            )) => Err(UpkeepError::NotLed),
            Ok(Err(error)) => Err(UpkeepError::NotProposed(error)),
            Err(_elapsed) => Err(UpkeepError::Timeout),
        }
    }

    /// The partition's replica, if this server leads it.
    pub(super) fn led_replica(&self, partition: u32) -> Option<PartitionView<E>> {
        self.groups.with(partition, |running| {
            let is_leader = running.handle.status().role == Role::Leader;
            is_leader.then(|| running.replica.clone())
        })?
    }

    /// Frees the expired records of the partitions that this server leads, as long as its executor lives.
    pub(super) async fn sweep_all(self: Arc<Self>, partitions: u32) {
        let shared = Arc::downgrade(&self);
        drop(self);
        loop {
            sleep(Sweep::INTERVAL).await;
            let Some(shared) = shared.upgrade() else {
                return;
            };
            for partition in 0..partitions {
                if let Err(error) = shared.sweep(partition).await {
                    error.log("the sweep for expired records");
                }
            }
        }
    }

    async fn sweep(&self, partition: u32) -> Result<(), UpkeepError> {
        // A member that does not know the time yet has nothing to do.
        let Ok(Some(now)) = self.expiry_time(partition) else {
            return Ok(());
        };
        let Some(mut sweep) = Sweep::begin(&*self.engine, self.slots.of(partition), now) else {
            return Ok(());
        };
        while let Some(replica) = self.led_replica(partition) {
            let engine = Arc::clone(&self.engine);
            let now = self.clock.now()?;
            let step = move || {
                let work = CpuStopwatch::start();
                (sweep.step(&*engine, now), sweep, work.elapsed())
            };
            let (keys, rest, work) = replica.on_worker(step).await.ok_or(UpkeepError::NotLed)?;
            let Some(keys) = keys? else {
                break;
            };
            let began = Instant::now();
            if !keys.is_empty() || replica.time() + LAG_MILLIS_MAX < now {
                self.commit_time(partition, now, &keys).await?;
            }
            // A round is mostly waiting, so it counts as a pause of its own length.
            sleep(Sweep::pause(work, keys.len()) + began.elapsed()).await;
            sweep = rest;
        }
        Ok(())
    }
}
