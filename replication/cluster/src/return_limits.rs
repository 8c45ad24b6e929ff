//! Limits on the values that a group's operations return.
//!
//! A replicated write cannot be taken back when its answer turns out too long for the server's memory. So its proposal carries the
//! limits, and each replica refuses the operations that exceed them. The client resends those.

use batchkv_protocol::{Answer, AnswerSink, Counters, Position, Refusal};
use wincode::{SchemaRead, SchemaWrite};

/// The lengths that further values of a group may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ReturnLimits {
    /// The bound on each value.
    pub each_bytes: u64,
    /// The bound on all values together.
    pub total_bytes: u64,
}

impl ReturnLimits {
    /// Allows all values.
    pub const NONE: Self = Self {
        each_bytes: u64::MAX,
        total_bytes: u64::MAX,
    };

    /// Counts a value if it fits, and returns whether it does.
    #[inline(always)]
    pub(crate) fn take(&mut self, bytes: usize) -> bool {
        let bytes = bytes as u64;
        let fits = bytes <= self.each_bytes.min(self.total_bytes);
        if fits {
            self.total_bytes -= bytes;
        }
        fits
    }

    /// Calls `read` with a receiver that passes its answers on to `answers`, and replaces those beyond the limits by refusals.
    /// `read` must only read.
    #[inline]
    pub fn read<A: AnswerSink>(
        &mut self,
        answers: &mut A,
        counters: &mut Counters,
        read: impl FnOnce(&mut LimitedAnswers<'_, A>, &mut Counters) -> usize,
    ) -> usize {
        let mut limited = LimitedAnswers {
            answers,
            limits: *self,
            refusals: 0,
            is_last_refused: false,
        };
        let operations = read(&mut limited, counters);
        *self = limited.limits;
        counters.gets = counters.gets.saturating_sub(limited.refusals);
        counters.hits = counters.hits.saturating_sub(limited.refusals);
        counters.refused += limited.refusals;
        operations
    }
}

/// See [`ReturnLimits::read`].
#[derive(Debug)]
pub struct LimitedAnswers<'a, A> {
    answers: &'a mut A,
    limits: ReturnLimits,
    refusals: u64,
    is_last_refused: bool,
}

impl<A: AnswerSink> LimitedAnswers<'_, A> {
    #[cold]
    fn refuse(&mut self, position: Position) -> bool {
        let refusal = Answer::Refused(Refusal::TooMuchReturned);
        let fits = self.answers.answer(position, refusal);
        self.refusals += u64::from(fits);
        fits
    }
}

impl<A: AnswerSink> AnswerSink for LimitedAnswers<'_, A> {
    type Mark = (A::Mark, u64, u64);

    #[inline(always)]
    fn mark(&self) -> Self::Mark {
        (self.answers.mark(), self.limits.total_bytes, self.refusals)
    }

    #[inline(always)]
    fn rewind(&mut self, (mark, total_bytes, refusals): Self::Mark) {
        self.answers.rewind(mark);
        self.limits.total_bytes = total_bytes;
        self.refusals = refusals;
    }

    #[inline(always)]
    fn answer(&mut self, position: Position, answer: Answer<'_>) -> bool {
        self.is_last_refused = match answer {
            Answer::Value(bytes) | Answer::Updated(bytes) | Answer::Keys(bytes) => {
                !self.limits.take(bytes.len())
            }
            _ => false,
        };
        if self.is_last_refused {
            return self.refuse(position);
        }
        self.answers.answer(position, answer)
    }

    #[inline(always)]
    fn value(&mut self, position: Position, value_bytes: usize) -> Option<&mut [u8]> {
        self.is_last_refused = !self.limits.take(value_bytes);
        if self.is_last_refused {
            // The engine copies nothing into an empty space.
            return self.refuse(position).then_some(&mut []);
        }
        self.answers.value(position, value_bytes)
    }

    #[inline(always)]
    fn refer(&mut self, record: u64) {
        if !self.is_last_refused {
            self.answers.refer(record);
        }
    }
}
