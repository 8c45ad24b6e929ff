//! Eviction in a cluster: each leader proposes removals from its partitions, for the voter with the least free memory.
//!
//! It keeps a reserve free, so that puts seldom wait. A put that does not fit is refused as busy, and its client resends it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use batchkv_protocol::{Operation, Refusal};
use batchkv_store::memory_limit::{self, PutReservation};
use batchkv_store::{Evictor, Exportable, Sweep};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::ReplicatedShared;
use super::expiry::UpkeepError;

/// The reserve has one part in this many of the live bytes, beside that of a single server.
const RESERVE_PART: u64 = 32;

#[derive(Default)]
pub(super) struct LeaderEviction {
    pub(super) evictor: Option<Evictor>,
    pub(super) wake: Arc<Notify>,
    /// The largest put that did not fit since the last round.
    waiting_bytes: AtomicU64,
    /// Whether the last search for a waiting put has found no victim.
    is_exhausted: AtomicBool,
}

impl LeaderEviction {
    pub(super) fn new(evictor: Option<Evictor>) -> Self {
        Self {
            evictor,
            ..Self::default()
        }
    }
}

impl<E: Exportable> ReplicatedShared<E> {
    #[inline]
    pub(super) fn count_uses<'a>(&self, operations: impl Iterator<Item = Operation<'a>>) {
        if let Some(evictor) = &self.eviction.evictor {
            operations.for_each(|operation| _ = evictor.count_use(operation.key()));
        }
    }

    /// As [`MemberMemory::admit`](batchkv_cluster::node::MemberMemory::admit), and starts an eviction if it is due.
    pub(super) fn admit<'a, I: Iterator<Item = Operation<'a>>>(
        &self,
        partition: u32,
        operations: impl Fn() -> I,
    ) -> Result<Option<PutReservation>, Refusal> {
        let (admitted, eviction) = (
            self.member_memory.admit(partition, operations()),
            &self.eviction,
        );
        let Some(evictor) = &eviction.evictor else {
            return admitted;
        };
        if self.lacks_memory(partition, 0) {
            eviction.wake.notify_one();
        }
        let Err(Refusal::OutOfMemory) = admitted else {
            return admitted.inspect(|_| self.count_uses(operations()));
        };
        let bytes = memory_limit::put_bytes(operations());
        if evictor.wanted_free_bytes(bytes).is_none() {
            return admitted;
        }
        eviction.waiting_bytes.fetch_max(bytes, Relaxed);
        eviction.wake.notify_one();
        match eviction.is_exhausted.load(Relaxed) || !self.has_updates() {
            true => admitted,
            false => Err(Refusal::Busy),
        }
    }

    fn lacks_memory(&self, partition: u32, put_bytes: u64) -> bool {
        let Some(evictor) = &self.eviction.evictor else {
            return false;
        };
        let (Some(wanted), Some(free_bytes)) = (
            evictor.wanted_free_bytes(put_bytes),
            self.member_memory.free_memory_bytes(partition),
        ) else {
            return false;
        };
        let reserve = self.engine.live_bytes() / RESERVE_PART;
        free_bytes < wanted + reserve
            && free_bytes < put_bytes.saturating_add(evictor.reserve_bytes_max(&*self.engine))
    }

    /// Evicts when it is due, as long as the executor lives.
    pub(super) async fn evict_all(shared: Weak<Self>, wake: Arc<Notify>, partitions: u32) {
        let mut last_states = BTreeMap::new();
        loop {
            let _elapsed = timeout(Sweep::INTERVAL, wake.notified()).await;
            let Some(shared) = shared.upgrade() else {
                return;
            };
            shared.limit_by_disk();
            let waiting_bytes = shared.eviction.waiting_bytes.swap(0, Relaxed);
            if let Err(error) = shared
                .evict(partitions, waiting_bytes, &mut last_states)
                .await
            {
                error.log("eviction");
            }
        }
    }

    /// A cache that has records to evict announces no more free memory than its disk has space.
    fn limit_by_disk(&self) {
        let evictor = self.eviction.evictor.as_ref();
        let is_reachable =
            |bytes: &u64| evictor.is_some_and(|it| it.can_shrink_to(&*self.engine, *bytes));
        let live_bytes_max = self.disks.cache_bytes_max().filter(is_reachable);
        self.member_memory.limit_by_disk(live_bytes_max);
    }

    /// The partitions that this server leads, and that should give up records now.
    fn due_partitions(&self, partitions: u32, waiting_bytes: u64) -> Vec<u32> {
        let records = |partition| self.engine.records(self.slots.of(partition));
        let is_local = |partition: &u32| self.groups.with(*partition, |_| ()).is_some();
        let mut local: Vec<_> = (0..partitions).filter(is_local).collect();
        let mean = local.iter().copied().map(records).sum::<u64>() / local.len().max(1) as u64;
        let is_due = |partition| {
            if records(partition) >= mean - mean / 16 && !self.member_memory.is_catching_up() {
                return self.lacks_memory(partition, waiting_bytes);
            }
            // Small partitions give only what a waiting put needs. A quick leader would otherwise empty its own for the others.
            self.member_memory
                .free_memory_bytes(partition)
                .is_some_and(|free_bytes| free_bytes < waiting_bytes)
        };
        local.retain(|partition| is_due(*partition) && self.led_replica(*partition).is_some());
        local
    }

    /// Evicts until nothing is due, or no victim is found.
    ///
    /// While this server catches up, only announcements show the memory that it frees, and a silent voter sends none.
    /// So `last_states` has each partition's free memory and oldest announcement at its last round. The next round waits until one changes.
    async fn evict(
        self: &Arc<Self>,
        partitions: u32,
        waiting_bytes: u64,
        last_states: &mut BTreeMap<u32, (Option<u64>, u64)>,
    ) -> Result<(), UpkeepError> {
        while let Some(evictor) = &self.eviction.evictor
            && let Ok(now) = self.clock.now()
        {
            let mut due = self.due_partitions(partitions, waiting_bytes);
            if self.member_memory.is_catching_up() {
                due.retain(|&partition| {
                    let state = (
                        self.member_memory.free_memory_bytes(partition),
                        self.member_memory.oldest_announcement(partition),
                    );
                    last_states.insert(partition, state) != Some(state)
                });
            } else {
                last_states.clear();
            }
            let Some(replica) = due.first().and_then(|first| self.led_replica(*first)) else {
                break;
            };
            let shared = Arc::clone(self);
            let search = move || {
                let slots = due.into_iter().map(|it| shared.slots.of(it));
                shared
                    .eviction
                    .evictor
                    .as_ref()?
                    .list_victims(&*shared.engine, slots, now)
            };
            let victims = replica.on_worker(search).await.ok_or(UpkeepError::NotLed)?;
            if victims.is_some() || waiting_bytes > 0 {
                self.eviction.is_exhausted.store(victims.is_none(), Relaxed);
            }
            let Some((slot, keys)) = victims else {
                sleep(Sweep::INTERVAL).await;
                break;
            };
            let partition = self.slots.partition_at(slot);
            let keys: Vec<_> = keys.iter().map(|(key, _)| key.into()).collect();
            self.commit_updates(partition, now, &keys, &evictor.removal())
                .await?;
            evictor.count_evicted(keys.len() as u64);
            self.service.count_evicted(keys.len() as u64);
        }
        Ok(())
    }
}
