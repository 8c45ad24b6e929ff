//! Finds the voters that do not keep up with their leaders, from the leaders' gossip.
//!
//! A voter lags if it needs more than [`STORE_TIME_MAX`] to store an entry of its leader. It may wait for a snapshot, have a long
//! backlog, or lack a link to the leader. The number of missing entries would not show that: a partition that cannot commit adds few.

use std::collections::BTreeMap;
use std::time::Duration;

#[cfg(feature = "simulation")]
use batchkv_simulation::budget_mutant::{self, BudgetMutant};

use super::cluster_view::ClusterView;
use crate::gossip::LeaderReport;

/// An overloaded voter needs seconds, and must not make a partition refuse puts. A delete that waits this long still meets
/// the library's deadline of 10 s.
const STORE_TIME_MAX: Duration = Duration::from_secs(6);

/// The progress of the voters of this server's partitions.
#[derive(Debug, Default)]
pub(super) struct VoterLags(BTreeMap<(u32, u64), VoterProgress>);

#[derive(Debug, Clone, Copy, Default)]
struct VoterProgress {
    /// The incarnation and the term of the leader that has `awaited_entry`.
    epoch: (u64, u64),
    /// The leader's last entry at the time `awaited_since`.
    awaited_entry: u64,
    awaited_since: Duration,
    is_lagging: bool,
}

impl VoterLags {
    pub(super) fn update(&mut self, view: &ClusterView<'_>) {
        let mut known = BTreeMap::new();
        for leader in view.known_leaders().into_iter().flatten() {
            let report = &leader.led;
            if !view.groups.contains_key(&report.partition) {
                continue;
            }
            let followers = report
                .members
                .iter()
                .filter(|it| it.server != leader.leader);
            for follower in followers {
                let key = (report.partition, follower.server);
                let mut progress = self.0.get(&key).copied().unwrap_or_default();
                // The last report of a silent leader says nothing about the time since then.
                if view.is_alive(leader.leader) {
                    progress.observe(report, follower.behind, view.now);
                }
                known.insert(key, progress);
            }
        }
        self.0 = known;
    }

    pub(super) fn lags(&self, partition: u32, server: u64) -> bool {
        #[cfg(feature = "simulation")]
        if budget_mutant::is(BudgetMutant::LaggingVoterCounts) {
            return false;
        }
        let progress = self.0.get(&(partition, server));
        progress.is_some_and(|progress| progress.is_lagging)
    }
}

impl VoterProgress {
    /// `behind` is the number of the leader's entries that the voter lacks, if the leader knows it.
    fn observe(&mut self, report: &LeaderReport, behind: Option<u64>, now: Duration) {
        let epoch = (report.incarnation, report.term);
        let is_late = now > self.awaited_since + STORE_TIME_MAX;
        let has_awaited_entry =
            behind.is_some_and(|behind| report.last >= self.awaited_entry + behind);
        // A new leader has not reached its followers yet, so the time starts again and the verdict stays.
        if epoch == self.epoch {
            self.is_lagging =
                behind != Some(0) && (is_late || self.is_lagging && !has_awaited_entry);
        }
        if epoch != self.epoch || has_awaited_entry {
            self.epoch = epoch;
            self.awaited_entry = report.last;
            self.awaited_since = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each report has the second of its arrival, the leader's term, its last entry, and the entries that the voter lacks.
    fn verdicts<const N: usize>(reports: [(u64, u64, u64, Option<u64>); N]) -> [bool; N] {
        let mut progress = VoterProgress::default();
        reports.map(|(secs, term, last, behind)| {
            let report = LeaderReport {
                term,
                last,
                ..LeaderReport::default()
            };
            progress.observe(&report, behind, Duration::from_secs(secs));
            progress.is_lagging
        })
    }

    #[test]
    fn a_voter_that_is_always_seconds_behind_does_not_lag() {
        let reports = [10, 15, 20, 25].map(|secs| (secs, 1, 1000 * secs, Some(900)));
        assert_eq!(verdicts(reports), [false; 4]);
    }

    #[test]
    fn a_voter_lags_by_one_old_entry_until_it_has_stored_new_ones_in_time() {
        let reports = [
            (10, 1, 50, Some(1)),
            (16, 1, 50, Some(1)),
            (17, 1, 50, Some(1)),
            (18, 1, 90, Some(30)),
            (19, 1, 99, Some(30)),
            (19, 1, 99, Some(5)),
        ];
        assert_eq!(verdicts(reports), [false, false, true, true, true, false]);
    }

    #[test]
    fn a_new_leader_changes_no_verdict_before_it_has_reached_the_voter() {
        let healthy = [(10, 1, 5, Some(0)), (17, 2, 6, None), (18, 2, 6, None)];
        assert_eq!(verdicts(healthy), [false; 3]);
        let lagging = [
            (10, 1, 5, None),
            (17, 1, 5, None),
            (18, 2, 6, None),
            (18, 2, 6, Some(0)),
        ];
        assert_eq!(verdicts(lagging), [false, true, true, false]);
    }
}
