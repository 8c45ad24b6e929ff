//! The engine as the server's log and checkpoints see it.

use std::io;
use std::sync::PoisonError;
use std::sync::atomic::Ordering::Relaxed;

use batchkv_protocol::record::Record;
use lsm_tree::AbstractTree;

use super::mark::{MARK_KEY, Mark};
use super::{KEY_BYTES_MAX, Lsm, NO_SNAPSHOT, compaction, flushed, system, tree_key};
use crate::earliest_deadline::EarliestDeadline;
use crate::engine::{DiskEngine, Engine};

/// The memory for unflushed data holds this many tables: one is written to while others are flushed.
const TABLES: u64 = 4;
/// Flushes fail while this many files overlap. lsm-tree stores that number in one byte, and would damage its list of files.
const OVERLAPPING_FILES_LIMIT: usize = 128;

impl DiskEngine for Lsm {
    fn flush(&self, sequence: u64) -> io::Result<()> {
        let settling = self.tree.get_flush_lock();
        if self.tree.l0_run_count() >= OVERLAPPING_FILES_LIMIT {
            self.compactor.wake()?;
            return Err(io::Error::other(format!(
                "{OVERLAPPING_FILES_LIMIT} files of the engine wait for their compaction"
            )));
        }
        self.is_recounted.store(false, Relaxed);
        let mark = Mark {
            sequence,
            partitions: self.partitions,
            tag: self.tag,
            records: Some(self.usage().records),
            earliest_deadline: self
                .deadlines
                .iter()
                .filter_map(EarliestDeadline::get)
                .min(),
        };
        self.insert(MARK_KEY.into(), mark.encode().into());
        self.tree.rotate_memtable();
        let flushed = self.tree.flush(&settling, NO_SNAPSHOT).map_err(system)?;
        self.unflushed_bytes
            .fetch_sub(flushed.unwrap_or(0), Relaxed);
        self.garbage.flushed(flushed.unwrap_or(0));
        self.compactor.wake()
    }

    fn flushed(&self) -> io::Result<u64> {
        flushed(&self.tree)
    }

    fn recount(&self) -> io::Result<()> {
        let _counting = self.counting.lock().unwrap_or_else(PoisonError::into_inner);
        let earlier_deletes = self.deletes.load(Relaxed);
        let mut surplus = self.records.load(Relaxed);
        if surplus == 0 {
            return Ok(());
        }
        for partition in 0..self.partitions {
            self.scan(partition, b"", &mut |_, _| {
                surplus -= 1;
                true
            })?;
        }
        // The scan may have missed records that were deleted meanwhile. Their deletes have subtracted them already.
        let deletes = self.deletes.load(Relaxed) - earlier_deletes;
        surplus -= deletes.min(surplus.max(0));
        self.records.fetch_sub(surplus, Relaxed);
        self.is_recounted.fetch_or(surplus != 0, Relaxed);
        Ok(())
    }

    fn is_due(&self) -> bool {
        self.unflushed_bytes.load(Relaxed) > self.unflushed_bytes_max / TABLES
            || self.is_recounted.load(Relaxed)
    }

    fn is_behind(&self) -> bool {
        self.unflushed_bytes.load(Relaxed) > self.unflushed_bytes_max
            || self.compactor.is_behind(&self.tree)
    }

    fn scratch_bytes(&self) -> u64 {
        self.unflushed_bytes.load(Relaxed) + compaction::output_bytes_max(&self.tree)
    }

    fn is_compacting(&self) -> bool {
        self.compactor.is_running()
    }

    fn garbage_bytes(&self, free_bytes: u64) -> u64 {
        let records = self.records.load(Relaxed).max(0) as u64;
        self.garbage.estimate(
            &self.tree,
            records,
            self.unflushed_bytes.load(Relaxed),
            free_bytes,
        )
    }

    fn compact(&self) -> io::Result<()> {
        self.garbage.collect(&self.tree)
    }

    fn key_bytes_max(&self) -> usize {
        KEY_BYTES_MAX
    }

    fn scan(
        &self,
        partition: u32,
        start: &[u8],
        sink: &mut dyn FnMut(&[u8], Record<'_>) -> bool,
    ) -> io::Result<()> {
        // Where `start` is too long for the tree, its first bytes alone may be a key before it.
        let from = &start[..start.len().min(KEY_BYTES_MAX)];
        for record in self.records_from(partition, tree_key(partition, from)) {
            let (key, value) = record?;
            let key = &key[size_of::<u16>()..];
            if key >= start && !sink(key, self.tag.decode(&value)) {
                break;
            }
        }
        Ok(())
    }
}
