//! Answers that wait for earlier ones, with copies of their values.

use std::ops::Range;

use batchkv_protocol::Answer;

/// An answer whose bytes are in [`AnswerBytes`].
#[derive(Debug)]
pub(crate) enum HeldAnswer {
    Value(Range<usize>),
    Updated(Range<usize>),
    Other(Answer<'static>),
}

#[derive(Debug, Default)]
pub(crate) struct AnswerBytes(Vec<u8>);

impl AnswerBytes {
    #[inline(always)]
    pub(crate) fn hold(&mut self, answer: Answer<'_>) -> HeldAnswer {
        match answer {
            Answer::Value(value) => HeldAnswer::Value(append(value, &mut self.0)),
            Answer::Updated(bytes) => HeldAnswer::Updated(append(bytes, &mut self.0)),
            Answer::Stored => HeldAnswer::Other(Answer::Stored),
            Answer::Deleted { existed } => HeldAnswer::Other(Answer::Deleted { existed }),
            Answer::Refused(reason) => HeldAnswer::Other(Answer::Refused(reason)),
            // Stores give no other answers.
            _ => HeldAnswer::Other(Answer::Missing),
        }
    }

    pub(crate) fn answer(&self, held: &HeldAnswer) -> Answer<'_> {
        match held {
            HeldAnswer::Value(value) => Answer::Value(&self.0[value.clone()]),
            HeldAnswer::Updated(bytes) => Answer::Updated(&self.0[bytes.clone()]),
            HeldAnswer::Other(answer) => *answer,
        }
    }

    /// Ends all answers that are held.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

/// Returns the place of `bytes` in `all`.
pub(crate) fn append(bytes: &[u8], all: &mut Vec<u8>) -> Range<usize> {
    all.extend_from_slice(bytes);
    all.len() - bytes.len()..all.len()
}
