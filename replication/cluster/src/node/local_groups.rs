//! The partitions' groups that run on this server, shared by all threads.

use crate::gossip::LocalReplica;
use crate::state_machines::{PartitionMachine, PartitionView, ProposalContext};
use batchkv_consensus::GroupHandle;
use batchkv_store::Exportable;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{PoisonError, RwLock};

/// A partition's group. The server attaches a context to its proposals; the node does not.
pub type PartitionGroup<E, P> = GroupHandle<PartitionMachine<E, Option<P>>>;

/// A partition's group on this server.
pub struct LocalGroup<E: Exportable, P: ProposalContext> {
    /// Handle for proposals and reads.
    pub handle: PartitionGroup<E, P>,
    /// View of the replica.
    pub replica: PartitionView<E>,
    /// The partition's incarnation.
    pub incarnation: u64,
}

/// The groups that run on this server, by partition. Each has its own lock, which is never held across an await.
pub struct LocalGroups<E: Exportable, P: ProposalContext> {
    slots: Box<[GroupSlot<E, P>]>,
    generation: AtomicU64,
}

type GroupSlot<E, P> = RwLock<Option<LocalGroup<E, P>>>;

impl<E: Exportable, P: ProposalContext> LocalGroups<E, P> {
    pub(super) fn new(partitions: usize) -> Self {
        Self {
            slots: (0..partitions).map(|_| RwLock::default()).collect(),
            generation: AtomicU64::new(0),
        }
    }

    /// Rises when a group starts or ends, before its records are deleted.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    /// The group of `partition`, if it runs here.
    #[must_use]
    pub fn of(&self, partition: u32) -> Option<PartitionGroup<E, P>> {
        let slot = self.slots.get(partition as usize)?;
        let running = slot.read().unwrap_or_else(PoisonError::into_inner);
        Some(running.as_ref()?.handle.clone())
    }

    /// Calls `act` with the group of `partition`, if it runs on this server. `act` must not block.
    pub fn with<T>(&self, partition: u32, act: impl FnOnce(&LocalGroup<E, P>) -> T) -> Option<T> {
        let slot = self.slots.get(partition as usize)?;
        let running = slot.read().unwrap_or_else(PoisonError::into_inner);
        running.as_ref().map(act)
    }

    pub(super) fn partitions(&self) -> u32 {
        self.slots.len() as u32
    }

    /// Each group that runs on this server, or has stopped by a fault and was not started again.
    pub(super) fn local(&self, bytes: impl Fn(u32) -> u64) -> BTreeMap<u32, LocalReplica> {
        let local = |partition| {
            let local = self.with(partition, |running| LocalReplica {
                incarnation: running.incarnation,
                bytes: bytes(partition),
                status: running.handle.status(),
            });
            Some((partition, local?))
        };
        (0..self.partitions()).filter_map(local).collect()
    }

    /// Number of partitions that are being copied to this server.
    pub(super) fn copies(&self) -> u32 {
        let is_copied = |partition: &u32| {
            let is_importing = self.with(*partition, |running| running.replica.is_importing());
            is_importing == Some(true)
        };
        (0..self.partitions()).filter(is_copied).count() as u32
    }

    pub(super) fn set(&self, partition: u32, running: Option<LocalGroup<E, P>>) {
        if let Some(slot) = self.slots.get(partition as usize) {
            let mut slot = slot.write().unwrap_or_else(PoisonError::into_inner);
            self.generation.fetch_add(1, Ordering::SeqCst);
            *slot = running;
        }
    }
}

impl<E: Exportable, P: ProposalContext> std::fmt::Debug for LocalGroups<E, P> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "groups of {} partitions", self.slots.len())
    }
}
