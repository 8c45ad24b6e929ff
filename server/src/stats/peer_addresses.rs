//! Counts the open connections of each address, so that an operator can tell whose they are.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Debug, Default)]
pub(crate) struct PeerAddresses(Mutex<HashMap<IpAddr, u64>>);

impl PeerAddresses {
    pub(crate) fn opened(&self, address: IpAddr) {
        *self.counts().entry(address).or_default() += 1;
    }

    pub(crate) fn closed(&self, address: IpAddr) {
        let mut counts = self.counts();
        match counts.get_mut(&address) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = counts.remove(&address),
        }
    }

    /// Up to `count` addresses with their connections, the most first.
    pub(crate) fn busiest(&self, count: usize) -> Vec<(IpAddr, u64)> {
        let mut counts: Vec<_> = self.counts().clone().into_iter().collect();
        counts.sort_unstable_by_key(|(address, connections)| (Reverse(*connections), *address));
        counts.truncate(count);
        counts
    }

    fn counts(&self) -> MutexGuard<'_, HashMap<IpAddr, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_addresses_with_the_most_open_connections_come_first() {
        let addresses = PeerAddresses::default();
        let address = |last| IpAddr::from([127, 0, 0, last]);
        for last in [1, 2, 2, 3, 3, 3, 4] {
            addresses.opened(address(last));
        }
        for last in [1, 3, 3] {
            addresses.closed(address(last));
        }
        assert_eq!(addresses.busiest(2), [(address(2), 2), (address(3), 1)]);
        assert_eq!(addresses.busiest(9).len(), 3);
    }
}
