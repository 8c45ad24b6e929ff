//! Reads the counters and the state of a running server, for its log, its metrics and its status.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use batchkv_protocol::store_state::StoreState;
use batchkv_protocol::{ClusterStatus, DetailedStatus, Refusal};
use batchkv_store::{Evictor, memory_limit};

use crate::budget::Budget;
use crate::executor::Executor;
use crate::stats::{Snapshot, Stats};

/// Reads a running server's counters.
#[derive(Clone)]
pub struct Observer {
    pub(crate) stats: Arc<Stats>,
    pub(crate) budget: Arc<Budget>,
    executor: Arc<dyn ObservedExecutor>,
    /// Tells whether a member is ready. It is empty while the member joins, and `None` outside a cluster.
    readiness: Option<Arc<OnceLock<IsReadyFn>>>,
}

type IsReadyFn = Box<dyn Fn() -> bool + Send + Sync>;

impl Observer {
    pub(crate) fn new(
        executor: Arc<impl Executor>,
        stats: Arc<Stats>,
        budget: Arc<Budget>,
    ) -> Self {
        Self {
            stats,
            budget,
            readiness: executor.is_member().then(Arc::default),
            executor,
        }
    }

    /// Lets `is_ready` decide on a member's readiness from now on.
    #[cfg(feature = "cluster")]
    pub(crate) fn set_readiness(&self, is_ready: impl Fn() -> bool + Send + Sync + 'static) {
        if let Some(readiness) = &self.readiness {
            readiness.get_or_init(|| Box::new(is_ready));
        }
    }

    /// The present counters.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.executor.complete(Snapshot {
            pending_bytes: self.budget.pending_bytes(),
            ..self.stats.snapshot()
        })
    }

    /// The status of the server's cluster, as the server knows it. `None` if the server is in no cluster.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterStatus> {
        self.executor.cluster()
    }

    /// See [`Executor::shortage`].
    #[must_use]
    pub fn shortage(&self, refusal: Refusal) -> Option<String> {
        self.executor.shortage_of(refusal)
    }

    /// The details for a client's status request, with these settings. The part [`DetailedStatus::full`] stays empty.
    pub(crate) fn details(&self, description: &[(String, String)]) -> DetailedStatus {
        let snapshot = self.snapshot();
        let store_state = self.executor.store_state(&snapshot).to_setting();
        DetailedStatus {
            counters: snapshot.counters,
            settings: [description, &[store_state]].concat(),
            cluster: self.cluster(),
            ..DetailedStatus::default()
        }
    }

    /// Whether the server has caught up since its start with all the data that it holds. Another server may be stopped
    /// then. A server outside a cluster is ready when it serves.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.readiness
            .as_ref()
            .is_none_or(|slot| slot.get().is_some_and(|is_ready| is_ready()))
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
}

/// An executor without its associated type, so that [`Observer`] needs no type parameter.
trait ObservedExecutor: Send + Sync {
    /// Adds the store's figures to the connections' counters.
    fn complete(&self, counters: Snapshot) -> Snapshot;
    fn store_state(&self, snapshot: &Snapshot) -> StoreState;
    fn cluster(&self) -> Option<ClusterStatus>;
    fn shortage_of(&self, refusal: Refusal) -> Option<String>;
}

impl<X: Executor> ObservedExecutor for X {
    fn complete(&self, counters: Snapshot) -> Snapshot {
        let is_full =
            |max_bytes| memory_limit::is_full(self.free_memory_bytes(max_bytes), max_bytes);
        Snapshot {
            usage: self.usage(),
            evicted: self.evictor().map_or(0, Evictor::evicted),
            is_memory_full: self.max_memory_bytes().is_some_and(is_full),
            disk_refusal: self.disk_refusal(),
            full_servers: self.member().map(|member| member.full_servers()),
            full_disks: self.member().map(|member| member.full_disks()),
            ..counters
        }
    }

    fn store_state(&self, snapshot: &Snapshot) -> StoreState {
        let (shortages, waiting_snapshots) = match self.member() {
            Some(member) => (member.shortages(), member.waiting_snapshots()),
            None => {
                let memory_refusal = snapshot.is_memory_full.then_some(Refusal::OutOfMemory);
                let refusals = memory_refusal.into_iter().chain(snapshot.disk_refusal);
                (
                    refusals.filter_map(|it| self.shortage(it)).collect(),
                    Vec::new(),
                )
            }
        };
        StoreState {
            records: snapshot.usage.records,
            memory_bytes: snapshot.usage.memory_bytes,
            bytes_until_eviction: self
                .evictor()
                .and(self.max_memory_bytes())
                .map(|max_bytes| self.free_memory_bytes(max_bytes)),
            is_disk_full: snapshot.disk_refusal == Some(Refusal::DiskFull),
            full_disks: snapshot.full_disks.clone().unwrap_or_default(),
            shortages,
            waiting_snapshots,
        }
    }

    fn cluster(&self) -> Option<ClusterStatus> {
        self.admin_api()?.status()
    }

    fn shortage_of(&self, refusal: Refusal) -> Option<String> {
        self.shortage(refusal)
    }
}
