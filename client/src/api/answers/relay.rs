//! Converts between outcomes and the protocol's answers, for servers that execute or forward batches.
//!
//! [`Refusal::Unsettled`] stands for an unknown outcome, and [`Refusal::NoLeader`] for an operation that was not sent.
//! [`Answers::unanswered_because`] has the true reason for both.

use super::{AnswerSlot, Answers, Outcome, OwnedOutcome, RequestOutcomes};
use crate::error::ConnectionError;
use batchkv_protocol::{Answer, AnswerSink, Position, Refusal};
use std::error::Error;
use std::sync::Arc;

impl Answers {
    /// The same refusal for each of a batch's operations.
    #[must_use]
    #[doc(hidden)]
    pub fn refused(operations: usize, reason: Refusal) -> Self {
        let mut answers = Self::default();
        (0..operations).for_each(|_| answers.push(Answer::Refused(reason)));
        answers
    }

    /// The outcomes of a batch that was not sent.
    #[must_use]
    #[doc(hidden)]
    pub fn not_sent(operations: usize, cause: Arc<ConnectionError>) -> Self {
        let mut answers = Self::with_operations(operations);
        answers.add(
            0..operations as u32,
            RequestOutcomes::not_sent(operations, cause),
        );
        answers
    }

    /// Why operation `index` is [unknown](Outcome::Unknown) or [was not sent](Outcome::NotSent); `None` for other outcomes.
    #[must_use]
    pub fn unanswered_because(&self, index: usize) -> Option<&Arc<ConnectionError>> {
        let cause = self.cause(index)?;
        matches!(self.get(index), Some(Outcome::Unknown | Outcome::NotSent)).then_some(cause)
    }

    /// The outcome of operation `index` as an answer.
    ///
    /// # Panics
    /// When there is no such operation.
    #[must_use]
    #[doc(hidden)]
    pub fn to_answer(&self, index: usize) -> Answer<'_> {
        let slot = self.slots[index];
        let (reply, index) = (&self.replies[slot.reply as usize], slot.index as usize);
        if let Some(&OwnedOutcome::Updated { at, bytes }) = reply.kept.get(index) {
            return Answer::Updated(reply.value(at, bytes));
        }
        match reply.outcome(index) {
            Outcome::Value(value) | Outcome::Versioned { value, .. } => Answer::Value(value),
            Outcome::Missing => Answer::Missing,
            Outcome::Stored => Answer::Stored,
            Outcome::StoredAs { version } => Answer::StoredAs { version },
            Outcome::Deleted { existed } => Answer::Deleted { existed },
            Outcome::Records(records) => Answer::Records(records),
            Outcome::Refused(reason) => Answer::Refused(reason),
            Outcome::WrongOwner(known) => Answer::WrongOwner(known),
            Outcome::Unknown => Answer::Refused(Refusal::Unsettled),
            Outcome::NotSent => Answer::Refused(Refusal::NoLeader),
        }
    }

    /// About how much memory the returned values take.
    #[must_use]
    #[doc(hidden)]
    pub fn value_bytes(&self) -> usize {
        self.replies.iter().map(|reply| reply.values.len()).sum()
    }

    fn push(&mut self, answer: Answer<'_>) {
        let (reply, index) = self.push_unknown();
        if answer != Answer::Refused(Refusal::Unsettled) {
            reply.take(index, answer);
        }
    }

    fn push_unknown(&mut self) -> (&mut RequestOutcomes, usize) {
        if self.replies.is_empty() {
            self.replies.push(RequestOutcomes::default());
        }
        let reply = &mut self.replies[0];
        let index = reply.operations;
        reply.kept.resize(index, OwnedOutcome::NotSent);
        reply.kept.push(OwnedOutcome::Unknown);
        reply.operations += 1;
        self.slots.push(AnswerSlot {
            reply: 0,
            index: index as u32,
        });
        (reply, index)
    }
}

/// Appends each answer as the next outcome, whatever its position.
#[doc(hidden)]
impl AnswerSink for Answers {
    type Mark = usize;

    fn mark(&self) -> usize {
        self.slots.len()
    }

    fn rewind(&mut self, mark: usize) {
        self.slots.truncate(mark);
    }

    fn answer(&mut self, _: Position, answer: Answer<'_>) -> bool {
        self.push(answer);
        true
    }

    fn unanswered(
        &mut self,
        _: Position,
        may_be_applied: bool,
        cause: &(dyn Error + 'static),
    ) -> bool {
        // A request has one cause, so this operation gets a request of its own. All others are in the first.
        let mut own = RequestOutcomes::with_operations(1);
        own.kept.push(if may_be_applied {
            OwnedOutcome::Unknown
        } else {
            OwnedOutcome::NotSent
        });
        own.lost = cause.downcast_ref().cloned();
        if self.replies.is_empty() {
            self.replies.push(RequestOutcomes::default());
        }
        self.slots.push(AnswerSlot {
            reply: self.replies.len() as u32,
            index: 0,
        });
        self.replies.push(own);
        true
    }

    fn value(&mut self, _: Position, value_bytes: usize) -> Option<&mut [u8]> {
        let (reply, index) = self.push_unknown();
        let (at, bytes) = (reply.values.len(), value_bytes as u32);
        reply.kept[index] = OwnedOutcome::Value { at, bytes };
        reply.values.resize(at + value_bytes, 0);
        Some(&mut reply.values[at..])
    }

    fn refer(&mut self, _: u64) {}
}
