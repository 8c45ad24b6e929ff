//! Ownership: tells clients which server owns which partition, and the servers' addresses.
//!
//! A server keeps one [`OwnershipTable`](batchkv_protocol::OwnershipTable). The table starts with the owners that the
//! directory [wants](wanted). When a group or gossip reports a leader, the server [offers](ownership) it to the table.
//! The highest epoch of a partition wins, whatever its source. Clients receive the current table, with the directory's
//! [addresses].

use crate::directory::{Directory, ServerRecord};
use crate::incarnation::TERM_BITS;
use crate::placement::ServerState;
use batchkv_protocol::PartitionMap;
use batchkv_protocol::control::ServerAddress;
use batchkv_protocol::limits::EPOCH_MAX;
use batchkv_protocol::partition_map::Ownership;

/// A partition's epoch on the wire. It rises with each leader, and a new incarnation's epochs are above those of all
/// earlier leaders.
#[must_use]
pub fn epoch(incarnation: u64, term: u64) -> u64 {
    let term = term.min((1 << TERM_BITS) - 1);
    incarnation.min(EPOCH_MAX >> TERM_BITS) << TERM_BITS | term
}

/// The term that an [epoch] contains.
#[must_use]
pub fn term(epoch: u64) -> u64 {
    epoch & ((1 << TERM_BITS) - 1)
}

/// The incarnation that an [epoch] contains.
#[must_use]
pub fn incarnation(epoch: u64) -> u64 {
    epoch >> TERM_BITS
}

/// The ownership that clients see when `server` leads `partition` in `term`; `None` when this server's copy of the
/// directory has no such server or partition.
#[must_use]
pub fn ownership(
    directory: &Directory,
    partition: u32,
    server: u64,
    term: u64,
) -> Option<Ownership> {
    let wanted = directory.partitions().get(partition as usize)?;
    let server = directory.server(server)?;
    Some(Ownership {
        owner: server.index,
        epoch: epoch(wanted.incarnation, term),
    })
}

/// The map before any leader is known. Each partition belongs to the first of its wanted servers that is not gone, at
/// an epoch below that of any leader. `None` before there is a cluster.
#[must_use]
pub fn wanted(directory: &Directory) -> Option<PartitionMap> {
    directory.cluster()?;
    let wanted = (0..).zip(directory.partitions());
    let owned = wanted.map(|(partition, wanted)| {
        let is_alive =
            |id: &&u64| { directory.server(**id) }.is_some_and(|it| it.state != ServerState::Gone);
        let mut replicas = wanted.replicas.iter().filter(is_alive);
        let owned = replicas.find_map(|id| ownership(directory, partition, *id, 0));
        owned.unwrap_or(Ownership {
            owner: 0,
            epoch: epoch(wanted.incarnation, 0),
        })
    });
    PartitionMap::new(owned.collect()).ok()
}

/// The addresses at which clients reach the servers. A server that is declared gone but still runs may still lead
/// partitions.
///
/// An owner that the directory does not know, or no longer knows, has no address: a newer map names another owner.
#[must_use]
pub fn addresses(directory: &Directory) -> Vec<ServerAddress> {
    let address = |server: &ServerRecord| ServerAddress {
        id: server.index,
        address: server.arrival.address.clone(),
    };
    directory.servers().iter().map(address).collect()
}
