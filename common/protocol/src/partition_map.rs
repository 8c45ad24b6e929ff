//! The number of partitions, and the owner of each.

use crate::key::Key;
use crate::key_placement::key_placement;
use crate::limits::{EPOCH_MAX, PARTITIONS_MAX, SERVERS_MAX};
use wincode::{SchemaRead, SchemaWrite};

/// Owner and epoch of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Ownership {
    /// Index of the owning server in the clients' list of hosts.
    pub owner: u32,
    /// Increases with every change of owner. A group names the epoch that its sender knows.
    pub epoch: u64,
}

/// The number of partitions into which keys are divided: a power of two up to [`PARTITIONS_MAX`]. It never changes during the
/// life of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Partitioning {
    mask: u32,
}

impl Partitioning {
    /// Divides keys into `partitions`.
    ///
    /// # Errors
    /// When that is not a power of two up to [`PARTITIONS_MAX`].
    pub fn new(partitions: usize) -> Result<Self, MapError> {
        if partitions.is_power_of_two() && partitions <= PARTITIONS_MAX as usize {
            let mask = partitions as u32 - 1;
            Ok(Self { mask })
        } else {
            Err(MapError::Partitions(partitions))
        }
    }

    /// Number of partitions.
    #[inline]
    #[must_use]
    pub fn partitions(self) -> u32 {
        self.mask + 1
    }

    /// The partition of `key`.
    #[inline]
    #[must_use]
    pub fn of<'a>(self, key: impl Into<Key<'a>>) -> u32 {
        match self.mask {
            // The hash does not matter.
            0 => 0,
            _ => self.of_placement(key_placement(key)),
        }
    }

    /// The partition of the keys with this [`key_placement`].
    #[inline(always)]
    #[must_use]
    pub fn of_placement(self, placement: u64) -> u32 {
        placement as u32 & self.mask
    }

    /// A key that routes a [listing](crate::Operation::List) to `partition`.
    ///
    /// # Panics
    /// When there is no such partition.
    #[must_use]
    pub fn any_key_of(self, partition: u32) -> [u8; 4] {
        let mut keys = (0..1 << 20).map(u32::to_le_bytes);
        keys.find(|key| self.of(key) == partition)
            .expect("each partition has hundreds of these keys")
    }
}

/// Owner and epoch of each partition at one moment. [`OwnershipTable`](crate::OwnershipTable) is the table that changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionMap {
    partitions: Box<[Ownership]>,
    partitioning: Partitioning,
}

/// Why a map is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MapError {
    /// The number of partitions is zero, too large, or not a power of two.
    #[error("{0} partitions: must be a power of two, from 1 to {PARTITIONS_MAX}")]
    Partitions(usize),
    /// The number of servers is zero, or larger than the number of partitions or [`SERVERS_MAX`].
    #[error("{servers} servers for {partitions} partitions: must be from 1 to {max}", max = SERVERS_MAX.min(*partitions))]
    Servers {
        /// The number of servers.
        servers: u32,
        /// The number of partitions.
        partitions: u32,
    },
    /// An epoch is above [`EPOCH_MAX`].
    #[error("epoch {0}: must be from 0 to {EPOCH_MAX}")]
    Epoch(u64),
}

impl PartitionMap {
    /// The map of a fixed set of servers: server `i` of `servers` owns every partition `p` with `p mod servers = i`. All epochs
    /// are 1.
    ///
    /// # Errors
    /// When the number of partitions is not a power of two up to [`PARTITIONS_MAX`], or there are more servers than partitions.
    pub fn fixed(partitions: u32, servers: u32) -> Result<Self, MapError> {
        if servers == 0 || servers > SERVERS_MAX.min(partitions) {
            Partitioning::new(partitions as usize)?;
            return Err(MapError::Servers {
                servers,
                partitions,
            });
        }
        Self::new(
            (0..partitions)
                .map(|p| Ownership {
                    owner: p % servers,
                    epoch: 1,
                })
                .collect(),
        )
    }

    /// Default number of partitions in the [fixed](Self::fixed) map of `servers` >= 1. It is the lowest with which no server owns
    /// over a twentieth more than its share. More partitions would cost more, because each partition of a request has its own
    /// group.
    #[must_use]
    pub fn partitions_default(servers: u32) -> u32 {
        let is_even =
            |partitions: u32| 20 * partitions.div_ceil(servers) * servers <= 21 * partitions;
        let mut partitions = servers.next_power_of_two();
        while partitions < PARTITIONS_MAX && !is_even(partitions) {
            partitions *= 2;
        }
        partitions
    }

    /// Makes a map from the ownerships that a server sent.
    ///
    /// # Errors
    /// When the number of partitions is not a power of two up to [`PARTITIONS_MAX`], an owner's index is not below
    /// [`SERVERS_MAX`], or an epoch is above [`EPOCH_MAX`].
    pub fn new(partitions: Box<[Ownership]>) -> Result<Self, MapError> {
        let partitioning = Self::check(&partitions)?;
        Ok(Self {
            partitions,
            partitioning,
        })
    }

    pub(crate) fn check(partitions: &[Ownership]) -> Result<Partitioning, MapError> {
        let partitioning = Partitioning::new(partitions.len())?;
        if let Some(entry) = partitions.iter().find(|entry| entry.owner >= SERVERS_MAX) {
            let servers = entry.owner.saturating_add(1);
            return Err(MapError::Servers {
                servers,
                partitions: partitioning.partitions(),
            });
        }
        match partitions.iter().find(|entry| entry.epoch > EPOCH_MAX) {
            Some(entry) => Err(MapError::Epoch(entry.epoch)),
            None => Ok(partitioning),
        }
    }

    /// The division of keys into partitions.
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

    /// Owner and epoch of `partition`, or `None` if there is no such partition.
    #[inline]
    #[must_use]
    pub fn ownership(&self, partition: u32) -> Option<Ownership> {
        self.partitions.get(partition as usize).copied()
    }

    /// Owners and epochs, indexed by partition.
    #[must_use]
    pub fn partitions(&self) -> &[Ownership] {
        &self.partitions
    }

    /// One more than the highest index of an owner. This is the number of servers if each owns a partition.
    #[must_use]
    pub fn servers(&self) -> u32 {
        self.partitions
            .iter()
            .map(|entry| entry.owner + 1)
            .max()
            .unwrap_or(0)
    }

    /// Whether server `p mod servers` owns each partition `p`, as in a [fixed](Self::fixed) map.
    #[must_use]
    pub fn is_modulo(&self) -> bool {
        let servers = self.servers();
        (0..)
            .zip(&self.partitions)
            .all(|(partition, entry)| entry.owner == partition % servers)
    }

    /// The owner of each partition, with commas: the form of the server's `--assignment`.
    #[must_use]
    pub fn assignment(&self) -> String {
        let owners = self.partitions.iter().map(|entry| entry.owner.to_string());
        owners.collect::<Vec<_>>().join(",")
    }

    /// A 64-bit fingerprint of the whole map, for comparing the maps of two servers.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        let bytes: Vec<u8> = self
            .partitions
            .iter()
            .flat_map(|entry| {
                entry
                    .owner
                    .to_le_bytes()
                    .into_iter()
                    .chain(entry.epoch.to_le_bytes())
            })
            .collect();
        key_placement(bytes.as_slice())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fixed_map_deals_partitions_in_turn() {
        let map = PartitionMap::fixed(8, 3).unwrap();
        let owners: Vec<u32> = map.partitions().iter().map(|entry| entry.owner).collect();
        assert_eq!(owners, [0, 1, 2, 0, 1, 2, 0, 1]);
        assert_eq!(map.servers(), 3);
        assert_eq!(map.ownership(8), None);
    }

    #[test]
    fn as_few_partitions_as_spread_evenly() {
        let wanted = [
            (1, 1),
            (2, 2),
            (3, 32),
            (5, 64),
            (7, 128),
            (8, 8),
            (20, 256),
        ];
        for (servers, partitions) in wanted {
            assert_eq!(PartitionMap::partitions_default(servers), partitions);
        }
        for servers in 1..=SERVERS_MAX {
            let partitions = PartitionMap::partitions_default(servers);
            assert!(PartitionMap::fixed(partitions, servers).is_ok());
        }
    }

    #[test]
    fn impossible_maps_are_refused() {
        assert_eq!(PartitionMap::fixed(12, 1), Err(MapError::Partitions(12)));
        assert_eq!(PartitionMap::fixed(0, 1), Err(MapError::Partitions(0)));
        assert_eq!(
            PartitionMap::fixed(8192, 1),
            Err(MapError::Partitions(8192))
        );
        assert_eq!(
            PartitionMap::fixed(4, 5),
            Err(MapError::Servers {
                servers: 5,
                partitions: 4
            })
        );
        assert_eq!(
            PartitionMap::fixed(4, 0),
            Err(MapError::Servers {
                servers: 0,
                partitions: 4
            })
        );
        let stray = Ownership {
            owner: SERVERS_MAX,
            epoch: 1,
        };
        assert!(PartitionMap::new(Box::new([stray])).is_err());
        let late = Ownership {
            owner: 0,
            epoch: EPOCH_MAX + 1,
        };
        let error = PartitionMap::new(Box::new([late]));
        assert_eq!(error, Err(MapError::Epoch(EPOCH_MAX + 1)));
    }

    #[test]
    fn fingerprints_tell_maps_apart() {
        let prints = [(4, 1), (4, 2), (8, 2), (256, 2)]
            .map(|(p, s)| PartitionMap::fixed(p, s).unwrap().fingerprint());
        for (index, print) in prints.iter().enumerate() {
            assert!(!prints[..index].contains(print));
        }
    }
}
