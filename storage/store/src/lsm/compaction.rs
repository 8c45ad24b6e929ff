//! The compaction thread: it merges the engine's files, so that few of them overlap and a get searches few.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, Builder, JoinHandle};

use lsm_tree::compaction::Leveled;
use lsm_tree::{AbstractTree, AnyTree};

use super::{NO_SNAPSHOT, system};

/// The size at which a new file is started: small enough for a compaction step to end soon.
pub(super) const FILE_BYTES: u64 = 16 << 20;
/// The levels of the tree.
const LEVELS: usize = 7;
/// The most files that may overlap: each get looks at all of them.
const OVERLAPPING_FILES_MAX: usize = 20;

/// The compaction thread. It sleeps until it is woken, and ends when this value is dropped.
pub(super) struct Compactor {
    thread: Option<JoinHandle<()>>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    ends: AtomicBool,
    /// The error that stopped the last compaction, if there was one.
    failed: Mutex<Option<io::Error>>,
}

impl Compactor {
    pub(super) fn start(tree: AnyTree) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let merge = {
            let shared = Arc::clone(&shared);
            move || shared.merge(&tree)
        };
        let thread = Builder::new().name("merge".to_owned()).spawn(merge)?;
        Ok(Self {
            thread: Some(thread),
            shared,
        })
    }

    /// Whether writers should wait for this thread. After a failure they must not: only their next flush wakes it.
    pub(super) fn is_behind(&self, tree: &AnyTree) -> bool {
        let failed = self
            .shared
            .failed
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        failed.is_none() && tree.l0_run_count() > OVERLAPPING_FILES_MAX
    }

    /// Starts a compaction where one is due.
    ///
    /// # Errors
    /// The error that stopped the last compaction; the thread now tries again.
    pub(super) fn wake(&self) -> io::Result<()> {
        // In this order, so that a failure of the new attempt stays on record.
        let failed = self.shared.failed.lock();
        let failed = failed.unwrap_or_else(PoisonError::into_inner).take();
        if let Some(thread) = &self.thread {
            thread.thread().unpark();
        }
        failed.map_or(Ok(()), Err)
    }
}

impl Drop for Compactor {
    /// Waits for the present step to end: the files must not be opened again before that.
    fn drop(&mut self) {
        self.shared.ends.store(true, Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _panicked = thread.join();
        }
    }
}

impl Shared {
    fn merge(&self, tree: &AnyTree) {
        let strategy = Arc::new(Leveled::default().with_table_target_size(FILE_BYTES));
        while !self.ends.load(Relaxed) {
            let before = files_of(tree);
            let merged = tree.compact(strategy.clone(), NO_SNAPSHOT);
            let failed = merged.err().map(system);
            let is_done = failed.is_some() || files_of(tree) == before;
            *self.failed.lock().unwrap_or_else(PoisonError::into_inner) = failed;
            if is_done {
                thread::park();
            }
        }
    }
}

/// The number of files on each level: a step that merges files changes it.
fn files_of(tree: &AnyTree) -> [Option<usize>; LEVELS] {
    std::array::from_fn(|level| tree.level_table_count(level))
}

#[cfg(test)]
mod tests {
    use lsm_tree::Config;

    use super::*;

    #[test]
    fn writers_do_not_wait_for_a_compaction_that_has_failed() {
        let directory = tempfile::tempdir().unwrap();
        let tree = Config::new(&directory, Default::default(), Default::default())
            .open()
            .unwrap();
        for number in 0..=OVERLAPPING_FILES_MAX as u64 {
            tree.insert("key", "value", number);
            tree.flush_active_memtable(0).unwrap();
        }
        let compactor = Compactor {
            thread: None,
            shared: Arc::default(),
        };
        assert!(compactor.is_behind(&tree));
        *compactor.shared.failed.lock().unwrap() = Some(io::ErrorKind::StorageFull.into());
        assert!(!compactor.is_behind(&tree));
    }
}
