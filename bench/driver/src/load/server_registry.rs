//! The run's servers, as its results number them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

/// All servers of the run, each with a place: those that were named, in their order, then those of which a cluster's
/// maps have told since. All workers share it.
#[derive(Debug, Default)]
pub(crate) struct ServerRegistry {
    servers: Mutex<Vec<Entry>>,
    is_of_cluster: AtomicBool,
    /// By partition: the newest entry that the client has seen, once somebody knows how many there are.
    newest: OnceLock<Arc<[AtomicU64]>>,
}

/// A server. One that forgot what it knew comes back under another number, and keeps its place.
#[derive(Debug)]
struct Entry {
    /// As it was named first.
    address: String,
    /// How maps call it.
    aliases: Vec<String>,
    /// Its numbers in maps so far.
    numbers: Vec<u32>,
}

impl Entry {
    fn new(address: &str) -> Self {
        Self {
            address: address.into(),
            aliases: Vec::new(),
            numbers: Vec::new(),
        }
    }

    fn is_at(&self, address: &str) -> bool {
        self.address == address || self.aliases.iter().any(|alias| alias == address)
    }
}

impl ServerRegistry {
    /// The servers at these hosts.
    pub(crate) fn new(hosts: &[String]) -> Self {
        Self {
            servers: Mutex::new(hosts.iter().map(|host| Entry::new(host)).collect()),
            ..Self::default()
        }
    }

    fn servers(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.servers
            .lock()
            .expect("nothing panics while it holds the lock")
    }

    /// Where the servers are, by their places.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let servers = self.servers();
        servers.iter().map(|entry| entry.address.clone()).collect()
    }

    /// The address in maps of the member at `place`, if its host has led to another member, the one with this `number`.
    pub(crate) fn corrected_address(&self, place: usize, number: u32) -> Option<String> {
        let servers = self.servers();
        let entry = &servers[place];
        if entry.numbers.contains(&number) {
            return None;
        }
        entry.aliases.last().cloned()
    }

    /// Whether the servers are members of a cluster.
    pub(crate) fn is_of_cluster(&self) -> bool {
        self.is_of_cluster.load(Ordering::Relaxed)
    }

    /// The servers are members of a cluster, and the one at `place` is called so in maps.
    pub(super) fn met(&self, place: usize, number: u32) {
        self.is_of_cluster.store(true, Ordering::Relaxed);
        let mut servers = self.servers();
        // Of two hosts that are the same server, the first counts.
        let is_known = servers.iter().any(|entry| entry.numbers.contains(&number));
        // A load balancer leads each worker to another member. The first keeps the place, and maps name the others.
        if !is_known && servers[place].numbers.is_empty() {
            servers[place].numbers.push(number);
        }
    }

    /// A map says that these servers are there.
    pub(super) fn named(&self, told: &[(u32, String)]) {
        let mut servers = self.servers();
        for (number, address) in told {
            let known = servers
                .iter_mut()
                .find(|entry| entry.numbers.contains(number));
            if let Some(entry) = known {
                if !entry.is_at(address) {
                    entry.aliases.push(address.clone());
                }
                continue;
            }
            match servers.iter_mut().find(|entry| entry.is_at(address)) {
                Some(entry) => entry.numbers.push(*number),
                None => servers.push(Entry {
                    numbers: vec![*number],
                    ..Entry::new(address)
                }),
            }
        }
    }

    /// The newest entries that the client has seen, of so many partitions.
    pub(super) fn newest(&self, partitions: u32) -> Arc<[AtomicU64]> {
        let unseen = || (0..partitions).map(|_| AtomicU64::new(0)).collect();
        Arc::clone(self.newest.get_or_init(unseen))
    }

    /// The place of the server that is called so in maps.
    pub(crate) fn place(&self, number: u32) -> Option<usize> {
        let servers = self.servers();
        servers
            .iter()
            .position(|entry| entry.numbers.contains(&number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(servers: &[(u32, &str)]) -> Vec<(u32, String)> {
        let owned = |&(number, address): &(u32, &str)| (number, address.to_owned());
        servers.iter().map(owned).collect()
    }

    #[test]
    fn members_behind_one_address_have_their_own_places() {
        let registry = ServerRegistry::new(&["balancer:8080".into()]);
        registry.met(0, 1);
        registry.met(0, 2);
        registry.named(&told(&[(1, "kv1:8080"), (2, "kv2:8080")]));
        assert_eq!(registry.addresses(), ["balancer:8080", "kv2:8080"]);
        assert_eq!(registry.place(2), Some(1));
        assert_eq!(registry.corrected_address(0, 1), None);
        assert_eq!(registry.corrected_address(0, 2).unwrap(), "kv1:8080");
    }

    #[test]
    fn a_server_keeps_its_place_under_whatever_name_and_number() {
        let registry = ServerRegistry::new(&["node0:8080".into(), "node1:8080".into()]);
        assert!(!registry.is_of_cluster());
        registry.met(0, 5);
        // The second did not answer; maps know all by other names.
        registry.named(&told(&[
            (4, "10.0.0.3:8080"),
            (5, "10.0.0.1:8080"),
            (6, "node1:8080"),
        ]));
        assert!(registry.is_of_cluster());
        assert_eq!(
            registry.addresses(),
            ["node0:8080", "node1:8080", "10.0.0.3:8080"]
        );
        let places = |numbers: [u32; 4]| numbers.map(|number| registry.place(number));
        assert_eq!(places([5, 6, 4, 7]), [Some(0), Some(1), Some(2), None]);
        // It has forgotten what it knew.
        registry.named(&told(&[(7, "10.0.0.1:8080"), (8, "10.0.0.4:8080")]));
        assert_eq!(places([5, 7, 8, 9]), [Some(0), Some(0), Some(3), None]);
    }
}
