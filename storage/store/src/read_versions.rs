//! Versions that reads assign to plain records. Their memory lies outside the store's limit, so reads never cause a refused put.
//!
//! Such a version is marked by its lowest byte. So the mark needs no memory, and survives logs and checkpoints.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use batchkv_protocol::record::Meta;

const MARK: u64 = 0xFF;

/// The lowest version above `last` that a read may assign.
#[must_use]
pub fn after(last: u64) -> u64 {
    (last + 1) | MARK
}

/// Whether only a read may assign this version.
#[inline]
#[must_use]
pub fn is_marked(version: u64) -> bool {
    version & MARK == MARK
}

/// Whether a record would be plain if it had never been read.
#[inline]
pub(crate) fn is_only_read_version(meta: Meta) -> bool {
    is_marked(meta.version) && meta.deadline == 0
}

/// The memory of these versions in one engine. Changes are made under the lock of their record.
#[derive(Debug, Default)]
pub(crate) struct ReadVersionBytes(AtomicU64);

impl ReadVersionBytes {
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }

    /// Counts `new` bytes of a record instead of `old`.
    #[inline(always)]
    pub(crate) fn exchange(&self, old: u64, new: u64) {
        if old != new {
            self.0.fetch_add(new.wrapping_sub(old), Relaxed);
        }
    }
}
