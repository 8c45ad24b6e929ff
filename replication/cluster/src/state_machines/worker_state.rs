//! Lets another thread act in place of an idle worker.

use crate::mutex::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Whether a worker has jobs.
#[derive(Debug, Default)]
pub(super) struct WorkerState {
    /// Jobs that are queued or running.
    unfinished: AtomicUsize,
    /// Locked by the thread that does the worker's work.
    running: Mutex<()>,
}

impl WorkerState {
    /// A job is about to be queued.
    pub(super) fn add_job(&self) {
        self.unfinished.fetch_add(1, Ordering::SeqCst);
    }

    /// Runs a queued job.
    pub(super) fn run<T>(&self, job: impl FnOnce() -> T) -> T {
        let running = self.running.lock();
        let result = job();
        drop(running);
        self.unfinished.fetch_sub(1, Ordering::SeqCst);
        result
    }

    /// A guard, if the worker has no job. No job starts while the guard lives. The call never waits.
    pub(super) fn hold_idle(&self) -> Option<impl Sized> {
        if self.unfinished.load(Ordering::SeqCst) > 0 {
            return None;
        }
        self.running.try_lock()
    }
}
