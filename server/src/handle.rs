//! Access to a running server: its counters, its status, and its partition map.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use batchkv_protocol::store_state::StoreState;
use batchkv_protocol::{ClusterStatus, DetailedStatus, Refusal};
use batchkv_store::{Evictor, Usage};

use crate::executor::shared_map::SharedMap;
use crate::native::handshake::StatusDetails;
use crate::net::budget::Budget;
use crate::stats::{Snapshot, Stats};

/// A running server. The handle stays valid after the server has stopped.
#[derive(Clone)]
pub struct Handle {
    pub(crate) observer: Observer,
    map: Arc<SharedMap>,
    details: Arc<OnceLock<StatusDetails>>,
}

impl Handle {
    /// The server's counters.
    #[must_use]
    pub fn observer(&self) -> &Observer {
        &self.observer
    }

    /// The owner of each partition. An ownership that is [offered](SharedMap::offer) to it applies from the next group
    /// on, and is sent to the clients.
    #[must_use]
    pub fn map(&self) -> &Arc<SharedMap> {
        &self.map
    }

    /// From now on a full store evicts records instead of refusing puts. Only the first call counts.
    pub fn evict_by(&self, evictor: Evictor) {
        let _set_once = self.observer.stats.evictor.set(evictor);
    }

    /// Lets clients read these settings, each with its name, beside the server's counters and the status of its cluster.
    pub fn describe(&self, settings: Vec<(String, String)>) {
        let observer = self.observer.clone();
        let details = move || DetailedStatus {
            counters: observer.stats.snapshot().counters,
            settings: [&settings[..], &[observer.store_state().to_setting()]].concat(),
            cluster: observer.cluster(),
            ..DetailedStatus::default()
        };
        let _described_once = self.details.set(StatusDetails(Box::new(details)));
    }

    pub(crate) fn new(
        observer: Observer,
        map: Arc<SharedMap>,
        details: Arc<OnceLock<StatusDetails>>,
    ) -> Self {
        Self {
            observer,
            map,
            details,
        }
    }
}

/// Reads a running server's counters.
#[derive(Clone)]
pub struct Observer {
    pub(crate) stats: Arc<Stats>,
    pub(crate) usage: Arc<dyn Fn() -> Usage + Send + Sync>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) is_memory_full: Arc<dyn Fn() -> bool + Send + Sync>,
    pub(crate) disk_refusal: Arc<dyn Fn() -> Option<Refusal> + Send + Sync>,
    pub(crate) shortage: Arc<dyn Fn(Refusal) -> Option<String> + Send + Sync>,
    /// As in [`StoreState`].
    pub(crate) shortages: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    pub(crate) waiting_snapshots: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    /// The full servers of the server's cluster, if it is in one.
    pub(crate) full_servers: Option<Arc<dyn Fn() -> Vec<u64> + Send + Sync>>,
    pub(crate) full_disks: Option<Arc<dyn Fn() -> Vec<u64> + Send + Sync>>,
    /// The status of the server's cluster, if it is in one.
    pub(crate) cluster: Option<ClusterStatusFn>,
    /// Whether the server has all the data that it is to hold. `None`: as soon as it serves. Empty while a member joins.
    pub(crate) is_ready: Option<Arc<OnceLock<IsReadyFn>>>,
}

type IsReadyFn = Box<dyn Fn() -> bool + Send + Sync>;

/// Returns `None` once the server is no longer a member.
type ClusterStatusFn = Arc<dyn Fn() -> Option<ClusterStatus> + Send + Sync>;

impl Observer {
    /// The status of the server's cluster, as the server knows it. `None` if the server is in no cluster.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterStatus> {
        self.cluster.as_ref().and_then(|look| look())
    }

    /// Whether the server's own memory is so full that it refuses puts, or at least the longest ones.
    #[must_use]
    pub fn is_memory_full(&self) -> bool {
        (self.is_memory_full)()
    }

    /// The reason why the server's disk takes no writes at present, if there is one.
    #[must_use]
    pub fn disk_refusal(&self) -> Option<Refusal> {
        (self.disk_refusal)()
    }

    /// See [`Executor::shortage`](crate::executor::Executor::shortage).
    #[must_use]
    pub fn shortage(&self, refusal: Refusal) -> Option<String> {
        (self.shortage)(refusal)
    }

    /// The ids of the servers in the server's cluster whose memory is full. `None` if the server is in no cluster.
    #[must_use]
    pub fn full_servers(&self) -> Option<Vec<u64>> {
        self.full_servers.as_ref().map(|look| look())
    }

    /// The same for full disks.
    #[must_use]
    pub fn full_disks(&self) -> Option<Vec<u64>> {
        self.full_disks.as_ref().map(|look| look())
    }

    fn store_state(&self) -> StoreState {
        let usage = self.snapshot().usage;
        StoreState {
            records: usage.records,
            memory_bytes: usage.memory_bytes,
            is_disk_full: self.disk_refusal() == Some(Refusal::DiskFull),
            full_disks: self.full_disks().unwrap_or_default(),
            shortages: (self.shortages)(),
            waiting_snapshots: (self.waiting_snapshots)(),
        }
    }

    /// Whether the server has caught up since its start with all the data that it holds. Another server may be stopped
    /// then. A server outside a cluster is ready when it serves.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.is_ready
            .as_ref()
            .is_none_or(|slot| slot.get().is_some_and(|is_ready| is_ready()))
    }

    #[cfg(feature = "gateway")]
    pub(crate) fn is_member(&self) -> bool {
        self.is_ready.is_some()
    }

    /// Up to `count` addresses with their open connections, the most first.
    #[must_use]
    pub fn busiest_addresses(&self, count: usize) -> Vec<(IpAddr, u64)> {
        self.stats.addresses.busiest(count)
    }

    /// The memory that all connections together may take.
    #[must_use]
    pub fn buffer_bytes_max(&self) -> u64 {
        self.budget.bytes_max()
    }

    /// The present counters.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        Snapshot {
            usage: (self.usage)(),
            evicted: self.stats.evicted(),
            pending_bytes: self.budget.pending_bytes(),
            ..self.stats.snapshot()
        }
    }
}
