//! Incarnations: a partition, or the directory, that is recreated after a loss gets new ranges of numbers.
//!
//! Log entries, versions and sessions belong to one incarnation. Each incarnation has its own ranges of indices and
//! versions, above those of all earlier ones. So no index, version or session name of an earlier incarnation is valid
//! in a later one; sessions are named by log position. Each incarnation is a Raft group of its own. So members of an
//! earlier incarnation, which may only have been partitioned from the network, have no vote in it.

use crate::limits::PARTITIONS_MAX;
use batchkv_protocol::limits::EPOCH_MAX;
pub use batchkv_protocol::record::unused_versions;

/// Maximum number of incarnations of a partition, including the first.
pub(crate) const INCARNATIONS_MAX: u64 = 1 << 14;

/// Bits of an epoch that hold the term; the incarnation is in the bits above.
pub(crate) const TERM_BITS: u32 = 40;
/// The indexes of two incarnations begin at least 2 to this power apart.
const ENTRY_BITS: u32 = 34;
/// More entries than a partition commits in a second. Indexes must stay below 2^48, which lasts for over a century.
const ENTRIES_PER_SECOND_MAX: u64 = 1 << 16;
/// The start of 2026, before the first cluster, in seconds since 1970.
const FIRST_SECOND: u64 = 1_767_225_600;
/// No clock raises the indexes beyond this.
const TIMED_ENTRIES_MAX: u64 = 1 << 47;
/// Bits of a version that count the writes of one incarnation.
const VERSION_BITS: u32 = 48;
/// Bits of a group's number that hold the partition.
const PARTITION_BITS: u32 = PARTITIONS_MAX.ilog2();

const _: () = {
    assert!(INCARNATIONS_MAX <= (EPOCH_MAX >> TERM_BITS) + 1);
    assert!(INCARNATIONS_MAX.ilog2() + VERSION_BITS < u64::BITS);
    // The highest group numbers belong to the directory.
    assert!(PARTITIONS_MAX.is_power_of_two() && INCARNATIONS_MAX.ilog2() + PARTITION_BITS < 31);
};

/// The number of the Raft group of one incarnation of a partition.
#[must_use]
pub(crate) fn group(partition: u32, incarnation: u64) -> u32 {
    (incarnation as u32) << PARTITION_BITS | partition
}

/// The partition and the incarnation of a [`group`] number.
#[must_use]
pub(crate) fn of_group(group: u32) -> (u32, u64) {
    let partition = group & (PARTITIONS_MAX - 1);
    (partition, u64::from(group >> PARTITION_BITS))
}

/// The number of the directory's Raft group in the given incarnation.
#[must_use]
pub fn directory(incarnation: u64) -> u32 {
    u32::MAX - incarnation as u32
}

/// The directory's incarnation for this [group](directory) number; `None` for a partition's group.
#[must_use]
pub(crate) fn of_directory(group: u32) -> Option<u64> {
    let incarnation = u64::from(u32::MAX - group);
    (incarnation < INCARNATIONS_MAX).then_some(incarnation)
}

/// The lowest index before the first log entry of an incarnation.
#[must_use]
pub(crate) fn before_entries(incarnation: u64) -> u64 {
    incarnation << ENTRY_BITS
}

/// An index that no earlier incarnation of a partition has reached, however busy it was. The time covers the entries of lost
/// replicas. `known` is the remaining replica's last entry, which helps if the clock is behind.
pub(crate) fn unused_entries(incarnation: u64, known: u64, unix_nanos: u64) -> u64 {
    let seconds = (unix_nanos / 1_000_000_000).saturating_sub(FIRST_SECOND);
    let timed = (seconds * ENTRIES_PER_SECOND_MAX).min(TIMED_ENTRIES_MAX);
    (before_entries(incarnation) + timed).max(known + (1 << (ENTRY_BITS - 1)))
}

/// The version before the first write of an incarnation.
#[must_use]
pub fn before_versions(incarnation: u64) -> u64 {
    incarnation << VERSION_BITS
}
