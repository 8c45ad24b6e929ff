//! The free space on the members' disks, and the writes that each partition takes.
//!
//! 1. While a majority of a partition's voters keeps up with the leader and has free disk space, a member with a full disk steps aside.
//!    It hands its leadership over. It takes only committed entries, and only while it keeps the space for a snapshot.
//! 2. Otherwise the partition needs full members, and refuses puts. It takes deletes while a majority has space for those.
//!    A member without space for deletes then steps aside in the same way.
//! 3. A full member catches up with a partition that has shrunk, because that frees space.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use batchkv_consensus::DiskState;
use batchkv_protocol::{Operation, Refusal};
#[cfg(feature = "simulation")]
use batchkv_simulation::budget_mutant::{self, BudgetMutant};
use batchkv_store::memory_limit;

use super::cluster_view::ClusterView;
use super::voter_lags::VoterLags;
use crate::announcement::{DISK_IS_FULL, LOG_IS_FULL};
use crate::incarnation;
use crate::mutex::Mutex;

/// The writes for which a disk, or a majority of disks, has space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Writes {
    None,
    Deletes,
    All,
}

impl Writes {
    fn announced(features: u64) -> Self {
        match (features & DISK_IS_FULL, features & LOG_IS_FULL) {
            (0, 0) => Self::All,
            (_, 0) => Self::Deletes,
            _ => Self::None,
        }
    }

    /// Of a partition with `voters`, of which the `live` ones take these writes. `None` without a live majority.
    fn of_majority(mut live: Vec<Self>, voters: usize) -> Option<Self> {
        live.sort_unstable();
        live.into_iter().rev().nth(voters / 2)
    }
}

/// A member's knowledge of its own disk and of the others'.
#[derive(Debug, Default)]
pub struct MemberDisks {
    pub(super) own: Arc<DiskState>,
    /// The other servers whose disks are full.
    others: Mutex<BTreeMap<u64, Writes>>,
    /// The partitions that run here and have a live majority. Empty while no disk is full.
    partitions: Mutex<BTreeMap<u32, Writes>>,
    lags: Mutex<VoterLags>,
    is_any_full: AtomicBool,
    steps_aside: AtomicBool,
}

/// The result of [`MemberDisks::update`].
pub(super) struct DiskDecisions {
    /// The partitions from which this server steps aside.
    pub(super) dispensable: Vec<u32>,
    /// The partition whose snapshot would free disk space.
    pub(super) shrunk: Option<u32>,
}

impl MemberDisks {
    pub(super) fn new(own: Arc<DiskState>) -> Self {
        Self {
            own,
            ..Self::default()
        }
    }

    /// Whether this server's disk has no space for more records.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.own.is_full().load(Relaxed)
    }

    /// A cache with more live bytes than this should evict records, so that its disk does not fill.
    #[must_use]
    pub fn cache_bytes_max(&self) -> Option<u64> {
        self.own.space().cache_bytes_max
    }

    /// While this server's disk is full: what is free, what is needed, and the cure.
    pub(super) fn shortage(&self) -> Option<String> {
        self.is_full().then(|| self.own.space().shortage())
    }

    /// Whether the disk is full, and other servers serve all its partitions better.
    pub(super) fn steps_aside(&self) -> bool {
        self.steps_aside.load(Relaxed)
    }

    /// Admits the `operations` that this server is about to propose.
    ///
    /// # Errors
    /// `DiskFull` if no majority has space for them, and `Busy` until this server has handed the partition over.
    pub fn admit<'a>(
        &self,
        partition: u32,
        operations: impl Iterator<Item = Operation<'a>>,
    ) -> Result<(), Refusal> {
        if !self.is_full() && !self.is_any_full.load(Relaxed) {
            return Ok(());
        }
        match self.partitions.lock().get(&partition) {
            Some(Writes::All) | None if self.is_full() => Err(Refusal::Busy),
            Some(Writes::All) | None => Ok(()),
            Some(Writes::None) => Err(Refusal::DiskFull),
            Some(Writes::Deletes) if memory_limit::put_bytes(operations) > 0 => {
                Err(Refusal::DiskFull)
            }
            Some(Writes::Deletes) if self.own.is_log_full() => Err(Refusal::Busy),
            Some(Writes::Deletes) => Ok(()),
        }
    }

    /// The bits for this server's announcement.
    pub(super) fn features(&self) -> u64 {
        (u64::from(self.is_full()) * DISK_IS_FULL)
            | (u64::from(self.own.is_log_full()) * LOG_IS_FULL)
    }

    pub(super) fn receive(&self, from: u64, features: u64) {
        match Writes::announced(features) {
            Writes::All => self.others.lock().remove(&from),
            writes => self.others.lock().insert(from, writes),
        };
    }

    /// Whether the disk of a server is full, but has space for deletes, while this server's disk has none.
    pub(super) fn has_more_space(&self, server: u64) -> bool {
        self.own.is_log_full() && self.others.lock().get(&server) == Some(&Writes::Deletes)
    }

    /// The live servers whose disks are full. `me` is this server's id.
    pub fn full_servers(&self, me: u64) -> BTreeSet<u64> {
        let own = self.is_full().then_some(me);
        self.others.lock().keys().copied().chain(own).collect()
    }

    /// Decides anew for each partition that runs here.
    pub(super) fn update(&self, view: &ClusterView<'_>) -> DiskDecisions {
        self.others.lock().retain(|id, _| view.is_alive(*id));
        let mut servers = self.others.lock().clone();
        let own = Writes::announced(self.features());
        let is_full = own != Writes::All;
        if is_full {
            servers.insert(view.me, own);
        }
        let mut lags = self.lags.lock();
        lags.update(view);
        let mut partitions = BTreeMap::new();
        let mut dispensable = BTreeMap::new();
        for (&partition, local) in view.groups.iter().filter(|_| !servers.is_empty()) {
            // A voter that waits for a snapshot commits nothing. A full voter lags by its own decision, which this function revises.
            let can_help = |id: &u64| servers.contains_key(id) || !lags.lags(partition, *id);
            let live = local
                .status
                .voters()
                .filter(|id| view.is_alive(*id) && can_help(id));
            let live = live.map(|id| servers.get(&id).copied().unwrap_or(Writes::All));
            let Some(writes) = Writes::of_majority(live.collect(), local.status.voters().count())
            else {
                continue;
            };
            partitions.insert(partition, writes);
            #[cfg(feature = "simulation")]
            let is_full = is_full && !budget_mutant::is(BudgetMutant::FullMemberStays);
            if is_full && own < writes {
                dispensable.insert(partition, incarnation::group(partition, local.incarnation));
            }
        }
        self.steps_aside.store(
            !dispensable.is_empty() && dispensable.len() == partitions.len(),
            Relaxed,
        );
        self.is_any_full.store(!servers.is_empty(), Relaxed);
        self.set_partitions(partitions);
        let shrunk = if is_full { shrunk_group(view) } else { None };
        self.own
            .set_groups(dispensable.values().copied().collect(), shrunk);
        let shrunk = shrunk.filter(|_| !self.own.is_log_full());
        let shrunk = shrunk.map(|group| incarnation::of_group(group).0);
        DiskDecisions {
            dispensable: dispensable.into_keys().collect(),
            shrunk,
        }
    }

    fn set_partitions(&self, new: BTreeMap<u32, Writes>) {
        let mut old = self.partitions.lock();
        let takes_fewer_writes =
            |(partition, writes)| writes < old.get(partition).unwrap_or(&Writes::All);
        if new.iter().any(takes_fewer_writes) {
            self.own.cancel_proposals();
        }
        *old = new;
    }
}

/// A group that lags here, and whose leader has at most three quarters of the records that it has here. Only one such group catches
/// up at a time, because it takes space before it frees any.
fn shrunk_group(view: &ClusterView<'_>) -> Option<u32> {
    let mut reports = view
        .known_leaders()
        .into_iter()
        .flatten()
        .map(|known| known.led);
    let shrunk = reports.find(|led| {
        let local = view.groups.get(&led.partition);
        local
            .is_some_and(|local| local.status.applied < led.last && led.bytes < local.bytes / 4 * 3)
    })?;
    Some(incarnation::group(shrunk.partition, shrunk.incarnation))
}

#[cfg(test)]
mod tests {
    use super::Writes::{self, All, Deletes};

    #[test]
    fn a_partition_takes_the_writes_for_which_a_live_majority_has_space() {
        for (live, voters, expected) in [
            (vec![All, Writes::None, All], 3, Some(All)),
            (vec![All, Writes::None, Deletes], 3, Some(Deletes)),
            (vec![All, Writes::None], 3, Some(Writes::None)),
            (vec![All, Deletes], 2, Some(Deletes)),
            (vec![Deletes], 1, Some(Deletes)),
            (vec![All], 3, None),
        ] {
            assert_eq!(
                Writes::of_majority(live.clone(), voters),
                expected,
                "{live:?}"
            );
        }
    }
}
