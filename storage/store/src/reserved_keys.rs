//! Keys with a prefix that servers use for themselves. Most stores never have one, and then list them without reading a record.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// The start of those keys.
pub(crate) const RESERVED_PREFIX: &[u8] = b"__batchkv_";

/// Whether an engine in memory has ever had such a key.
#[derive(Debug, Default)]
pub(crate) struct ReservedKeys(AtomicBool);

impl ReservedKeys {
    /// Call this before a new key is inserted.
    #[inline]
    pub(crate) fn note(&self, key: &[u8]) {
        if key.starts_with(RESERVED_PREFIX) && !self.0.load(SeqCst) {
            self.0.store(true, SeqCst);
        }
    }

    /// Whether certainly no key begins with `prefix`.
    pub(crate) fn rules_out(&self, prefix: &[u8]) -> bool {
        prefix.starts_with(RESERVED_PREFIX) && !self.0.load(SeqCst)
    }
}
