//! Collects the answers of a whole batch, and withholds a value for which the request has no memory yet.

use std::error::Error;

use batchkv_client::Answers;
use batchkv_protocol::limits::NUMBER_BYTES_MAX;
use batchkv_protocol::record::UpdateAnswer;
use batchkv_protocol::{Answer, AnswerSink, Position};

use crate::budget::answer_limit::AnswerLimit;

/// A value that is cut keeps this length, which tells it from a counter's.
const CUT_BYTES: usize = NUMBER_BYTES_MAX + 1;

/// A receiver whose limit bounds all its values together.
#[derive(Debug)]
pub struct BatchAnswers {
    pub(crate) answers: Answers,
    pub(crate) limit: AnswerLimit,
    value_bytes: usize,
    /// The caller discards the values that follow this many bytes, so they are cut.
    useful_bytes_max: usize,
}

impl BatchAnswers {
    pub(crate) fn new(useful_bytes_max: usize) -> Self {
        Self {
            answers: Answers::default(),
            limit: AnswerLimit::NONE,
            value_bytes: 0,
            useful_bytes_max,
        }
    }

    fn is_cutting(&self) -> bool {
        self.value_bytes > self.useful_bytes_max
    }

    fn try_add(&mut self, bytes: usize) -> bool {
        let fits = self.limit.allows(self.value_bytes + bytes);
        if fits {
            self.value_bytes += bytes;
        }
        fits
    }

    #[cold]
    fn add_cut(&mut self, position: Position, answer: Answer<'_>) -> bool {
        fn cut(value: &[u8]) -> &[u8] {
            &value[..value.len().min(CUT_BYTES)]
        }
        let encoded = &mut Vec::new();
        let answer = match answer {
            Answer::Value(value) => Answer::Value(cut(value)),
            Answer::Updated(bytes) => UpdateAnswer::decode(bytes).map_or(answer, |mut update| {
                update.value = update.value.map(cut);
                update.to_answer(encoded)
            }),
            _ => answer,
        };
        self.answers.answer(position, answer)
    }
}

impl AnswerSink for BatchAnswers {
    type Mark = (usize, usize);

    fn mark(&self) -> Self::Mark {
        (self.answers.mark(), self.value_bytes)
    }

    fn rewind(&mut self, (mark, value_bytes): Self::Mark) {
        self.answers.rewind(mark);
        self.value_bytes = value_bytes;
    }

    fn answer(&mut self, position: Position, answer: Answer<'_>) -> bool {
        match answer {
            _ if self.is_cutting() => self.add_cut(position, answer),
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
        if self.is_cutting() {
            return self.answers.value(position, value_bytes.min(CUT_BYTES));
        }
        if !self.try_add(value_bytes) {
            return None;
        }
        self.answers.value(position, value_bytes)
    }

    fn refer(&mut self, _: u64) {}
}
