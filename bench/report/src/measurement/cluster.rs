//! The additional figures of a run on a cluster: retries, and the freshness of answers.

use std::time::Duration;

use batchkv_protocol::Freshness;
use serde::{Deserialize, Serialize};

use super::{add_each, add_fields};

/// The retries, from the first to the last request unless a field says otherwise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Retries {
    /// The number of groups that were sent.
    pub groups: u64,
    /// The number of times that a group was resent.
    pub resent: u64,
    /// The number of refusals that named another server.
    pub redirected: u64,
    /// The longest time in the window from a group's queueing to its last answer, or until the client stopped waiting for it.
    /// It includes groups that were not resent.
    pub longest_pause_secs: f64,
}

impl Retries {
    /// Adds another worker's, or another client's.
    pub(super) fn add(&mut self, other: &Self) {
        add_fields!(self, other: groups resent redirected);
        self.longest_pause_secs = self.longest_pause_secs.max(other.longest_pause_secs);
    }
}

/// The retries in one second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Trouble {
    /// The number of operations that ended with an unknown outcome.
    pub unknown: u64,
    /// The number of times that a group was resent. `redirected` counts the refusals that named another server.
    pub resent: u64,
    pub redirected: u64,
    /// The number of operations that a replica answered although it knew of entries that it had not applied.
    pub stale: u64,
    /// The longest time from a group's queueing to its last answer, or until the client stopped waiting for it.
    pub longest_pause_millis: u64,
}

impl Trouble {
    /// Adds the retries of another worker, or another client, in the same second.
    pub fn add(&mut self, other: &Self) {
        add_fields!(self, other: unknown resent redirected stale);
        self.longest_pause_millis = self.longest_pause_millis.max(other.longest_pause_millis);
    }
}

/// The freshness of answers from any replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staleness {
    /// Operations by the number of committed entries that their replica knew of and had not applied.
    pub(crate) entries: Spread,
    /// Operations by the milliseconds since their replica's last contact with its leader.
    pub(crate) heard_millis: Spread,
}

impl Staleness {
    /// Registers a number of operations that were answered with this freshness.
    pub fn note(&mut self, freshness: Freshness, operations: u64) {
        self.entries.note(freshness.behind, operations);
        let millis = freshness.heard.min(Duration::from_secs(3600)).as_millis();
        self.heard_millis.note(millis as u64, operations);
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.entries.add(&other.entries);
        self.heard_millis.add(&other.heard_millis);
    }
}

/// A histogram of numbers by size: the count of zeros, then the count for each number of binary digits; and the maximum.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Spread {
    by_digits: Vec<u64>,
    pub(crate) max: u64,
}

impl Spread {
    fn note(&mut self, number: u64, times: u64) {
        let digits = (u64::BITS - number.leading_zeros()) as usize;
        if self.by_digits.len() <= digits {
            self.by_digits.resize(digits + 1, 0);
        }
        self.by_digits[digits] += times;
        self.max = self.max.max(number);
    }

    fn add(&mut self, other: &Self) {
        add_each(&mut self.by_digits, &other.by_digits);
        self.max = self.max.max(other.max);
    }

    /// A bound that this share of the numbers, 0 to 1, does not exceed: a power of two less one.
    pub(crate) fn at_most(&self, share: f64) -> u64 {
        let all: u64 = self.by_digits.iter().sum();
        let mut below = 0;
        for (digits, count) in self.by_digits.iter().enumerate() {
            below += count;
            if below as f64 >= share * all as f64 {
                return ((1_u64 << digits.min(63)) - 1).min(self.max);
            }
        }
        self.max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spreads_keep_sizes_and_the_greatest() {
        let mut one = Spread::default();
        one.note(0, 90);
        one.note(5, 9);
        let mut other = Spread::default();
        other.note(1000, 1);
        one.add(&other);
        let told = [0.5, 0.9, 0.99, 1.0].map(|share| one.at_most(share));
        assert_eq!((told, one.max), ([0, 0, 7, 1000], 1000));
        assert_eq!(Spread::default().at_most(0.5), 0);
    }
}
