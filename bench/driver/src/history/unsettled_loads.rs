//! The records whose loading was repeated after an unknown outcome. The first put may still take effect, after any later write.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use batchkv_workload::Stamp;

/// All workers and readers of a client share it.
#[derive(Debug, Default)]
pub(crate) struct UnsettledLoads {
    /// Lets a run without such records avoid the lock.
    has_any: AtomicBool,
    records: Mutex<HashSet<u64>>,
}

impl UnsettledLoads {
    pub(crate) fn add(&self, record: u64) {
        self.records().insert(record);
        self.has_any.store(true, Ordering::Release);
    }

    /// Whether this is a loaded value that the record may have at any time.
    #[inline]
    pub(crate) fn allows(&self, record: u64, stamp: Stamp) -> bool {
        stamp.sequence == 0
            && self.has_any.load(Ordering::Acquire)
            && self.records().contains(&record)
    }

    fn records(&self) -> MutexGuard<'_, HashSet<u64>> {
        let records = self.records.lock();
        records.expect("nothing panics while it holds the lock")
    }
}
