//! Overwritten and deleted records in the engine's files. Only further writes make compaction drop them, and a full disk takes
//! none. So the server then asks for a rewrite of all files.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use lsm_tree::{AbstractTree, AnyTree};

use super::compaction::FILE_BYTES;
use super::{NO_SNAPSHOT, system};

/// At most this much garbage counts towards a rewrite, so a disk with more free space never triggers one.
const GARBAGE_BYTES_MAX: u64 = 512 << 20;
/// The live records may take this many times their share of the entries: tombstones count as entries, and lengths differ.
const ESTIMATE_FACTOR: u64 = 3;
/// The log grows during a rewrite. So the rewrite needs a margin of free space: its output divided by this number.
const MARGIN_PART: u64 = 8;

/// The bytes that were flushed since the last rewrite. All of them may have replaced records.
pub(super) struct Garbage(AtomicU64);

impl Garbage {
    pub(super) fn of(tree: &AnyTree) -> Self {
        Self(tree.disk_space().into())
    }

    pub(super) fn flushed(&self, bytes: u64) {
        self.0.fetch_add(bytes, Relaxed);
    }

    /// See [`DiskEngine::garbage_bytes`](crate::DiskEngine::garbage_bytes).
    pub(super) fn estimate(
        &self,
        tree: &AnyTree,
        records: u64,
        unflushed_bytes: u64,
        free_bytes: u64,
    ) -> u64 {
        let written_bytes = self.0.load(Relaxed) + unflushed_bytes;
        let all_bytes = tree.disk_space() + unflushed_bytes;
        let live_share = records as f64 / tree.approximate_len().max(1) as f64;
        let live_bytes = all_bytes.min((all_bytes as f64 * live_share) as u64);
        let output_bytes = unflushed_bytes + all_bytes.min(ESTIMATE_FACTOR * live_bytes);
        if written_bytes == 0 || output_bytes + output_bytes / MARGIN_PART > free_bytes {
            return 0;
        }
        written_bytes
            .clamp(all_bytes - live_bytes, all_bytes)
            .min(GARBAGE_BYTES_MAX)
    }

    pub(super) fn collect(&self, tree: &AnyTree) -> io::Result<()> {
        tree.major_compact(FILE_BYTES, NO_SNAPSHOT)
            .map_err(system)?;
        self.0.store(0, Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use lsm_tree::Config;

    use super::*;

    #[test]
    fn a_rewrite_that_would_fill_the_disk_is_not_offered() {
        let directory = tempfile::tempdir().unwrap();
        let config = Config::new(&directory, Default::default(), Default::default());
        let tree = config.open().unwrap();
        tree.insert("key", vec![7; 100_000], 0);
        tree.flush_active_memtable(0).unwrap();
        let file_bytes = tree.disk_space();
        let estimate = |free_bytes| Garbage::of(&tree).estimate(&tree, 1, 0, free_bytes);
        assert_eq!(estimate(file_bytes + file_bytes / 20), 0);
        assert_eq!(estimate(file_bytes + file_bytes / 5), file_bytes);
    }
}
