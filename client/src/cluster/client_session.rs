//! The numbers of a client's groups in one partition: pure values.
//!
//! 1. Each group that writes has a number of the partition's client session. It keeps the number until it is settled: all is
//!    answered, or the client stops sending it.
//! 2. The floor is the lowest number that is not settled. The partition never applies a group with a number below the floor.
//! 3. The client assigns no number that is too far above the floor for the partition.

use batchkv_protocol::Sequence;
use std::collections::BTreeSet;

/// How far a number may be above the floor. Partitions refuse none for less.
pub(crate) const NUMBERS_AHEAD_MAX: u64 = 1024;

/// A client session in one partition.
///
/// ```
/// use batchkv_client::internal::cluster::client_session::ClientSession;
///
/// let mut session = ClientSession::new(7);
/// let (first, second) = (session.take().unwrap(), session.take().unwrap());
/// session.settle(first);
/// assert_eq!(session.sequence(second).floor, second);
/// ```
#[derive(Debug)]
pub struct ClientSession {
    name: u64,
    next: u64,
    unsettled: BTreeSet<u64>,
}

impl ClientSession {
    /// The session that the partition has opened under this name.
    #[must_use]
    pub fn new(name: u64) -> Self {
        Self {
            name,
            next: 0,
            unsettled: BTreeSet::new(),
        }
    }

    /// The name that the partition gave it.
    #[must_use]
    pub(crate) fn name(&self) -> u64 {
        self.name
    }

    /// A number for a new group; `None` while too many are unsettled.
    pub fn take(&mut self) -> Option<u64> {
        let number = self.next;
        if number - self.floor() >= NUMBERS_AHEAD_MAX {
            return None;
        }
        self.next += 1;
        self.unsettled.insert(number);
        Some(number)
    }

    /// The sequence with which a group that has this number is sent now.
    #[must_use]
    pub fn sequence(&self, number: u64) -> Sequence {
        Sequence {
            session: self.name,
            number,
            floor: self.floor(),
        }
    }

    /// The group with this number will not be sent again.
    pub fn settle(&mut self, number: u64) {
        self.unsettled.remove(&number);
    }

    fn floor(&self) -> u64 {
        self.unsettled.first().copied().unwrap_or(self.next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// Against a list of all numbers that were ever given out.
        #[test]
        fn numbers_are_given_once_and_none_below_the_floor_is_unsettled(
            steps in prop::collection::vec((any::<bool>(), any::<prop::sample::Index>()), 0..3000),
        ) {
            let mut session = ClientSession::new(7);
            let (mut given, mut unsettled) = (0, Vec::new());
            for (takes, index) in steps {
                if takes {
                    let floor = unsettled.first().copied().unwrap_or(given);
                    let number = session.take();
                    prop_assert_eq!(number, (given - floor < NUMBERS_AHEAD_MAX).then_some(given));
                    unsettled.extend(number);
                    given += u64::from(number.is_some());
                } else if !unsettled.is_empty() {
                    session.settle(unsettled.remove(index.index(unsettled.len())));
                }
                for &number in &unsettled {
                    let sequence = session.sequence(number);
                    prop_assert_eq!((sequence.session, sequence.floor), (7, unsettled[0]));
                }
            }
        }
    }

    #[test]
    fn a_group_that_is_not_settled_limits_later_numbers() {
        let mut session = ClientSession::new(1);
        assert_eq!(session.take(), Some(0));
        for number in 1..NUMBERS_AHEAD_MAX {
            assert_eq!(session.take(), Some(number));
            session.settle(number);
        }
        assert_eq!(session.take(), None);
        session.settle(0);
        assert_eq!(session.take(), Some(NUMBERS_AHEAD_MAX));
    }
}
