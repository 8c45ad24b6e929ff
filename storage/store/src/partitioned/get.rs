//! Gets: lookups without locks, which are repeated if a writer changed the bucket meanwhile.

use super::bucket::{self, Slot};
use super::table::{Finding, Lookup};
use super::words::copy_out;
use super::{DISTURBED_MAX, Partitioned};
use crate::engine::Delegate;
use batchkv_protocol::{AnswerSink, Counters, Position};

/// Why a get is not answered yet.
pub(super) enum NoValue {
    Absent,
    Expired,
}

impl Partitioned {
    /// Answers a get with its value, and returns whether the answer fits.
    pub(super) fn get<'s, A: AnswerSink>(
        &'s self,
        lookup: &mut Lookup<'s, '_>,
        position: Position,
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> Result<bool, NoValue> {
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
    ) -> Option<Result<bool, NoValue>> {
        let locator = match lookup.finding {
            Finding::Unknown => return None,
            Finding::Absent => return lookup.is_current().then_some(Err(NoValue::Absent)),
            Finding::Present(Slot { locator, .. }) => locator,
        };
        let (meta, words) = locator.record(&self.slab, lookup.key.block_words());
        if delegate.is_expired(meta) {
            return lookup.is_current().then_some(Err(NoValue::Expired));
        }
        let mark = answers.mark();
        let target = answers.value(position, locator.value_bytes());
        let fits = target.map(|target| copy_out(words, target)).is_some();
        if !lookup.is_current() {
            answers.rewind(mark);
            return None;
        }
        if fits {
            counters.gets += 1;
            counters.hits += 1;
            answers.refer(lookup.key.word);
        }
        Some(Ok(fits))
    }
}
