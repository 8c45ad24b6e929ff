//! Spreads the answers of a closed loop's frame, which are counted by kind, evenly over the frame's groups of start times.
//!
//! The kinds are drawn at random, so an operation's start does not depend on its kind. Its end is that of its own frame.

use batchkv_report::measurement::counts::Counts;
use batchkv_workload::Kind;

pub(super) struct KindShares {
    counts: [u64; Kind::ALL.len()],
    total: u64,
    taken: [u64; Kind::ALL.len()],
    total_taken: u64,
}

impl KindShares {
    pub(super) fn new(counts: &Counts) -> Self {
        Self {
            counts: counts.by_kind(),
            total: counts.ops(),
            taken: Default::default(),
            total_taken: 0,
        }
    }

    /// Gives `each` the kinds' shares of the next `operations`. Over all groups each kind gets exactly its count.
    #[inline]
    pub(super) fn take(&mut self, operations: u64, mut each: impl FnMut(Kind, u64)) {
        self.total_taken += operations;
        for kind in Kind::ALL {
            let count = self.counts[kind as usize];
            let taken = &mut self.taken[kind as usize];
            if *taken < count {
                let due = (count * self.total_taken + self.total / 2) / self.total;
                each(kind, due - *taken);
                *taken = due;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rare_kind_is_neither_lost_nor_pushed_to_an_end() {
        let mut shares = KindShares::new(&Counts {
            reads: 29,
            updates: 1,
            ..Counts::default()
        });
        let mut groups = [[0; 2]; 3];
        for group in &mut groups {
            shares.take(10, |kind, count| group[kind as usize] = count);
        }
        assert_eq!(groups, [[10, 0], [9, 1], [10, 0]]);
    }
}
