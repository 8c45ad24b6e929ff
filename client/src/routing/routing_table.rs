//! The client's knowledge of the owners of partitions and the addresses of servers. It comes from hellos, from maps that
//! servers push, and from refused groups.

use crate::routing::router::RoutingPlan;
use batchkv_protocol::{MapFrame, Ownership, OwnershipTable, PartitionMap};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::watch;

/// A routing table, shared by a client and all its connections. Of all reported owners of a partition, it keeps the one with
/// the highest epoch.
///
/// ```
/// use batchkv_client::protocol::{Ownership, PartitionMap};
/// use batchkv_client::internal::routing_table::RoutingTable;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let routes = RoutingTable::new(&PartitionMap::fixed(4, 2)?);
/// let moved = Ownership { owner: 1, epoch: 2 };
/// routes.offer(0, moved);
/// assert_eq!(routes.live().ownership(0), Some(moved));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct RoutingTable {
    live: OwnershipTable,
    known: Mutex<RoutingState>,
    /// Increases after each update.
    generation: watch::Sender<u64>,
}

#[derive(Debug)]
struct RoutingState {
    /// The addresses in each server's newest map, by the number of the server that sent it.
    told: BTreeMap<u32, AddressList>,
    /// The current plan, and the number of changes to the ownership table from which it was built.
    plan: (u64, Arc<RoutingPlan>),
}

/// The addresses of servers by their numbers, as reported by one server.
#[derive(Debug)]
struct AddressList {
    /// The number of updates when the report came.
    learnt: u64,
    addresses: BTreeMap<u32, String>,
}

impl RoutingTable {
    /// Starts with the owners in `map`, and without addresses.
    #[must_use]
    pub fn new(map: &PartitionMap) -> Self {
        Self {
            live: OwnershipTable::new(map),
            known: Mutex::new(RoutingState {
                told: BTreeMap::new(),
                plan: (0, Arc::new(RoutingPlan::new(map.clone()))),
            }),
            generation: watch::Sender::new(0),
        }
    }

    /// The owners of all partitions.
    #[must_use]
    pub fn live(&self) -> &OwnershipTable {
        &self.live
    }

    /// Updates the table from a map that server `from` pushed. Version numbers of different servers cannot be compared. Each
    /// connection gets the server's newest map last, so the last map from a server replaces its earlier ones.
    pub(crate) fn learn(&self, from: u32, map: &MapFrame) {
        let servers = map.servers.iter();
        let addresses = servers.map(|server| (server.id, server.address.clone()));
        let told = AddressList {
            learnt: self.generation(),
            addresses: addresses.collect(),
        };
        self.known().told.insert(from, told);
        self.hear(&map.partitions);
    }

    /// Updates the owners of all partitions, given in the order of the partitions.
    pub fn hear(&self, partitions: &[Ownership]) {
        self.live.offer_all(partitions);
        self.notify();
    }

    /// Updates an owner that a server named when it refused a group.
    pub fn offer(&self, partition: u32, heard: Ownership) {
        if self.live.offer(partition, heard) {
            self.notify();
        }
    }

    /// All servers that any map names, by their numbers, each with its most likely address.
    #[must_use]
    pub fn servers(&self) -> Vec<(u32, String)> {
        let known = self.known();
        let named: BTreeSet<u32> = known
            .told
            .values()
            .flat_map(|told| told.addresses.keys().copied())
            .collect();
        drop(known);
        let place = |server| Some((server, self.addresses(server).into_iter().next()?));
        named.into_iter().filter_map(place).collect()
    }

    /// The possible addresses of `server`, without duplicates: first its own report, then those of others, the latest first.
    pub(crate) fn addresses(&self, server: u32) -> Vec<String> {
        let known = self.known();
        let mut told: Vec<_> = known.told.iter().collect();
        told.sort_by_key(|(from, told)| (**from != server, Reverse(told.learnt)));
        let mut addresses: Vec<String> = Vec::new();
        for address in told
            .iter()
            .filter_map(|(_, told)| told.addresses.get(&server))
        {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        addresses
    }

    /// The most likely address of `server`. Waits until a server reports one.
    pub async fn address(&self, server: u32) -> String {
        self.address_but(server, &[]).await
    }

    /// Like [`address`](Self::address), but skips the `known` addresses. A new one means that the server has moved, or that
    /// another server got its number.
    pub(crate) async fn address_but(&self, server: u32, known: &[String]) -> String {
        loop {
            let (generation, mut addresses) =
                (self.generation(), self.addresses(server).into_iter());
            if let Some(address) = addresses.find(|address| !known.contains(address)) {
                return address;
            }
            self.changed_since(generation).await;
        }
    }

    /// The current plan for splitting batches.
    pub(crate) fn plan(&self) -> Arc<RoutingPlan> {
        let changes = self.live.changes();
        let mut known = self.known();
        if known.plan.0 != changes {
            known.plan = (changes, Arc::new(RoutingPlan::new(self.live.snapshot())));
        }
        Arc::clone(&known.plan.1)
    }

    /// The number of updates so far. Read it before the data that an update may change.
    #[must_use]
    pub(crate) fn generation(&self) -> u64 {
        *self.generation.borrow()
    }

    /// Waits until the number of updates is above `generation`.
    pub(crate) async fn changed_since(&self, generation: u64) {
        // The sender lives as long as `self`.
        let _ = self
            .generation
            .subscribe()
            .wait_for(|now| *now > generation)
            .await;
    }

    fn notify(&self) {
        self.generation.send_modify(|generation| *generation += 1);
    }

    fn known(&self) -> MutexGuard<'_, RoutingState> {
        self.known
            .lock()
            .expect("nothing panics while it holds the lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use batchkv_protocol::ServerAddress;

    fn owned(owner: u32, epoch: u64) -> Ownership {
        Ownership { owner, epoch }
    }

    fn map(version: u64, address: &str, partitions: [Ownership; 2]) -> MapFrame {
        MapFrame {
            version,
            servers: vec![ServerAddress {
                id: 1,
                address: address.into(),
            }],
            partitions: partitions.into(),
        }
    }

    #[tokio::test]
    async fn the_highest_epoch_wins_from_any_source() {
        let routes = RoutingTable::new(&PartitionMap::fixed(2, 2).unwrap());
        let before = routes.plan();
        assert!(Arc::ptr_eq(&before, &routes.plan()));
        routes.learn(0, &map(2, "a:1", [owned(1, 3), owned(1, 1)]));
        routes.changed_since(0).await;
        routes.learn(1, &map(1, "b:1", [owned(0, 2), owned(0, 2)]));
        let partitions = [owned(1, 3), owned(0, 2)];
        assert_eq!(routes.live().snapshot().partitions(), partitions);
        assert!(!Arc::ptr_eq(&before, &routes.plan()));
        routes.offer(0, owned(0, 3));
        assert_eq!(routes.live().ownership(0), Some(owned(1, 3)));
    }

    #[tokio::test]
    async fn versions_of_several_servers_are_not_compared() {
        let routes = RoutingTable::new(&PartitionMap::fixed(2, 2).unwrap());
        let partitions = [owned(0, 1), owned(1, 1)];
        // Server 0 has sent many maps and server 2 few, but the map of server 2 is the later one.
        routes.learn(0, &map(900, "old:1", partitions));
        assert_eq!(routes.address(1).await, "old:1");
        routes.learn(2, &map(3, "new:1", partitions));
        assert_eq!(routes.addresses(1), ["new:1", "old:1"]);
        // A server's own report goes first. A restarted server counts its versions from 1 again.
        routes.learn(1, &map(50, "own:1", partitions));
        routes.learn(1, &map(1, "moved:1", partitions));
        routes.learn(0, &map(901, "old:1", partitions));
        assert_eq!(routes.addresses(1), ["moved:1", "old:1", "new:1"]);
        assert!(routes.addresses(0).is_empty());
    }

    #[tokio::test]
    async fn a_new_address_wakes_its_waiters() {
        let routes = RoutingTable::new(&PartitionMap::fixed(2, 2).unwrap());
        let partitions = [owned(0, 1), owned(1, 1)];
        routes.learn(1, &map(1, "own:1", partitions));
        let known = routes.addresses(1);
        let learning = async { routes.learn(0, &map(1, "another:1", partitions)) };
        // In this order, so that the waiter is there first.
        let (address, ()) = tokio::join!(routes.address_but(1, &known), learning);
        assert_eq!(address, "another:1");
    }
}
