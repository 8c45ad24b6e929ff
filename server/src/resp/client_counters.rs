//! The counters of `INFO` that concern Redis' clients alone. Each thread has its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The keys that commands have read. As in Redis, the lookup of a write does not count.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Lookups {
    pub(super) hits: u64,
    pub(super) misses: u64,
}

impl Lookups {
    #[inline(always)]
    pub(super) fn count(&mut self, is_hit: bool) {
        self.hits += u64::from(is_hit);
        self.misses += u64::from(!is_hit);
    }
}

#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct ClientCounters {
    accepted: AtomicU64,
    connections: AtomicU64,
    commands: AtomicU64,
    hits: AtomicU64,
    misses: AtomicU64,
}

/// The sums of all threads.
#[derive(Debug, Default)]
pub(super) struct ClientTotals {
    pub(super) accepted: u64,
    pub(super) connections: u64,
    pub(super) commands: u64,
    pub(super) lookups: Lookups,
}

impl ClientTotals {
    pub(super) fn of(threads: &[Arc<ClientCounters>]) -> Self {
        let mut totals = Self::default();
        for thread in threads {
            totals.accepted += thread.accepted.load(Relaxed);
            totals.connections += thread.connections.load(Relaxed);
            totals.commands += thread.commands.load(Relaxed);
            totals.lookups.hits += thread.hits.load(Relaxed);
            totals.lookups.misses += thread.misses.load(Relaxed);
        }
        totals
    }
}

impl ClientCounters {
    #[inline]
    pub(super) fn add(&self, commands: u64, lookups: Lookups) {
        let amounts = [commands, lookups.hits, lookups.misses];
        for (counter, amount) in [&self.commands, &self.hits, &self.misses]
            .into_iter()
            .zip(amounts)
        {
            if amount > 0 {
                counter.fetch_add(amount, Relaxed);
            }
        }
    }
}

/// Counts a connection until it is dropped.
#[derive(Debug)]
pub(super) struct CountedConnection(pub(super) Arc<ClientCounters>);

impl CountedConnection {
    pub(super) fn new(counters: Arc<ClientCounters>) -> Self {
        counters.accepted.fetch_add(1, Relaxed);
        counters.connections.fetch_add(1, Relaxed);
        Self(counters)
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Relaxed);
    }
}
