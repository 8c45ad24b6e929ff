//! The memory of the snapshots that a server receives: their limit, and whether they distort its count of live bytes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use batchkv_store::memory_limit;
use batchkv_store::{Engine, Exportable};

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
    /// The limit that decides when the store is full; `None` if the server's memory has no limit.
    pub(crate) max_bytes: Option<u64>,
    /// Its lock guards the changes of the two flags.
    activity: Mutex<ImportActivity>,
    is_catching_up: AtomicBool,
    has_duplicates: AtomicBool,
}

#[derive(Debug, Default)]
struct ImportActivity {
    running: usize,
    /// The bytes of the records that the running imports will replace.
    replaced_bytes: u64,
    /// The engine's live bytes when the first running import began.
    live_bytes_before: u64,
    idle_since: Option<Duration>,
}

/// Counts an import until it is dropped.
#[derive(Debug)]
pub(crate) struct RunningImport {
    memory: Arc<ImportMemory>,
    replaced_bytes: u64,
}

impl ImportMemory {
    pub(crate) fn new(max_bytes: Option<u64>) -> Self {
        Self {
            max_bytes,
            ..Self::default()
        }
    }

    /// The live bytes without second copies. A running import may succeed or fail, so the larger of the two results counts.
    pub(crate) fn record_bytes(&self, engine: &impl Engine) -> u64 {
        let activity = self.activity.lock();
        let live_bytes = engine.live_bytes();
        let installed_bytes = live_bytes.saturating_sub(activity.replaced_bytes);
        installed_bytes.max(activity.live_bytes_before.min(live_bytes))
    }

    /// Counts an import that will replace `replaced_bytes` of the `live_bytes`.
    pub(crate) fn begin(self: &Arc<Self>, replaced_bytes: u64, live_bytes: u64) -> RunningImport {
        let mut activity = self.activity.lock();
        if activity.running == 0 {
            activity.live_bytes_before = live_bytes;
        }
        activity.running += 1;
        activity.replaced_bytes += replaced_bytes;
        activity.idle_since = None;
        self.is_catching_up.store(true, SeqCst);
        self.has_duplicates.fetch_or(replaced_bytes > 0, SeqCst);
        RunningImport {
            memory: Arc::clone(self),
            replaced_bytes,
        }
    }

    /// Whether the server has lately gained records that the other servers had before.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.is_catching_up.load(SeqCst)
    }

    /// Whether an import is running.
    pub(crate) fn is_receiving(&self) -> bool {
        self.running() > 0
    }

    pub(crate) fn running(&self) -> usize {
        self.activity.lock().running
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
        let Some(max_bytes) = self.max_bytes.filter(|max| engine.live_bytes() > *max) else {
            return Ok(());
        };
        let deadline_bytes = match memory_limit::expiring_records(engine, slots) {
            0 => 0,
            records => max_bytes / ROUNDING_PART + records * DEADLINE_BYTES,
        };
        if self.record_bytes(engine) <= max_bytes + deadline_bytes {
            return Ok(());
        }
        Err(format!(
            "the records of this server's partitions need more than its limit of {} MiB; if that lasts, `batchkv-admin status` names \
             the size that they need: raise --max-memory, add servers, or delete records",
            max_bytes >> 20
        ))
    }
}

impl Drop for RunningImport {
    fn drop(&mut self) {
        let mut activity = self.memory.activity.lock();
        activity.running -= 1;
        activity.replaced_bytes -= self.replaced_bytes;
    }
}
