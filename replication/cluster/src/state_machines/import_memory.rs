//! The memory of the snapshots that a server receives: their limit, and whether they distort its count of live bytes.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use batchkv_store::Exportable;

use crate::mutex::Mutex;

/// The most bytes that a first deadline adds to a record in any engine, before its block is rounded up.
const DEADLINE_BYTES: u64 = 48;
/// That rounding adds at most one part in this many.
const ROUNDING_PART: u64 = 8;
/// An import counts this long after its end, until a few announcements have come and gone.
const SETTLE_TIME: Duration = Duration::from_millis(400);

/// Shared by all replicas of a server.
#[derive(Debug, Default)]
pub(crate) struct ImportMemory {
    /// Empty if the server's memory has no limit.
    pub(crate) max_bytes: OnceLock<u64>,
    /// Its lock guards the changes of the two flags.
    activity: Mutex<ImportActivity>,
    is_catching_up: AtomicBool,
    has_duplicates: AtomicBool,
}

#[derive(Debug, Default)]
struct ImportActivity {
    running: usize,
    idle_since: Option<Duration>,
}

/// Counts an import until it is dropped.
#[derive(Debug)]
pub(crate) struct RunningImport(Arc<ImportMemory>);

impl ImportMemory {
    pub(crate) fn begin(self: &Arc<Self>, replaces_records: bool) -> RunningImport {
        let mut activity = self.activity.lock();
        activity.running += 1;
        activity.idle_since = None;
        self.is_catching_up.store(true, SeqCst);
        self.has_duplicates.fetch_or(replaces_records, SeqCst);
        RunningImport(Arc::clone(self))
    }

    /// Whether the server has lately gained records that the other servers had before.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.is_catching_up.load(SeqCst)
    }

    /// Whether an import is running.
    pub(crate) fn is_receiving(&self) -> bool {
        self.activity.lock().running > 0
    }

    /// Whether it has lately held a partition twice.
    pub(crate) fn has_duplicates(&self) -> bool {
        self.has_duplicates.load(SeqCst)
    }

    /// Ends both states when it is time. The caller does this periodically, with its monotonic time.
    pub(crate) fn settle(&self, now: Duration) {
        let mut activity = self.activity.lock();
        if activity.running == 0 && now >= *activity.idle_since.get_or_insert(now) + SETTLE_TIME {
            self.is_catching_up.store(false, SeqCst);
            self.has_duplicates.store(false, SeqCst);
        }
    }

    /// Checks that the server may keep its first copy of a partition. A full store still takes deadlines, so a server with the
    /// same limit must take those records too.
    pub(super) fn check_first_copy(
        &self,
        engine: &impl Exportable,
        slots: u32,
    ) -> Result<(), String> {
        let Some(&max_bytes) = self
            .max_bytes
            .get()
            .filter(|max| engine.live_bytes() > **max)
        else {
            return Ok(());
        };
        let with_deadlines =
            (0..slots).filter(|slot| engine.earliest_deadline(*slot).get().is_some());
        let records: u64 = with_deadlines.map(|slot| engine.records(slot)).sum();
        let allowed_bytes = max_bytes + max_bytes / ROUNDING_PART + records * DEADLINE_BYTES;
        if records > 0 && engine.live_bytes() <= allowed_bytes {
            return Ok(());
        }
        Err(format!(
            "the records of this server's partitions need more than its limit of {max_bytes} bytes: raise --max-memory, add \
             servers, or delete records"
        ))
    }
}

impl Drop for RunningImport {
    fn drop(&mut self) {
        self.0.activity.lock().running -= 1;
    }
}
