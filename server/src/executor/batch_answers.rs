//! Collects the answers of a whole batch, and withholds a value for which the request has no memory yet.

use std::error::Error;

use batchkv_client::Answers;
use batchkv_protocol::{Answer, AnswerSink, Position};

use crate::budget::answer_limit::AnswerLimit;

/// A receiver whose limit bounds all its values together.
#[derive(Debug)]
pub struct BatchAnswers {
    pub(crate) answers: Answers,
    pub(crate) limit: AnswerLimit,
    value_bytes: usize,
}

impl BatchAnswers {
    pub(crate) fn new() -> Self {
        Self {
            answers: Answers::default(),
            limit: AnswerLimit::NONE,
            value_bytes: 0,
        }
    }

    fn try_add(&mut self, bytes: usize) -> bool {
        let fits = self.limit.allows(self.value_bytes + bytes);
        if fits {
            self.value_bytes += bytes;
        }
        fits
    }
}

impl AnswerSink for BatchAnswers {
    type Mark = usize;

    fn mark(&self) -> usize {
        self.answers.mark()
    }

    fn rewind(&mut self, mark: usize) {
        self.answers.rewind(mark);
    }

    fn answer(&mut self, position: Position, answer: Answer<'_>) -> bool {
        match answer {
            Answer::Value(bytes) | Answer::Updated(bytes) | Answer::Keys(bytes)
                if !self.try_add(bytes.len()) =>
            {
                false
            }
            _ => self.answers.answer(position, answer),
        }
    }

    fn unanswered(
        &mut self,
        position: Position,
        may_be_applied: bool,
        cause: &(dyn Error + 'static),
    ) -> bool {
        self.answers.unanswered(position, may_be_applied, cause)
    }

    fn value(&mut self, position: Position, value_bytes: usize) -> Option<&mut [u8]> {
        if !self.try_add(value_bytes) {
            return None;
        }
        self.answers.value(position, value_bytes)
    }

    fn refer(&mut self, _: u64) {}
}
