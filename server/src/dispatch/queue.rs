//! The operations of a member's [pipeline](super::pipeline), and the leaders' answers to them. This module has no I/O.

use std::collections::BTreeMap;

use batchkv_client::{Answers, Batch};
use batchkv_protocol::{Answer, Operation, Position, Refusal};

use super::plan::{self, MissingAnswer, Source};
use crate::budget::answer_limit::returns_value;
use crate::executor::confirmed_replicas::ConfirmedReplicas;

/// The memory of a queued operation beside its key and value.
const OPERATION_BYTES: usize = 48;

/// The batch of a member.
#[derive(Default)]
pub(super) struct Queue {
    pub(super) batch: Batch,
    /// The position and the partition of each operation.
    pub(super) places: Vec<(Position, u32)>,
    /// One for each operation that was planned so far.
    pub(super) sources: Vec<Source>,
    /// The first operation without an answer.
    pub(super) next: usize,
    pub(super) replicas: ConfirmedReplicas,
    /// The answers to the batch of the last plan.
    forwarded: Answers,
    /// Whether only one operation of that batch returns a value.
    pub(super) has_one_value: bool,
    later_rounds: Vec<LaterRound>,
    /// For each operation of a later round: the round, and the operation's index in it. These answers replace those of `sources`.
    later_places: Vec<Option<(u32, u32)>>,
    last_resends: BTreeMap<Vec<u8>, KeyResend>,
}

/// The last round that has resent operations on a key.
struct KeyResend {
    round: u32,
    /// The first of these operations in the queue.
    first: usize,
}

/// A batch of operations that were fetched or resent after their plan.
struct LaterRound {
    answers: Answers,
    /// Its last operation in the queue.
    last: usize,
    has_one_value: bool,
}

impl Queue {
    pub(super) fn bytes(&self) -> usize {
        self.batch.bytes() + self.places.len() * OPERATION_BYTES
    }

    /// The bytes of the values that it holds.
    pub(super) fn value_bytes(&self) -> usize {
        let later = self
            .later_rounds
            .iter()
            .map(|round| round.answers.value_bytes());
        self.forwarded.value_bytes() + later.sum::<usize>()
    }

    /// Call it when all planned operations are answered.
    pub(super) fn forget_answers(&mut self) {
        self.forwarded = Answers::default();
        self.later_rounds.clear();
        self.later_places.clear();
        self.last_resends.clear();
    }

    /// Stores the response to the last plan, which comes with its replicas, or to the last later round.
    pub(super) fn receive(&mut self, answers: Answers, replicas: Option<ConfirmedReplicas>) {
        if let Some(replicas) = replicas {
            self.forwarded = answers;
            self.replicas = replicas;
        } else if let Some(round) = self.later_rounds.last_mut() {
            round.answers = answers;
        }
    }

    #[inline]
    fn later_round(&self, at: usize) -> Option<(&LaterRound, u32)> {
        let (round, index) = (*self.later_places.get(at)?)?;
        Some((&self.later_rounds[round as usize], index))
    }

    /// The answer to a planned operation. `None` if this member's replica must give it.
    #[inline]
    pub(super) fn leaders_answer(
        &self,
        at: usize,
    ) -> Option<Result<Answer<'_>, MissingAnswer<'_>>> {
        if !self.last_resends.is_empty() && self.has_overtaken(at) {
            return Some(Ok(Answer::Refused(Refusal::TooMuchReturned)));
        }
        let (answers, index) = match (self.later_round(at), self.sources[at]) {
            (Some((round, index)), _) => (&round.answers, index),
            (None, Source::Leader { index, .. }) => (&self.forwarded, index),
            (None, Source::Earlier(earlier)) => {
                return Some(plan::answer_after(
                    earlier,
                    &self.batch,
                    &self.sources,
                    &self.forwarded,
                ));
            }
            (None, Source::Replica) => return None,
        };
        Some(plan::leaders_answer(
            &self.batch.operation(at),
            answers,
            index,
        ))
    }

    /// Whether a leader has answered this read before an earlier operation on its key was resent. Its value may be the older one.
    #[cold]
    fn has_overtaken(&self, at: usize) -> bool {
        let operation = self.batch.operation(at);
        let round = self.later_places[at].map(|(round, _)| round);
        let is_answered = round.is_some() || self.sources[at] != Source::Replica;
        let is_read = !operation.is_write() && !matches!(operation, Operation::List { .. });
        let resend = self.last_resends.get(operation.key().bytes());
        is_read && is_answered && resend.is_some_and(|it| it.first < at && round < Some(it.round))
    }

    /// Whether the next operation is a get that no leader has executed, because an earlier operation tells its value.
    #[inline]
    pub(super) fn is_next_derived(&self) -> bool {
        matches!(self.sources[self.next], Source::Earlier(_))
            && self.later_round(self.next).is_none()
    }

    /// Whether the operation is a read that neither a replica nor a leader has answered.
    pub(super) fn lacks_replica(&self, at: usize) -> bool {
        self.leaders_answer(at).is_none() && self.replicas.slot(self.places[at].1).is_none()
    }

    /// Whether the operation must be resent.
    pub(super) fn is_refused(&self, at: usize) -> bool {
        matches!(
            self.leaders_answer(at),
            Some(Ok(Answer::Refused(Refusal::TooMuchReturned)))
        )
    }

    /// Whether the refusal of the next operation proves that its value is long. It does if the operation was the only one with a value
    /// in its batch, because such a batch has at least the limit for short values.
    pub(super) fn is_next_long(&self) -> bool {
        let round = self.later_round(self.next);
        let has_one_value = round.map_or(self.has_one_value, |(round, _)| round.has_one_value);
        let is_own_refusal = self.last_resends.is_empty() || !self.has_overtaken(self.next);
        has_one_value && is_own_refusal && returns_value(&self.batch.operation(self.next))
    }

    /// Whether the last round has shown the length of a refused value.
    pub(super) fn knows_lengths(&self) -> bool {
        self.later_rounds
            .last()
            .is_some_and(|round| round.has_one_value)
    }

    /// Begins a later round with the next operations that are `wanted`, until `values_max` of them return values.
    /// Returns that number, and the batch.
    pub(super) fn take_later_round(
        &mut self,
        values_max: usize,
        wanted: fn(&Self, usize) -> bool,
    ) -> (usize, Batch) {
        self.later_places.resize(self.sources.len(), None);
        let round = self.later_rounds.len() as u32;
        let mut batch = Batch::new();
        let mut values = 0;
        let mut last = self.next;
        for at in self.next..self.sources.len() {
            if values == values_max {
                break;
            }
            if wanted(self, at) {
                let operation = self.batch.operation(at);
                let key = operation.key().bytes();
                let is_first = self.last_resends.get(key).is_none_or(|it| it.round < round);
                if is_first && self.is_refused(at) {
                    let resend = KeyResend { round, first: at };
                    self.last_resends.insert(key.to_vec(), resend);
                }
                values += usize::from(returns_value(&operation));
                self.later_places[at] = Some((round, plan::forward(&mut batch, &operation)));
                last = at;
            }
        }
        for finished in self
            .later_rounds
            .iter_mut()
            .filter(|it| it.last < self.next)
        {
            finished.answers = Answers::default();
        }
        self.later_rounds.push(LaterRound {
            answers: Answers::default(),
            last,
            has_one_value: values == 1,
        });
        (values, batch)
    }
}

#[cfg(test)]
mod tests {
    use batchkv_protocol::AnswerSink as _;

    use super::*;

    const REFUSED: Answer<'static> = Answer::Refused(Refusal::TooMuchReturned);
    const POSITION: Position = Position {
        group: 0,
        operation: 0,
    };

    fn receive(queue: &mut Queue, answers: &[Answer<'_>]) {
        let mut response = Answers::default();
        for answer in answers {
            response.answer(POSITION, *answer);
        }
        queue.receive(response, None);
    }

    #[test]
    fn a_read_that_has_overtaken_a_refused_one_of_its_key_is_resent_after_it() {
        let mut queue = Queue::default();
        for key in [b"k", b"k", b"x", b"k"] {
            queue.batch.get(key).unwrap();
            queue.places.push((POSITION, 0));
            queue.sources.push(Source::Replica);
        }
        queue.take_later_round(4, Queue::lacks_replica);
        let [first, older, newer] = [b"1", b"2", b"3"].map(|value| Answer::Value(value));
        receive(&mut queue, &[first, REFUSED, older, older]);
        for at in [1, 3] {
            assert!(queue.is_refused(at));
            assert_eq!(queue.take_later_round(1, Queue::is_refused).1.len(), 1);
            receive(&mut queue, &[newer]);
        }
        let answers = [0, 1, 2, 3].map(|at| queue.leaders_answer(at).unwrap().unwrap());
        assert_eq!(answers, [first, newer, older, newer]);
    }
}
