//! The partition map that all threads of a server share. Its changes are sent to clients.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use batchkv_protocol::{
    Control, MapFrame, Ownership, OwnershipTable, PartitionMap, SendBuffer, ServerAddress,
};
use tokio::sync::watch;

/// The owner of each partition, as this server knows it. If the servers' addresses are known, every change is sent to
/// the clients that understand it ([`FEATURE_MAP`](batchkv_protocol::control::FEATURE_MAP)).
#[derive(Debug)]
pub struct SharedMap {
    live: OwnershipTable,
    servers: Mutex<Vec<ServerAddress>>,
    /// Increases with every change. A version is published only when its changes can be read.
    version: AtomicU64,
    /// Wakes the threads after each change. Requests read `version` instead, which needs no lock.
    changes: watch::Sender<u64>,
    notifies_clients: bool,
}

impl SharedMap {
    /// Starts with the owners of `map`. Without `servers`, no client is ever sent a change.
    #[must_use]
    pub fn new(map: &PartitionMap, servers: Vec<ServerAddress>) -> Self {
        Self {
            live: OwnershipTable::new(map),
            notifies_clients: !servers.is_empty(),
            servers: Mutex::new(servers),
            version: AtomicU64::new(1),
            changes: watch::Sender::new(1),
        }
    }

    /// The table of owners and epochs. Change it only with [`offer`](Self::offer), so that clients are notified.
    #[must_use]
    pub(crate) fn live(&self) -> &OwnershipTable {
        &self.live
    }

    /// Stores the owners whose epochs are higher than the known ones. All of them are stored before a client is
    /// notified. Returns how many were stored.
    pub fn offer(&self, heard: impl IntoIterator<Item = (u32, Ownership)>) -> usize {
        let heard = heard.into_iter();
        let taken = heard
            .filter(|&(partition, heard)| self.live.offer(partition, heard))
            .count();
        if taken > 0 {
            self.publish();
        }
        taken
    }

    /// Replaces the servers' addresses. They are sent only if the map was created with addresses.
    pub fn set_servers(&self, servers: Vec<ServerAddress>) {
        *self.servers.lock().unwrap_or_else(PoisonError::into_inner) = servers;
        self.publish();
    }

    fn publish(&self) {
        self.changes.send_modify(|version| {
            *version += 1;
            self.version.store(*version, Ordering::Release);
        });
    }

    /// Whether changes are sent to clients.
    #[must_use]
    pub(crate) fn notifies_clients(&self) -> bool {
        self.notifies_clients
    }

    /// The current version. The first is 1.
    #[must_use]
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// A receiver that is notified of each version.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Appends the whole map to `out` and returns its version. The map may be newer than that version, and is never
    /// older.
    pub(crate) fn write(&self, out: &mut SendBuffer) -> u64 {
        let version = self.version();
        let servers = self.servers.lock().unwrap_or_else(PoisonError::into_inner);
        Control::Map(MapFrame {
            version,
            servers: servers.clone(),
            partitions: self.live.snapshot().partitions().to_vec(),
        })
        .write(out);
        version
    }
}
