//! Gets: lookups without locks, which are repeated if a writer changed the bucket meanwhile.

use super::bucket::{self, Slot};
use super::table::Hint;
use super::table::{Finding, Lookup};
use super::words::copy_out;
use super::{DISTURBED_MAX, Partitioned};
use crate::engine::Delegate;
use batchkv_protocol::{Answer, AnswerSink, Counters, Position};

/// A get has found an expired record, and is not answered yet.
pub(super) struct Expired;

impl Partitioned {
    /// Answers with the value that a hint points to, and returns whether the answer has room. If the value is no longer there,
    /// takes the answer back and returns `None`.
    #[inline(always)]
    pub(super) fn read(
        &self,
        hint: &Hint<'_, '_>,
        position: Position,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> Option<bool> {
        let mark = answers.mark();
        let room = answers.value(position, hint.locator.value_bytes());
        let fits = room.is_some();
        if let Some(room) = room {
            let (_, words) = hint.locator.record(&self.slab, hint.key.block_words());
            copy_out(words, room);
        }
        if !hint.is_current() {
            answers.rewind(mark);
            return None;
        }
        if fits {
            counters.gets += 1;
            counters.hits += 1;
            answers.refer(hint.key.word);
        }
        Some(fits)
    }

    /// Whether the record that a hint points to is expired. The result holds only if the hint is still current afterwards.
    #[inline]
    pub(super) fn is_expired<A>(
        &self,
        hint: &Hint<'_, '_>,
        delegate: &mut dyn Delegate<A>,
    ) -> bool {
        delegate.is_expired(hint.locator.record(&self.slab, hint.key.block_words()).0)
    }

    /// Answers a get, and returns whether the answer has room.
    pub(super) fn get<'s, A: AnswerSink>(
        &'s self,
        lookup: &mut Lookup<'s, '_>,
        position: Position,
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> Result<bool, Expired> {
        let mut disturbed = 0;
        while disturbed < DISTURBED_MAX {
            lookup.search(&self.slab);
            if matches!(lookup.finding, Finding::Unknown) {
                bucket::wait(&mut disturbed);
            } else if let Some(fits) = self.try_get(lookup, position, answers, counters, delegate) {
                return fits;
            } else {
                disturbed += 1;
            }
        }
        let _guard = lookup.lock(&self.slab);
        self.try_get(lookup, position, answers, counters, delegate)
            .expect("nobody disturbs the owner of a bucket")
    }

    /// Answers with the result of the lookup if it is still true afterwards; otherwise takes the answer back.
    fn try_get<A: AnswerSink>(
        &self,
        lookup: &Lookup<'_, '_>,
        position: Position,
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> Option<Result<bool, Expired>> {
        match lookup.finding {
            Finding::Unknown => None,
            Finding::Present(Slot { locator, .. }) => {
                let hint = lookup.hint(locator);
                if self.is_expired(&hint, delegate) {
                    return hint.is_current().then_some(Err(Expired));
                }
                self.read(&hint, position, answers, counters).map(Ok)
            }
            Finding::Absent => {
                let mark = answers.mark();
                let fits = answers.answer(position, Answer::Missing);
                if !lookup.is_current() {
                    answers.rewind(mark);
                    return None;
                }
                counters.gets += u64::from(fits);
                Some(Ok(fits))
            }
        }
    }
}
