//! The number of a table's records. Each thread counts its own inserts and deletes, and a reader adds them up.

use crate::system::{AtomicU64, ThreadLocal};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

/// Odd, so that the starts of threads differ modulo any power of two. About 256 divided by the golden ratio, so they spread.
const STAGGER: u64 = 157;

#[derive(Debug)]
pub(super) struct RecordCount {
    all: Arc<StoreCounts>,
    table: usize,
}

#[derive(Debug)]
struct StoreCounts {
    threads: ThreadLocal<ThreadCounts>,
    tables: usize,
    started_threads: AtomicU32,
}

#[derive(Debug)]
struct ThreadCounts {
    /// Its balances begin here. Threads with equal work thus reach round numbers at different times.
    start: u64,
    /// They lie together, so no other thread writes their lines.
    tables: Box<[TableCount]>,
}

/// Both only rise, and only their thread changes them.
#[derive(Debug, Default)]
struct TableCount {
    added: AtomicU64,
    removed: AtomicU64,
}

impl RecordCount {
    /// One count for each of a store's tables.
    pub(super) fn for_each(tables: usize) -> impl Iterator<Item = Self> {
        let all = Arc::new(StoreCounts {
            threads: ThreadLocal::new(),
            tables,
            started_threads: AtomicU32::new(0),
        });
        (0..tables).map(move |table| Self {
            all: Arc::clone(&all),
            table,
        })
    }

    /// The table's number in its store.
    #[inline]
    pub(super) fn table(&self) -> usize {
        self.table
    }

    /// Exact while no thread changes it. Otherwise it may also count records that are removed during the call.
    pub(super) fn get(&self) -> u64 {
        self.sum(1)
    }

    /// As [`get`](Self::get), for so many `tables` from this one on. It visits the threads only twice.
    pub(super) fn sum(&self, tables: usize) -> u64 {
        let counts = || {
            self.all
                .threads
                .iter()
                .flat_map(|counts| &counts.tables[self.table..][..tables])
        };
        // A record is counted as added before any thread can remove it. So this order sees the addition of each removal that it sees.
        let removed: u64 = counts().map(|it| it.removed.load(Acquire)).sum();
        let added: u64 = counts().map(|it| it.added.load(Relaxed)).sum();
        added - removed
    }

    /// The number of threads that have changed a count of the store.
    #[inline]
    pub(super) fn threads(&self) -> u32 {
        self.all.started_threads.load(Relaxed)
    }

    /// Counts new records while their bucket is locked, or removed ones. Returns the thread's *balance*: a start of its own, plus the
    /// records that it has added, less those that it has removed. It may wrap.
    #[inline(always)]
    pub(super) fn change(&self, added: u64, removed: u64) -> u64 {
        let own = self.all.threads.get_or(|| ThreadCounts {
            start: u64::from(self.all.started_threads.fetch_add(1, Relaxed)) * STAGGER,
            tables: (0..self.all.tables)
                .map(|_| TableCount::default())
                .collect(),
        });
        let count = &own.tables[self.table];
        let added = count.added.load(Relaxed) + added;
        let removed = count.removed.load(Relaxed) + removed;
        count.added.store(added, Relaxed);
        count.removed.store(removed, Release);
        (own.start + added).wrapping_sub(removed)
    }
}
