//! Expiry in a cluster. A record expires when the committed time of its partition passes its deadline, never by a server's clock.
//!
//! Each proposal of writes carries the leader's time. Without writes, the leader commits its time only for a read that would
//! otherwise find a record past its deadline, and while it sweeps.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use batchkv_cluster::state_machines::PartitionView;
use batchkv_cluster::{Proposal, Write};
use batchkv_consensus::Role;
use batchkv_protocol::record::{Change, Effect, Update};
use batchkv_protocol::{Key, Operation, Refusal};
#[cfg(feature = "simulation")]
use batchkv_simulation::mutant::{self, Mutant};
use batchkv_store::{Exportable, Sweep};
use tokio::time::{Instant, sleep, timeout};

use super::ReplicatedShared;

/// How long a time or a removal may take to be applied.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// While records expire, a sweeping leader keeps the committed time this close to its clock, for reads at other replicas.
const LAG_MILLIS_MAX: u64 = 1000;

impl<E: Exportable> ReplicatedShared<E> {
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
    ) -> Option<()> {
        #[cfg(feature = "simulation")]
        if keys.is_empty() && mutant::is(Mutant::UncommittedExpiry) {
            return Some(());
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
    ) -> Option<()> {
        let proposal = Proposal::TimedWrites {
            time,
            sequence: None,
            writes: keys
                .iter()
                .map(|key| Write::Update { key, update })
                .collect(),
        };
        let applied = self
            .groups
            .of(partition)?
            .propose(proposal.encode().ok()?.into(), None);
        timeout(COMMIT_TIMEOUT, applied).await.ok()?.ok().map(drop)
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
                // The next round repeats a sweep that has failed.
                shared.sweep(partition).await;
            }
        }
    }

    async fn sweep(&self, partition: u32) -> Option<()> {
        let (slot, now) = (self.slots.of(partition), self.expiry_time(partition).ok()??);
        let mut sweep = Sweep::begin(&*self.engine, slot, now)?;
        loop {
            let replica = self.groups.with(partition, |running| {
                let is_leader = running.handle.status().role == Role::Leader;
                is_leader.then(|| running.replica.clone())
            })??;
            let (engine, now) = (Arc::clone(&self.engine), self.clock.now().ok()?);
            let step = move || {
                let began = Instant::now();
                (sweep.step(&*engine, now), sweep, began.elapsed())
            };
            let (keys, rest, work) = replica.on_worker(step).await?;
            let (keys, began) = (keys.ok()??, Instant::now());
            if !keys.is_empty() || replica.time() + LAG_MILLIS_MAX < now {
                self.commit_time(partition, now, &keys).await?;
            }
            // A round is mostly waiting, so it counts as a pause of its own length.
            sleep(Sweep::pause(work, keys.len()) + began.elapsed()).await;
            sweep = rest;
        }
    }
}
