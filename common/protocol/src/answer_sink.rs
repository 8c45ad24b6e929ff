//! The trait of all receivers of answers. It separates the code that executes operations from the code that sends answers.
//!
//! [`AnswerWriter`] writes answers directly into a frame. [`AnswerBuffer`](crate::AnswerBuffer) stores them for a later frame.

use std::error::Error;

use crate::answer::{Answer, AnswerWriter, Mark, Position, Refusal};

/// Receives answers one by one, as long as it has space for them.
///
/// All answers without a value need the same space: if one fits, any other fits as well. Any answer fits an empty receiver,
/// except that a server may withhold a long value until it has the memory.
pub trait AnswerSink {
    /// A state to which the receiver can return.
    type Mark: Copy;

    /// The current state; see [`rewind`](Self::rewind).
    fn mark(&self) -> Self::Mark;

    /// Removes every answer since `mark`.
    fn rewind(&mut self, mark: Self::Mark);

    /// Adds an answer; a value is copied. Returns `false` if it does not fit; then nothing is added.
    fn answer(&mut self, position: Position, answer: Answer<'_>) -> bool;

    /// Writes an answer without a value in the place of one that was rewound. A sink whose refusals are longer than its other
    /// answers must take it beyond its limit.
    fn answer_again(&mut self, position: Position, answer: Answer<'_>) {
        self.answer(position, answer);
    }

    /// Answers a forwarded operation that has got no answer, because of `cause`. A receiver that can pass on more than a
    /// [`Refusal`] should do so. Returns `false` if it does not fit.
    fn unanswered(
        &mut self,
        position: Position,
        may_be_applied: bool,
        cause: &(dyn Error + 'static),
    ) -> bool {
        let _ = cause;
        let reason = if may_be_applied {
            Refusal::Unsettled
        } else {
            Refusal::NoLeader
        };
        self.answer(position, Answer::Refused(reason))
    }

    /// Answers a get with a value of `value_bytes`. Returns the space for the value, which the caller must fill completely, or
    /// `None` if it does not fit. If the space is shorter than the value, the caller fills it with the start of the value.
    fn value(&mut self, position: Position, value_bytes: usize) -> Option<&mut [u8]>;

    /// Answers a get with a value that may change while it is copied. `fill` fills the space as for [`value`](Self::value), and
    /// returns whether the copy is valid. Returns `false`, and adds nothing, if it is not or does not fit.
    #[inline(always)]
    fn try_value(
        &mut self,
        position: Position,
        value_bytes: usize,
        fill: impl FnOnce(&mut [u8]) -> bool,
    ) -> bool
    where
        Self: Sized,
    {
        value_or_rewind(self, position, value_bytes, fill)
    }

    /// Names the record of the last answer's value, so that a repeated value is sent only once. `record` is any number that is
    /// always the same for one record and seldom for others.
    fn refer(&mut self, record: u64);

    /// Whether a client sees the versions in the answers to updates. Otherwise no read needs to assign one.
    fn shows_versions(&self) -> bool {
        true
    }

    /// Whether [`repeat`](Self::repeat) can succeed.
    fn takes_repeats(&self) -> bool {
        false
    }

    /// Answers a get with the value of the last answer, without a copy. That answer must be a value that
    /// [`refer`](Self::refer) was called for, or a repeat. Returns `false` if nothing was added.
    fn repeat(&mut self, _position: Position) -> bool {
        false
    }
}

#[inline(always)]
fn value_or_rewind(
    answers: &mut impl AnswerSink,
    position: Position,
    value_bytes: usize,
    fill: impl FnOnce(&mut [u8]) -> bool,
) -> bool {
    let mark = answers.mark();
    let Some(target) = answers.value(position, value_bytes) else {
        return false;
    };
    let is_valid = fill(target);
    if !is_valid {
        answers.rewind(mark);
    }
    is_valid
}

impl AnswerSink for AnswerWriter<'_> {
    type Mark = Mark;

    #[inline(always)]
    fn mark(&self) -> Mark {
        self.mark()
    }

    #[inline(always)]
    fn rewind(&mut self, mark: Mark) {
        self.rewind(mark);
    }

    #[inline(always)]
    fn answer(&mut self, position: Position, answer: Answer<'_>) -> bool {
        self.answer(position, answer)
    }

    #[inline(always)]
    fn value(&mut self, position: Position, value_bytes: usize) -> Option<&mut [u8]> {
        self.value(position, value_bytes)
    }

    #[inline(always)]
    fn try_value(
        &mut self,
        position: Position,
        value_bytes: usize,
        fill: impl FnOnce(&mut [u8]) -> bool,
    ) -> bool {
        if self.continues_piece(position) {
            self.append_value(value_bytes, fill)
        } else {
            value_or_rewind(self, position, value_bytes, fill)
        }
    }

    #[inline(always)]
    fn refer(&mut self, record: u64) {
        self.refer(record);
    }

    #[inline(always)]
    fn takes_repeats(&self) -> bool {
        self.has_references()
    }

    #[inline(always)]
    fn repeat(&mut self, position: Position) -> bool {
        self.repeat(position)
    }
}
