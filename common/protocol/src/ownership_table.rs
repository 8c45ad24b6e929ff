//! The current owners of partitions, in a table that can change at any time.
//!
//! All code that routes to partitions or serves them shares one table. It has one atomic word per partition. Readers load the
//! word once per engine chunk or group, never once per answer.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::key::Key;
use crate::limits::{EPOCH_MAX, SERVERS_MAX};
use crate::partition_map::{Ownership, PartitionMap, Partitioning};

/// Number of bits for the owner in a word. The epoch is in the bits above, so a higher epoch gives a higher word.
const OWNER_BITS: u32 = SERVERS_MAX.ilog2();

const _: () = assert!(SERVERS_MAX.is_power_of_two() && EPOCH_MAX == u64::MAX >> OWNER_BITS);

/// Owner and epoch of each partition, which any number of threads may read and change. The number of partitions is fixed.
///
/// The epoch of a partition never decreases. A thread that reads an ownership also sees all writes from before its
/// [`offer`](Self::offer): for example a partition's records before its new owner.
#[derive(Debug)]
pub struct OwnershipTable {
    words: Box<[AtomicU64]>,
    partitioning: Partitioning,
    changes: AtomicU64,
}

fn pack(ownership: Ownership) -> u64 {
    ownership.epoch << OWNER_BITS | u64::from(ownership.owner)
}

fn unpack(word: u64) -> Ownership {
    Ownership {
        owner: word as u32 & (SERVERS_MAX - 1),
        epoch: word >> OWNER_BITS,
    }
}

impl OwnershipTable {
    /// A table that starts with the owners in `map`.
    #[must_use]
    pub fn new(map: &PartitionMap) -> Self {
        let words = map.partitions().iter().copied().map(pack);
        Self {
            words: words.map(AtomicU64::new).collect(),
            partitioning: map.partitioning(),
            changes: AtomicU64::new(0),
        }
    }

    /// The division of keys into partitions, which never changes.
    #[inline]
    #[must_use]
    pub fn partitioning(&self) -> Partitioning {
        self.partitioning
    }

    /// The partition of `key`.
    #[inline]
    #[must_use]
    pub fn partition_of<'a>(&self, key: impl Into<Key<'a>>) -> u32 {
        self.partitioning.of(key)
    }

    /// Current owner and epoch of `partition`, or `None` if there is no such partition.
    #[inline]
    #[must_use]
    pub fn ownership(&self, partition: u32) -> Option<Ownership> {
        let word = self.words.get(partition as usize)?;
        Some(unpack(word.load(Ordering::Acquire)))
    }

    /// Stores a reported ownership if its epoch is higher than the known one. Returns whether it was stored. An owner or epoch
    /// out of range, or an unknown partition, is ignored.
    pub fn offer(&self, partition: u32, heard: Ownership) -> bool {
        let is_allowed = heard.owner < SERVERS_MAX && heard.epoch <= EPOCH_MAX;
        let Some(word) = self.words.get(partition as usize).filter(|_| is_allowed) else {
            return false;
        };
        let newer = |known: u64| (unpack(known).epoch < heard.epoch).then(|| pack(heard));
        let taken = word
            .try_update(Ordering::AcqRel, Ordering::Acquire, newer)
            .is_ok();
        if taken {
            self.changes.fetch_add(1, Ordering::Release);
        }
        taken
    }

    /// [Offers](Self::offer) one ownership per partition, in the order of the partitions. Returns how many were stored.
    pub fn offer_all(&self, heard: &[Ownership]) -> usize {
        let taken = |&(partition, heard): &(u32, &Ownership)| self.offer(partition, *heard);
        (0..).zip(heard).filter(taken).count()
    }

    /// Number of changes so far. Code that caches data derived from the table must rebuild it when this number has increased.
    /// Read the number before the table; a change in between is then noticed the next time.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Owner and epoch of every partition. Each is read separately, so the map may mix two moments.
    #[must_use]
    pub fn snapshot(&self) -> PartitionMap {
        let read = |word: &AtomicU64| unpack(word.load(Ordering::Acquire));
        PartitionMap::new(self.words.iter().map(read).collect())
            .expect("owners and epochs were in range when they came in")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owned(owner: u32, epoch: u64) -> Ownership {
        Ownership { owner, epoch }
    }

    #[test]
    fn only_higher_epochs_are_taken() {
        let live = OwnershipTable::new(&PartitionMap::fixed(4, 2).unwrap());
        assert_eq!(live.snapshot(), PartitionMap::fixed(4, 2).unwrap());
        for (partition, heard, taken) in [
            (1, owned(0, 1), false),
            (1, owned(0, 3), true),
            (1, owned(1, 2), false),
            (1, owned(1, 3), false),
            (1, owned(SERVERS_MAX - 1, EPOCH_MAX), true),
            (1, owned(0, EPOCH_MAX), false),
            (2, owned(SERVERS_MAX, 9), false),
            (2, owned(0, EPOCH_MAX + 1), false),
            (4, owned(0, 9), false),
        ] {
            assert_eq!(live.offer(partition, heard), taken, "{partition} {heard:?}");
        }
        assert_eq!(live.ownership(1), Some(owned(SERVERS_MAX - 1, EPOCH_MAX)));
        assert_eq!(live.ownership(2), Some(owned(0, 1)));
        assert_eq!(live.ownership(4), None);
        assert_eq!(live.changes(), 2);
    }

    #[test]
    fn the_highest_epoch_wins_in_any_order() {
        const EPOCHS: u64 = 20_000;
        let live = OwnershipTable::new(&PartitionMap::fixed(1, 1).unwrap());
        std::thread::scope(|threads| {
            for owner in 0..4 {
                let live = &live;
                threads.spawn(move || {
                    let mut before = 0;
                    for epoch in (2..EPOCHS).filter(|epoch| epoch % 4 == u64::from(owner)) {
                        live.offer(0, owned(owner, epoch));
                        let known = live.ownership(0).unwrap();
                        assert!(known.epoch >= epoch.max(before));
                        // A word never mixes two offers.
                        assert_eq!(known.epoch % 4, u64::from(known.owner));
                        before = known.epoch;
                    }
                });
            }
        });
        assert_eq!(live.ownership(0), Some(owned(3, EPOCHS - 1)));
    }
}
