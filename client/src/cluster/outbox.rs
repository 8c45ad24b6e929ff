//! Decides when the parts of batches leave: plain values, without a clock or a socket.
//!
//! A cluster pays for each group and each round of consensus, whatever their size. So a busy client gathers batches and sends
//! them together: their parts share groups, and the groups of a partition share rounds.
//!
//! 1. While few parts are in progress, a batch leaves at once. Its parts would hardly find others to share a group with.
//! 2. Otherwise batches wait until they are a third of all that is in progress. The servers work on the rest meanwhile.
//! 3. The caller limits the wait with [`Outbox::release`], because batches in progress may not end for a long time.

/// Parts in progress for each partition, up to which nothing waits.
const UNHELD_PER_PARTITION: usize = 4;

/// The waiting parts leave when they are one in so many of those in progress.
const WAITING_ONE_IN: usize = 3;

/// The parts that wait. Each method returns those that must be sent now.
#[derive(Debug)]
pub(super) struct Outbox<P> {
    waiting: Vec<P>,
    /// Parts of batches that have not ended, whether they wait, are under way or are answered.
    in_progress: usize,
    unheld: usize,
    /// How often the waiting parts have left.
    departures: u64,
}

/// What a batch has added to an [`Outbox`].
#[derive(Debug, Clone, Copy)]
pub(super) struct OutboxTicket {
    parts: usize,
    departure: u64,
}

impl<P> Outbox<P> {
    pub(super) fn new(partitions: usize) -> Self {
        Self {
            waiting: Vec::new(),
            in_progress: 0,
            unheld: UNHELD_PER_PARTITION * partitions,
            departures: 0,
        }
    }

    /// Adds the parts of a batch. If it returns none, they wait.
    pub(super) fn add(&mut self, parts: impl Iterator<Item = P>) -> (OutboxTicket, Vec<P>) {
        let before = self.waiting.len();
        self.waiting.extend(parts);
        let ticket = OutboxTicket {
            parts: self.waiting.len() - before,
            departure: self.departures,
        };
        self.in_progress += ticket.parts;
        (ticket, self.take_if(self.is_due()))
    }

    /// The batch does not wait any longer. Others that wait leave with it.
    pub(super) fn release(&mut self, ticket: OutboxTicket) -> Vec<P> {
        self.take_if(ticket.departure == self.departures)
    }

    /// The batch has ended, or its caller has stopped waiting. In that case it is still sent.
    pub(super) fn end(&mut self, ticket: OutboxTicket) -> Vec<P> {
        self.in_progress -= ticket.parts;
        self.take_if(ticket.departure == self.departures || self.is_due())
    }

    pub(super) fn take_all(&mut self) -> Vec<P> {
        self.departures += 1;
        std::mem::take(&mut self.waiting)
    }

    fn is_due(&self) -> bool {
        self.in_progress <= self.unheld || WAITING_ONE_IN * self.waiting.len() >= self.in_progress
    }

    fn take_if(&mut self, is_due: bool) -> Vec<P> {
        if is_due { self.take_all() } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const PARTITIONS: usize = 2;

    #[test]
    fn few_batches_leave_at_once_and_many_in_thirds() {
        let mut outbox = Outbox::new(PARTITIONS);
        let mut add = || outbox.add(0..PARTITIONS).1.len() / PARTITIONS;
        let leaving: Vec<usize> = (0..14).map(|_| add()).collect();
        assert_eq!(leaving, [1, 1, 1, 1, 0, 2, 0, 0, 3, 0, 0, 0, 0, 5]);
    }

    proptest! {
        /// Batches are added, released and ended in any order. Each part leaves once, at the latest when its batch is released
        /// or ended. Parts never wait unless most of those in progress have left.
        #[test]
        fn each_part_leaves_once_and_waits_only_behind_others(
            steps in prop::collection::vec((0..5_u8, 1..5_usize, any::<prop::sample::Index>()), 0..200),
        ) {
            let mut outbox = Outbox::new(PARTITIONS);
            let (mut batches, mut added, mut left) = (Vec::new(), 0, Vec::new());
            for (step, parts, index) in steps {
                if step < 3 || batches.is_empty() {
                    let numbers = added..added + parts;
                    added += parts;
                    let (ticket, leaving) = outbox.add(numbers.clone());
                    prop_assert!(leaving.is_empty() || leaving.contains(&numbers.start));
                    left.extend(leaving);
                    batches.push((ticket, numbers));
                } else {
                    let at = index.index(batches.len());
                    let end = batches[at].1.end;
                    left.extend(match step {
                        3 => outbox.release(batches[at].0),
                        _ => outbox.end(batches.remove(at).0),
                    });
                    prop_assert!(left.len() >= end);
                }
                prop_assert!(left.iter().copied().eq(0..left.len()));
                let in_progress: usize = batches.iter().map(|(_, parts)| parts.len()).sum();
                let waiting = added - left.len();
                prop_assert!(waiting == 0 || in_progress > (3 * waiting).max(4 * PARTITIONS));
            }
        }
    }
}
