//! Counts how often this server was elected leader, as a measure of the cluster's stability.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

/// The groups that this server led, and its elections in the last minute.
#[derive(Debug, Default)]
pub(crate) struct ElectionRate {
    /// The last term in which this server led, by group.
    terms: BTreeMap<u32, u64>,
    begun: VecDeque<Duration>,
}

impl ElectionRate {
    /// Records the groups that this server leads at `now`, each with its term.
    pub(crate) fn record(&mut self, now: Duration, led: impl IntoIterator<Item = (u32, u64)>) {
        for (group, term) in led {
            if self.terms.insert(group, term) != Some(term) {
                self.begun.push_back(now);
            }
        }
        while self
            .begun
            .front()
            .is_some_and(|begun| *begun + MINUTE <= now)
        {
            self.begun.pop_front();
        }
    }

    /// Number of elections won in the last minute, as of the last call of `look`.
    #[must_use]
    pub(crate) fn last_minute(&self) -> u32 {
        self.begun.len() as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_election_counts_once_for_a_minute() {
        let secs = Duration::from_secs;
        let mut elections = ElectionRate::default();
        elections.record(secs(1), [(1, 5), (2, 5)]);
        elections.record(secs(2), [(1, 5), (2, 7)]);
        assert_eq!(elections.last_minute(), 3);
        elections.record(secs(61), [(1, 5)]);
        assert_eq!(elections.last_minute(), 1);
        elections.record(secs(62), []);
        assert_eq!(elections.last_minute(), 0);
    }
}
