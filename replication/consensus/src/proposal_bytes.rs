//! Limits the bytes of proposals that wait in a group.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::limits::PROPOSALS_BYTES_MAX;

/// A proposal's share of the byte limit. It is released when the caller is answered.
#[derive(Debug)]
pub(crate) struct ProposalBytes {
    bytes: usize,
    all: Arc<AtomicUsize>,
}

impl ProposalBytes {
    /// Reserves bytes, unless that would exceed [`PROPOSALS_BYTES_MAX`]. An empty proposal reserves some too.
    pub(crate) fn take(all: &Arc<AtomicUsize>, bytes: usize) -> Option<Self> {
        let bytes = bytes + 64;
        let before = all.fetch_add(bytes, Ordering::Relaxed);
        let reserved = Self {
            bytes,
            all: Arc::clone(all),
        };
        (before + bytes <= PROPOSALS_BYTES_MAX).then_some(reserved)
    }
}

impl Drop for ProposalBytes {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
