//! The thread that syncs the log. Records that are appended during a sync go into the next one.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use batchkv_journal::{CommitSchedule, JournalFault, SyncPolicy};
use batchkv_store::{DiskEngine, Exportable};

use super::checkpoint::{Checkpointer, DurableStore};

/// Time until the next check of an engine that has fallen behind.
const BEHIND_PAUSE: Duration = Duration::from_millis(5);

/// The thread's state.
pub(super) struct Committer<E: Exportable> {
    pub(super) store: Arc<DurableStore<E>>,
    pub(super) schedule: CommitSchedule,
    pub(super) checkpointer: Checkpointer<E>,
}

impl<E: Exportable> Committer<E> {
    /// Runs until the log is closed. All appended records are durable then, or the log's fault is returned.
    pub(super) fn run(mut self) -> Result<(), JournalFault> {
        let store = Arc::clone(&self.store);
        let log = &store.shared.log;
        let _first = log.signals.committer.set(thread::current());
        loop {
            let is_closed = log.is_closed();
            let is_behind = self.is_behind();
            log.hold(is_behind);
            if is_closed || self.is_sync_due(is_behind) {
                // The log's state reports a fault.
                let _fault = log.make_durable();
            }
            self.prepare();
            if log.policy() != SyncPolicy::Always {
                // Connections write the log themselves. None of them then syncs or waits for a sync.
                let _fault = log.rotate(&store.disk);
            }
            if is_closed {
                return log.fault().cloned().map_or(Ok(()), Err);
            }
            self.checkpointer.advance();
            let now = Instant::now();
            match self.schedule.due() {
                _ if is_behind => thread::park_timeout(BEHIND_PAUSE),
                Some(due) => thread::park_timeout(due.saturating_duration_since(now)),
                None => thread::park(),
            }
        }
    }

    /// Whether the engine has more to flush and to merge than it should. Answers to writes wait then.
    fn is_behind(&self) -> bool {
        let files = self.store.shared.engine.on_disk();
        files.is_some_and(DiskEngine::is_behind)
    }

    fn is_sync_due(&mut self, is_behind: bool) -> bool {
        let log = &self.store.shared.log;
        match is_behind {
            // A checkpoint that waits for a sync frees memory.
            true => log.is_sync_wanted(),
            false => log.needs_segment() || self.schedule.is_sync_due(log, Instant::now()),
        }
    }

    /// Reserves room for the next segment before the current one is full.
    pub(super) fn prepare(&mut self) {
        // Until the engine can flush, further writes must fit into memory.
        let has_room = self.checkpointer.is_saved() || !self.is_behind();
        let (log, now) = (&self.store.shared.log, Instant::now());
        self.schedule.maintain(log, &self.store.disk, has_room, now);
    }
}
