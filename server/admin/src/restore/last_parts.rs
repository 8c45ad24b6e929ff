//! Finds the last part of each key in a partition's snapshot.
//!
//! A snapshot also has the writes that were made during its copy, so a key may occur several times. Only its last part is valid.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use batchkv_protocol::snapshot::Part;

use crate::snapshot_file::SnapshotFile;

/// For each key that may occur several times, the number of its parts that are still to come.
pub(super) struct LastParts(HashMap<Vec<u8>, u64>);

impl LastParts {
    /// Reads the snapshot twice. The first pass keeps only a hash of each key, because few keys repeat.
    pub(super) fn of(path: &Path) -> anyhow::Result<Self> {
        let hasher = RandomState::new();
        let mut hashes = Vec::new();
        read_keys(path, |key| hashes.push(hasher.hash_one(key)))?;
        hashes.sort_unstable();
        let equal_neighbours = hashes.array_windows().filter(|[one, next]| one == next);
        let repeated: HashSet<u64> = equal_neighbours.map(|[hash, _]| *hash).collect();
        let mut counts = HashMap::new();
        read_keys(path, |key| {
            if repeated.contains(&hasher.hash_one(key)) {
                *counts.entry(key.to_vec()).or_default() += 1;
            }
        })?;
        Ok(Self(counts))
    }

    /// Whether no later part has the same key. The caller must pass all parts of the snapshot, in their order.
    pub(super) fn is_last(&mut self, part: Part<'_>) -> bool {
        let Some(count) = key_of(part).and_then(|key| self.0.get_mut(key)) else {
            return true;
        };
        *count -= 1;
        *count == 0
    }
}

fn key_of(part: Part<'_>) -> Option<&[u8]> {
    match part {
        Part::Stored { key, .. } | Part::Removed { key } => Some(key),
        Part::Begin | Part::Time(_) | Part::End { .. } => None,
    }
}

fn read_keys(path: &Path, mut take: impl FnMut(&[u8])) -> anyhow::Result<()> {
    let mut file = SnapshotFile::open(path)?;
    while file.read_on(|part| key_of(part).into_iter().for_each(&mut take))? {}
    Ok(())
}
