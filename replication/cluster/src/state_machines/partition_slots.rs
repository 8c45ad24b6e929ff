//! Locations of the partitions' records in the engine.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

/// The engine has two slots for each partition: one that is read and written, and one that receives a copy from another
/// member.
///
/// A reader must look up the partition's slot before and after a read. If the slot has changed in between, the reader
/// must discard the result and read again.
#[derive(Debug)]
pub struct PartitionSlots {
    slots: Box<[AtomicU32]>,
    generation: AtomicU64,
}

impl PartitionSlots {
    /// Creates the table, with all partitions at their first slot.
    #[must_use]
    pub fn new(partitions: u32) -> Self {
        Self {
            slots: (0..partitions).map(AtomicU32::new).collect(),
            generation: AtomicU64::new(0),
        }
    }

    /// The number of partitions that the engine must have.
    #[must_use]
    pub fn engine_partitions(&self) -> u32 {
        2 * self.slots.len() as u32
    }

    /// The slot of `partition`, as a partition number of the engine.
    #[inline]
    #[must_use]
    pub fn of(&self, partition: u32) -> u32 {
        self.slots[partition as usize].load(Ordering::Acquire)
    }

    /// The partition that a slot belongs to.
    #[must_use]
    pub fn partition_at(&self, slot: u32) -> u32 {
        slot % self.slots.len() as u32
    }

    /// Rises when any partition gets another slot, before the previous one is cleared.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    /// The slot of `partition` that is not read.
    pub(crate) fn spare(&self, partition: u32) -> u32 {
        let second = partition + self.slots.len() as u32;
        if self.of(partition) == partition {
            second
        } else {
            partition
        }
    }

    /// Makes the spare slot the partition's slot; returns the previous one.
    pub(crate) fn swap(&self, partition: u32) -> u32 {
        let spare = self.spare(partition);
        let previous = self.slots[partition as usize].swap(spare, Ordering::AcqRel);
        self.generation.fetch_add(1, Ordering::SeqCst);
        previous
    }
}
