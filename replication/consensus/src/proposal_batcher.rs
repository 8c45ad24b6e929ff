//! Decides which proposals share an entry, and when the entry is proposed. The code does no I/O; the proposer in
//! [`crate::group`] drives it.
//!
//! A round costs about the same for one proposal and for hundreds. Proposals that arrive while a batch is in progress therefore
//! join the next one. An idle leader waits for nobody: it cannot know whether its callers wait for it. Clients know that, and gather
//! their writes before they send them.

use std::time::Duration;

use bytes::Bytes;

use crate::limits::{ROUND_BYTES, ROUND_PROPOSALS_MAX};

/// A second batch may start once the first one is older than this.
const SLOW: Duration = Duration::from_millis(5);
/// The most batches in progress.
const UNDER_WAY_MAX: usize = 2;

/// The next step of the proposer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum BatchDecision<T> {
    /// Propose these as one entry, and call [`ProposalBatcher::done`] with the batch's id when it is answered.
    Propose(BatchId, Vec<(Bytes, T)>),
    /// Ask again when a proposal arrives, a batch is done, or this time is reached.
    WaitUntil(Duration),
    /// Ask again when a proposal arrives or a batch is done.
    Wait,
}

/// Identifies a batch in progress by its start time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchId(Duration);

/// The batches of one group at its proposer. All times are readings of one monotonic clock.
#[derive(Debug)]
pub(crate) struct ProposalBatcher<T> {
    waiting: Vec<(Bytes, T)>,
    /// Start times of the batches in progress, oldest first.
    under_way: Vec<Duration>,
}

impl<T> Default for ProposalBatcher<T> {
    fn default() -> Self {
        Self {
            waiting: Vec::new(),
            under_way: Vec::new(),
        }
    }
}

impl<T> ProposalBatcher<T> {
    /// Adds a proposal that arrived.
    pub(crate) fn push(&mut self, bytes: Bytes, caller: T) {
        self.waiting.push((bytes, caller));
    }

    /// Whether no proposal waits for a batch.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Removes the proposals that are in no batch yet, and returns their callers.
    pub(crate) fn cancel(&mut self) -> impl Iterator<Item = T> {
        self.waiting.drain(..).map(|(_, caller)| caller)
    }

    /// Removes a batch that was answered.
    pub(crate) fn done(&mut self, round: BatchId) {
        if let Some(place) = self.under_way.iter().position(|moment| *moment == round.0) {
            self.under_way.remove(place);
        }
    }

    /// Returns the next step at `now`.
    pub(crate) fn next(&mut self, now: Duration) -> BatchDecision<T> {
        if self.waiting.is_empty() {
            return BatchDecision::Wait;
        }
        match self.ready_at() {
            None => BatchDecision::Wait,
            Some(moment) if moment > now => BatchDecision::WaitUntil(moment),
            Some(_) => {
                let round = self.take();
                self.under_way.push(now);
                BatchDecision::Propose(BatchId(now), round)
            }
        }
    }

    /// Returns when the next batch may start; `None` if another batch must be done first.
    fn ready_at(&self) -> Option<Duration> {
        match self.under_way.last() {
            None => Some(Duration::ZERO),
            Some(newest) if self.under_way.len() < UNDER_WAY_MAX => Some(*newest + SLOW),
            Some(_) => None,
        }
    }

    /// Removes and returns the oldest proposals, up to the limits of a batch, but at least one.
    fn take(&mut self) -> Vec<(Bytes, T)> {
        let mut bytes = 0;
        let fit = self
            .waiting
            .iter()
            .take(ROUND_PROPOSALS_MAX)
            .take_while(|(proposal, _)| {
                bytes += proposal.len();
                bytes <= ROUND_BYTES
            })
            .count()
            .max(1);
        let rest = self.waiting.split_off(fit);
        std::mem::replace(&mut self.waiting, rest)
    }
}

#[cfg(test)]
mod tests {
    use super::{BatchDecision, BatchId, ProposalBatcher, SLOW};
    use crate::limits::{ROUND_BYTES, ROUND_PROPOSALS_MAX};
    use bytes::Bytes;
    use proptest::prelude::*;
    use std::time::Duration;

    const fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn callers(next: BatchDecision<u32>) -> Vec<u32> {
        match next {
            BatchDecision::Propose(_, round) => {
                round.into_iter().map(|(_, caller)| caller).collect()
            }
            other => panic!("no round: {other:?}"),
        }
    }

    #[test]
    fn the_first_proposal_does_not_wait() {
        let mut rounds = ProposalBatcher::default();
        assert_eq!(rounds.next(at(0)), BatchDecision::Wait);
        rounds.push(Bytes::from_static(b"x"), 1);
        assert_eq!(callers(rounds.next(at(3))), [1]);
    }

    #[test]
    fn proposals_during_a_round_share_the_next_one() {
        let mut rounds = ProposalBatcher::default();
        rounds.push(Bytes::from_static(b"x"), 1);
        assert_eq!(callers(rounds.next(at(0))), [1]);
        rounds.push(Bytes::from_static(b"x"), 2);
        rounds.push(Bytes::from_static(b"x"), 3);
        assert_eq!(rounds.next(at(2)), BatchDecision::WaitUntil(SLOW));
        rounds.done(BatchId(at(0)));
        assert_eq!(callers(rounds.next(at(3))), [2, 3]);
    }

    #[test]
    fn a_slow_round_is_joined_by_one_more_and_no_third() {
        let mut rounds = ProposalBatcher::default();
        for caller in 0..3 {
            rounds.push(Bytes::from(vec![0; ROUND_BYTES]), caller);
        }
        assert_eq!(callers(rounds.next(at(0))), [0]);
        assert_eq!(rounds.next(at(4)), BatchDecision::WaitUntil(SLOW));
        assert_eq!(callers(rounds.next(at(5))), [1]);
        assert_eq!(rounds.next(at(1_000)), BatchDecision::Wait);
        rounds.done(BatchId(at(0)));
        assert_eq!(callers(rounds.next(at(1_000))), [2]);
    }

    /// Simulates callers that propose again `think` after their answer, with batches that take `round_trip`. Returns the
    /// number of batches and the longest wait of a proposal.
    fn closed_loop(clients: u32, think: Duration, round_trip: Duration) -> (u32, Duration) {
        let mut rounds = ProposalBatcher::default();
        let mut ready: Vec<Duration> = (0..clients).map(|_| at(0)).collect();
        let mut sent: Vec<Option<Duration>> = vec![None; clients as usize];
        let mut open: Vec<(BatchId, Vec<u32>)> = Vec::new();
        let (mut count, mut longest) = (0, Duration::ZERO);
        for step in 0..20_000_u64 {
            let now = Duration::from_micros(50 * step);
            while let Some(place) = open
                .iter()
                .position(|(began, _)| began.0 + round_trip <= now)
            {
                let (began, round) = open.remove(place);
                rounds.done(began);
                for client in round {
                    let asked = sent[client as usize].take().expect("it waits");
                    longest = longest.max(now - asked);
                    ready[client as usize] = now + think;
                }
            }
            for client in 0..clients {
                if sent[client as usize].is_none() && ready[client as usize] <= now {
                    sent[client as usize] = Some(now);
                    rounds.push(Bytes::from_static(b"x"), client);
                }
            }
            while let BatchDecision::Propose(begun, round) = rounds.next(now) {
                count += 1;
                open.push((begun, round.into_iter().map(|(_, caller)| caller).collect()));
            }
        }
        (count, longest)
    }

    #[test]
    fn a_single_caller_is_never_delayed() {
        let (rounds, longest) = closed_loop(1, at(0), Duration::from_micros(300));
        assert!(rounds > 2_500, "{rounds} rounds a second");
        assert!(longest < at(1), "{longest:?}");
    }

    #[test]
    fn many_callers_share_rounds_and_wait_for_one_other_round_at_most() {
        let round_trip = Duration::from_micros(300);
        let (rounds, longest) = closed_loop(200, at(1), round_trip);
        assert!(rounds < 1_000, "{rounds} rounds a second");
        assert!(longest <= 2 * round_trip, "{longest:?}");
    }

    proptest! {
        #[test]
        fn every_proposal_is_in_one_round_in_order_and_rounds_are_bounded(
            steps in prop::collection::vec((0_u64..4, 0_usize..ROUND_BYTES * 3 / 2, prop::bool::ANY), 1..200),
        ) {
            let mut rounds = ProposalBatcher::default();
            let (mut now, mut pushed, mut seen) = (at(0), 0_u32, Vec::new());
            let mut open = Vec::new();
            let mut note = |next: BatchDecision<u32>, open: &mut Vec<BatchId>| {
                if let BatchDecision::Propose(begun, round) = next {
                    let bytes: usize = round.iter().map(|(bytes, _)| bytes.len()).sum();
                    prop_assert!(bytes <= ROUND_BYTES || round.len() == 1);
                    prop_assert!(round.len() <= ROUND_PROPOSALS_MAX);
                    seen.extend(round.into_iter().map(|(_, caller)| caller));
                    open.push(begun);
                    prop_assert!(open.len() <= 2);
                }
                Ok(())
            };
            for (wait, bytes, finish) in steps {
                now += at(wait) + Duration::from_nanos(1);
                rounds.push(Bytes::from(vec![0; bytes]), pushed);
                pushed += 1;
                if finish && !open.is_empty() {
                    rounds.done(open.remove(0));
                }
                note(rounds.next(now), &mut open)?;
            }
            for _ in 0..400 {
                now += SLOW;
                if !open.is_empty() {
                    rounds.done(open.remove(0));
                }
                note(rounds.next(now), &mut open)?;
            }
            prop_assert_eq!(seen, (0..pushed).collect::<Vec<_>>());
        }
    }
}
