//! The thread that syncs the log. Records that are appended during a sync go into the next one.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use batchkv_journal::{CommitSchedule, DiskBudget, JournalFault, SyncPolicy};
use batchkv_store::{DiskEngine, Exportable};

use super::checkpoint::{Checkpointer, DurableStore};

/// Time until the next check of an engine or a checkpoint that has fallen behind.
const HELD_PAUSE: Duration = Duration::from_millis(5);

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
            let is_held = self.is_behind() || log.waits_for_checkpoint();
            log.hold(is_held);
            // The log's state reports a fault.
            let _fault = self.sync(is_held, is_closed);
            self.prepare();
            if log.policy() != SyncPolicy::Always {
                // Connections write the log themselves. None of them then syncs or waits for a sync.
                let _fault = log.rotate(&store.disk);
            }
            if is_closed {
                return log.fault().cloned().map_or(Ok(()), Err);
            }
            let now = Instant::now();
            let pause = if is_held {
                HELD_PAUSE
            } else {
                DiskBudget::MEASURE_PAUSE
            };
            let until_due = self
                .schedule
                .due()
                .map(|due| due.saturating_duration_since(now));
            thread::park_timeout(until_due.map_or(pause, |due| due.min(pause)));
        }
    }

    /// Whether the engine has more to flush and to merge than it should. Answers to writes wait then.
    fn is_behind(&self) -> bool {
        let files = self.store.shared.engine.on_disk();
        files.is_some_and(DiskEngine::is_behind)
    }

    /// Writes and syncs the records that are due.
    fn sync(&mut self, is_held: bool, is_closed: bool) -> Result<(), JournalFault> {
        let log = &self.store.shared.log;
        let is_due = self.schedule.is_sync_due(log, Instant::now());
        // A checkpoint that waits for a sync ends the hold.
        let is_urgent = is_closed || log.is_sync_wanted();
        if is_urgent || !is_held && (log.needs_segment() || is_due) {
            return log.make_durable();
        }
        if is_due { log.sync_written() } else { Ok(()) }
    }

    /// Advances the checkpoints, and reserves space for the next segment before the current one is full.
    pub(super) fn prepare(&mut self) {
        self.checkpointer.advance();
        // Until the engine can flush, further writes must fit into memory.
        let has_space = self.checkpointer.is_saved() || !self.is_behind();
        let (log, now) = (&self.store.shared.log, Instant::now());
        self.schedule.set_exhausted(log.budget.is_exhausted());
        self.schedule.set_space(log.budget.space());
        self.schedule
            .maintain(log, &self.store.disk, has_space, now);
    }
}
