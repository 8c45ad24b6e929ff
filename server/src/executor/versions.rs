//! Assigns versions on a server outside a cluster. A record's first version writes a shared word, but most later ones do not.
//!
//! Keys share *stripes*. All calls for a key are made under its lock, and these invariants make its versions rise:
//!
//! 1. No key has had a version above its stripe's ceiling. So a record without a version takes the number after the ceiling.
//! 2. A stored version above the stripe's floor is the highest that its key has had. So the record takes the next number.
//!    A start and a restore can bring an older version back, and therefore raise the floor to the ceiling.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use batchkv_protocol::record::unused_versions;
use batchkv_protocol::{Key, key_placement};
use batchkv_store::read_versions;

use crate::executor::clock;

/// So many stripes that two threads seldom write the same.
const STRIPES: usize = 512;
/// A ceiling rises this far above a version, so a hot key writes it once in so many changes. A change takes more nanoseconds than
/// that, as [`unused_versions`] requires.
const HEADROOM: u64 = 16;

#[derive(Debug)]
pub(crate) struct Versions(Box<[VersionStripe]>);

#[derive(Debug)]
#[repr(align(64))]
pub(crate) struct VersionStripe {
    floor: AtomicU64,
    ceiling: AtomicU64,
}

impl Versions {
    /// Continues after a start. `known` is the last version in the data directory.
    pub(crate) fn after(known: u64) -> Self {
        let last = unused_versions(known, clock::now().as_nanos() as u64);
        let stripe = |_| VersionStripe {
            floor: last.into(),
            ceiling: last.into(),
        };
        Self((0..STRIPES).map(stripe).collect())
    }

    #[inline]
    pub(crate) fn of(&self, key: Key<'_>) -> &VersionStripe {
        // The low bits choose the partition, and so the server.
        &self.0[(key_placement(key) >> 32) as usize % STRIPES]
    }

    /// No version so far is higher.
    pub(crate) fn last(&self) -> u64 {
        let ceilings = self.0.iter().map(|stripe| stripe.ceiling.load(Relaxed));
        ceilings.fold(0, u64::max)
    }
}

impl VersionStripe {
    /// The version for a write to a record with the version `stored`, which is 0 if it has none.
    #[inline]
    pub(crate) fn next(&self, stored: u64) -> u64 {
        let highest = if stored > self.floor.load(Relaxed) {
            stored
        } else {
            self.ceiling.load(Relaxed)
        };
        highest + 1 + u64::from(read_versions::is_marked(highest + 1))
    }

    /// Call this before a record with `version` is logged or stored.
    #[inline]
    pub(crate) fn cover(&self, version: u64) {
        if version > self.ceiling.load(Relaxed) {
            self.ceiling.fetch_max(version + HEADROOM, Relaxed);
        }
    }

    /// Call this before a restore is decided.
    #[cold]
    pub(crate) fn raise_floor(&self) {
        self.floor.fetch_max(self.ceiling.load(Relaxed), Relaxed);
    }
}
