//! Executes the operations of a window in stages, so that their cache misses overlap.
//!
//! The first stage finds and prefetches each key's bucket, the second prefetches its record's block, and the last executes the
//! operations. Between the stages each operation has a [`Hint`]. Most gets need nothing else; where a hint does not suffice,
//! the operation looks its key up again, in lines that are cached by then.

use super::Partitioned;
use super::hint::{Hint, ones};
use super::key::Key;
use super::table::Lookup;
use super::words::{LINE_BYTES, copy_out};
use crate::engine::{Delegate, WINDOW_OPERATIONS, WindowOperation, answer_delete, answer_put};
use crate::system::prefetch;
use batchkv_protocol::{AnswerSink, Counters, Operation};

/// The buffer of answers is larger than the first-level cache, so a get prefetches the place of later answers.
const ANSWERS_AHEAD_BYTES: usize = 6 * LINE_BYTES;
/// The time of a window that has not asked for it yet. Every deadline has passed by then.
const UNKNOWN_TIME: u64 = u64::MAX;

impl Partitioned {
    /// Applies up to [`WINDOW_OPERATIONS`] operations. Returns the number of those whose answers had room.
    #[inline(always)]
    pub(super) fn apply_window<A: AnswerSink>(
        &self,
        window: &[WindowOperation<'_>],
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> usize {
        let mut hints = [None; WINDOW_OPERATIONS];
        self.stage(window.iter(), &mut hints);
        let mut now = UNKNOWN_TIME;
        for (executed, (hint, placed)) in hints.iter_mut().zip(window).enumerate() {
            let Some(hint) = hint else { break };
            if self.read_hinted(hint, placed, answers, &mut now, delegate) {
                counters.gets += 1;
                counters.hits += 1;
            } else if !self.execute(&hint.key, placed, answers, counters, delegate) {
                return executed;
            }
        }
        window.len()
    }

    /// As [`apply_window`](Self::apply_window), for a sink that takes repeats. Consecutive operations on a key share a hint.
    /// Each get checks the version of its bucket, and copies the value only if that has changed since the get before it.
    #[inline(always)]
    pub(super) fn apply_repeating<A: AnswerSink>(
        &self,
        window: &[WindowOperation<'_>],
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> usize {
        let (mut hints, starts) = ([None; WINDOW_OPERATIONS], run_starts(window));
        self.stage(ones(starts).map(|at| &window[at]), &mut hints);
        let ends = ones(starts).skip(1).chain([window.len()]);
        let mut executed = 0;
        let mut now = UNKNOWN_TIME;
        for (hint, end) in hints.iter_mut().zip(ends) {
            let Some(hint) = hint else { break };
            // Whether the last answer is the value that the hint points to.
            let mut is_last = false;
            for placed in &window[executed..end] {
                let is_get = matches!(placed.operation, Operation::Get { .. });
                let is_repeated =
                    is_last && is_get && hint.is_current() && answers.repeat(placed.position);
                is_last =
                    is_repeated || self.read_hinted(hint, placed, answers, &mut now, delegate);
                if is_last {
                    counters.gets += 1;
                    counters.hits += 1;
                } else if !self.execute(&hint.key, placed, answers, counters, delegate) {
                    return executed;
                }
                executed += 1;
            }
        }
        executed
    }

    /// Answers a get with the value that its hint points to. Returns `false`, and answers nothing, if the hint does not suffice or
    /// the answer has no room. `now` keeps the delegate's time for the window.
    #[inline(always)]
    fn read_hinted<A: AnswerSink>(
        &self,
        hint: &mut Hint<'_, '_>,
        placed: &WindowOperation<'_>,
        answers: &mut A,
        now: &mut u64,
        delegate: &mut dyn Delegate<A>,
    ) -> bool {
        if !matches!(placed.operation, Operation::Get { .. }) || !hint.refresh() {
            return false;
        }
        let Hint { key, locator, .. } = *hint;
        if !key.is_inline() && !key.begins(self.slab.words(locator.unit())) {
            return false;
        }
        let (meta, words) = locator.record(&self.slab, key.block_words());
        if meta.is_expired(*now) {
            *now = delegate.now();
            if meta.is_expired(*now) {
                return false;
            }
        }
        let is_answered = answers.try_value(
            placed.position,
            locator.value_bytes(),
            #[inline(always)]
            |room| {
                prefetch(room, ANSWERS_AHEAD_BYTES);
                prefetch(room, ANSWERS_AHEAD_BYTES + LINE_BYTES);
                copy_out(words, room);
                hint.is_current()
            },
        );
        if is_answered {
            answers.refer(hint.key.word);
        }
        is_answered
    }

    /// Applies any operation without its hint, and returns whether the answer has room.
    #[inline(never)]
    fn execute<A: AnswerSink>(
        &self,
        key: &Key<'_>,
        placed: &WindowOperation<'_>,
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> bool {
        if !placed.operation.is_plain() {
            return delegate.execute(placed, answers, counters);
        }
        let position = placed.position;
        let table = self.table(placed.partition, key.hash);
        let lookup = &mut Lookup::new(&self.slab, table, *key);
        match placed.operation {
            Operation::Get { .. } => {
                let fits = self.get(lookup, position, answers, counters, delegate);
                fits.unwrap_or_else(|_expired| delegate.execute(placed, answers, counters))
            }
            Operation::Put { value, .. } => {
                answer_put(position, answers, counters, || self.put(lookup, value))
            }
            _delete => answer_delete(position, answers, counters, || {
                self.remove(lookup)
                    .is_some_and(|old| !delegate.is_expired(old))
            }),
        }
    }
}

/// A bit for each operation of a window that does not have the same key and partition as the one before it.
#[inline(always)]
fn run_starts(window: &[WindowOperation<'_>]) -> u64 {
    let mut starts = u64::from(!window.is_empty());
    for (at, pair) in (1..).zip(window.windows(2)) {
        let before = pair[0].operation.key();
        let key = pair[1].operation.key();
        let has_same_start = (key.word() == before.word()) & (key.len() == before.len());
        let has_same_rest = key.short_word().is_some() || key.bytes() == before.bytes();
        let is_same = has_same_start & has_same_rest & (pair[0].partition == pair[1].partition);
        starts |= u64::from(!is_same) << at;
    }
    starts
}
