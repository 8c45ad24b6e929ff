//! The replicas that a member may read for one batch.

/// Each of these replicas has applied all that was acknowledged before the batch arrived.
#[derive(Debug, Default)]
pub struct ConfirmedReplicas {
    /// Whether a replica here was asked for, and cannot be read.
    #[cfg_attr(not(feature = "dispatch"), expect(dead_code))]
    /// By partition: its slot in the engine, and its committed time.
    pub(crate) partitions: Vec<Option<(u32, u64)>>,
    /// Changes when a replica of this member ends or gets another slot.
    #[cfg(feature = "cluster")]
    pub(crate) generation: u64,
    /// The member's time. A record that is past its deadline only by this time is left to the leader.
    #[cfg(feature = "cluster")]
    pub(crate) now: u64,
}

impl ConfirmedReplicas {
    /// The partition's slot, if its replica may be read.
    #[inline]
    #[must_use]
    pub(crate) fn slot(&self, partition: u32) -> Option<u32> {
        let (slot, _) = (*self.partitions.get(partition as usize)?)?;
        Some(slot)
    }
}
