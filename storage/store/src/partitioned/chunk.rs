//! Executes the operations of a chunk in stages, so that their cache misses overlap.
//!
//! The first stage finds and prefetches each key's bucket, the second prefetches its record's block, and the last executes the
//! operations. Between the stages each operation has a [`Hint`]. Most gets and puts need nothing else; where a hint does not suffice,
//! the operation looks its key up again, in lines that are cached by then.

use super::Partitioned;
use super::get::NoValue;
use super::hint::{Hint, ones};
use super::key::Key;
use super::words::{LINE_BYTES, copy_out};
use crate::engine::{CHUNK_OPERATIONS, ChunkOperation, Delegate, answer_delete, answer_put};
use crate::system::prefetch;
use batchkv_protocol::{Answer, AnswerSink, Counters, Operation};

/// The buffer of answers is larger than the first-level cache, so a get prefetches the place of later answers.
const ANSWERS_AHEAD_BYTES: usize = 6 * LINE_BYTES;
/// The time of a chunk that has not asked for it yet. Every deadline has passed by then.
const UNKNOWN_TIME: u64 = u64::MAX;

impl Partitioned {
    /// Applies up to [`CHUNK_OPERATIONS`] operations. Returns the number of those whose answers fitted.
    #[inline(always)]
    pub(super) fn apply_chunk<A: AnswerSink>(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> usize {
        self.apply_chunk_by(
            chunk,
            answers,
            counters,
            delegate,
            #[inline(always)]
            |hint, placed, answers, counters, delegate| {
                self.execute(hint, placed, answers, counters, delegate)
            },
        )
    }

    /// As [`apply_chunk`](Self::apply_chunk), but answers only the gets whose hints suffice. `execute` gets all other operations,
    /// and returns whether the answer fits.
    #[inline(always)]
    pub(super) fn apply_chunk_by<A: AnswerSink>(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
        execute: impl Fn(
            &mut Hint<'_, '_>,
            &ChunkOperation<'_>,
            &mut A,
            &mut Counters,
            &mut dyn Delegate<A>,
        ) -> bool,
    ) -> usize {
        let mut hints = [None; CHUNK_OPERATIONS];
        self.stage(chunk.iter(), &mut hints);
        let mut now = UNKNOWN_TIME;
        let mut unused = &mut hints[..];
        for (executed, placed) in chunk.iter().enumerate() {
            let [Some(hint), later @ ..] = unused else {
                break;
            };
            self.prefetch_long_value(hint, later);
            if self.read_hinted(hint, placed, answers, &mut now, delegate) {
                counters.gets += 1;
                counters.hits += 1;
            } else if !execute(hint, placed, answers, counters, delegate) {
                return executed;
            }
            unused = later;
        }
        chunk.len()
    }

    /// As [`apply_chunk`](Self::apply_chunk), for a sink that takes repeats. Consecutive operations on a key share a hint.
    /// Each get checks the version of its bucket, and copies the value only if that has changed since the get before it.
    #[inline(always)]
    pub(super) fn apply_repeating<A: AnswerSink>(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> usize {
        let (mut hints, starts) = ([None; CHUNK_OPERATIONS], run_starts(chunk));
        self.stage(ones(starts).map(|at| &chunk[at]), &mut hints);
        let ends = ones(starts).skip(1).chain([chunk.len()]);
        let mut executed = 0;
        let mut now = UNKNOWN_TIME;
        for (hint, end) in hints.iter_mut().zip(ends) {
            let Some(hint) = hint else { break };
            // Whether the last answer is the value that the hint points to.
            let mut is_last = false;
            for placed in &chunk[executed..end] {
                let is_get = matches!(placed.operation, Operation::Get { .. });
                let is_repeated =
                    is_last && is_get && hint.is_current() && answers.repeat(placed.position);
                is_last =
                    is_repeated || self.read_hinted(hint, placed, answers, &mut now, delegate);
                if is_last {
                    counters.gets += 1;
                    counters.hits += 1;
                } else if !self.execute(hint, placed, answers, counters, delegate) {
                    return executed;
                }
                executed += 1;
            }
        }
        executed
    }

    /// Answers a get with the value that its hint points to. Returns `false`, and answers nothing, if the hint does not suffice or
    /// the answer does not fit. `now` keeps the delegate's time for the chunk.
    #[inline(always)]
    fn read_hinted<A: AnswerSink>(
        &self,
        hint: &mut Hint<'_, '_>,
        placed: &ChunkOperation<'_>,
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
            |target| {
                prefetch(target, ANSWERS_AHEAD_BYTES);
                prefetch(target, ANSWERS_AHEAD_BYTES + LINE_BYTES);
                copy_out(words, target);
                hint.is_current()
            },
        );
        if is_answered {
            answers.refer(hint.key.word);
        }
        is_answered
    }

    /// Applies any operation, and returns whether the answer fits.
    #[inline(always)]
    fn execute<A: AnswerSink>(
        &self,
        hint: &mut Hint<'_, '_>,
        placed: &ChunkOperation<'_>,
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> bool {
        let Operation::Put { value, .. } = placed.operation else {
            return self.execute_other(&hint.key, placed, answers, counters, delegate);
        };
        answer_put(
            placed.position,
            answers,
            counters,
            #[inline(always)]
            || {
                if self.overwrite_hinted(hint, value) {
                    return Ok(());
                }
                self.put(placed.partition, hint.key, value)
            },
        )
    }

    /// As [`execute`](Self::execute), for any operation but a put. It looks the key up again.
    #[inline(never)]
    fn execute_other<A: AnswerSink>(
        &self,
        key: &Key<'_>,
        placed: &ChunkOperation<'_>,
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> bool {
        if !placed.operation.is_plain() {
            return delegate.execute(placed, answers, counters);
        }
        let position = placed.position;
        let lookup = &mut self.lookup(placed.partition, *key);
        if let Operation::Delete { .. } = placed.operation {
            return answer_delete(position, answers, counters, || {
                self.remove(lookup)
                    .is_some_and(|old| !delegate.is_expired(old))
            });
        }
        match self.get(lookup, position, answers, counters, delegate) {
            Ok(fits) => fits,
            Err(NoValue::Expired) => delegate.execute(placed, answers, counters),
            Err(NoValue::Absent) => {
                let fits = answers.answer(position, Answer::Missing);
                counters.gets += u64::from(fits);
                fits
            }
        }
    }
}

/// Passes `operations` to `apply` chunk by chunk, until it ends one early. Both return the number of applied operations.
#[inline(always)]
pub(super) fn in_chunks(
    operations: &[ChunkOperation<'_>],
    mut apply: impl FnMut(&[ChunkOperation<'_>]) -> usize,
) -> usize {
    let mut applied = 0;
    for chunk in operations.chunks(CHUNK_OPERATIONS) {
        let executed = apply(chunk);
        applied += executed;
        if executed < chunk.len() {
            break;
        }
    }
    applied
}

/// A bit for each operation of a chunk that does not have the same key and partition as the one before it.
#[inline(always)]
fn run_starts(chunk: &[ChunkOperation<'_>]) -> u64 {
    let mut starts = u64::from(!chunk.is_empty());
    for (at, pair) in (1..).zip(chunk.windows(2)) {
        let before = pair[0].operation.key();
        let key = pair[1].operation.key();
        let has_same_start = (key.word() == before.word()) & (key.len() == before.len());
        let has_same_rest = key.short_word().is_some() || key.bytes() == before.bytes();
        let is_same = has_same_start & has_same_rest & (pair[0].partition == pair[1].partition);
        starts |= u64::from(!is_same) << at;
    }
    starts
}
