//! Lets only a few of a node's groups replace their state at a time, because each holds its records twice meanwhile.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// One group in this many may receive a snapshot, and at least one.
const GROUPS_PART: usize = 16;
/// A transfer loses its permit when its sender is silent for this long, so that a dead leader delays no other group for long.
const SILENCE_MAX: Duration = Duration::from_secs(4);

/// The groups that have a permit, each with the time of its last chunk.
#[derive(Debug, Default)]
pub(crate) struct SnapshotPermits(RefCell<BTreeMap<u32, Duration>>);

impl SnapshotPermits {
    /// Gives `group` a permit if one is free, or if it has one. The node has `groups` in all.
    pub(crate) fn take(&self, group: u32, groups: usize, now: Duration) -> bool {
        let mut permits = self.0.borrow_mut();
        permits.retain(|other, last_chunk| *other != group && now < *last_chunk + SILENCE_MAX);
        let is_free = permits.len() < (groups / GROUPS_PART).max(1);
        if is_free {
            permits.insert(group, now);
        }
        is_free
    }

    pub(crate) fn renew(&self, group: u32, now: Duration) {
        if let Some(last_chunk) = self.0.borrow_mut().get_mut(&group) {
            *last_chunk = now;
        }
    }

    pub(crate) fn end(&self, group: u32) {
        self.0.borrow_mut().remove(&group);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permit_lasts_until_its_transfer_ends_or_falls_silent() {
        let permits = SnapshotPermits::default();
        let take_at = |groups: [u32; 3], now| groups.map(|group| permits.take(group, 33, now));
        assert_eq!(take_at([1, 2, 3], Duration::ZERO), [true, true, false]);
        permits.end(1);
        assert_eq!(take_at([3, 4, 2], Duration::ZERO), [true, false, true]);
        permits.renew(2, SILENCE_MAX / 2);
        assert_eq!(take_at([4, 3, 2], SILENCE_MAX), [true, false, true]);
    }
}
