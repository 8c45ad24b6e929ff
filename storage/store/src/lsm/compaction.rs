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
/// The most space that is kept for the output of one compaction.
const OUTPUT_BYTES_MAX: u64 = 512 << 20;
/// A level is only merged into the next one once it has more than this many files.
const LEVEL_FILES_MIN: u64 = 4;
/// A level is about this many times as long as the one above it.
const LEVEL_RATIO: u64 = 10;

/// About the most that the next compaction writes before it removes its input.
pub(super) fn output_bytes_max(tree: &AnyTree) -> u64 {
    let version = tree.current_version();
    let levels: Vec<u64> = version.iter_levels().map(|level| level.size()).collect();
    output_bytes_of(&levels)
}

/// A compaction merges level 0 with the first level that has files, or one deeper file with those that it overlaps.
fn output_bytes_of(level_bytes: &[u64]) -> u64 {
    let [newest, deeper @ ..] = level_bytes else {
        return 0;
    };
    let first = deeper.iter().copied().find(|bytes| *bytes > 0).unwrap_or(0);
    let last = deeper.last().copied().unwrap_or(0);
    // A single level that is longer gets a new, empty level above it.
    let is_replaced = first == deeper.iter().sum() && first > LEVEL_FILES_MIN * FILE_BYTES;
    let top_bytes = if is_replaced { *newest } else { newest + first };
    let overlap_bytes = (last / LEVEL_FILES_MIN).min(LEVEL_RATIO * FILE_BYTES);
    // The file itself, and one at each end of the overlap.
    let deep_bytes = overlap_bytes + 3 * FILE_BYTES;
    let all_bytes: u64 = level_bytes.iter().sum();
    top_bytes
        .max(deep_bytes)
        .min(all_bytes)
        .min(OUTPUT_BYTES_MAX)
}

/// The compaction thread. It sleeps until it is woken, and ends when this value is dropped.
pub(super) struct Compactor {
    thread: Option<JoinHandle<()>>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    ends: AtomicBool,
    is_running: AtomicBool,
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

    pub(super) fn is_running(&self) -> bool {
        self.shared.is_running.load(Relaxed)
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
            self.shared.is_running.store(true, Relaxed);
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
            self.is_running.store(true, Relaxed);
            let before = files_of(tree);
            let merged = tree.compact(strategy.clone(), NO_SNAPSHOT);
            let failed = merged.err().map(system);
            let is_done = failed.is_some() || files_of(tree) == before;
            *self.failed.lock().unwrap_or_else(PoisonError::into_inner) = failed;
            if is_done {
                self.is_running.store(false, Relaxed);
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
    fn a_compaction_needs_space_for_its_own_input_only() {
        for (level_mib, output_mib) in [
            ([0, 0, 0, 0], 0),
            ([20, 0, 0, 10], 30),
            ([64, 0, 0, 400], 148),
            ([64, 0, 60, 400], 148),
            ([200, 0, 60, 400], 260),
            ([16, 60, 600, 6000], 208),
            ([320, 300, 600, 6000], 512),
        ] {
            let output_bytes = output_bytes_of(&level_mib.map(|mib: u64| mib << 20));
            assert_eq!(output_bytes >> 20, output_mib, "{level_mib:?}");
        }
    }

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
