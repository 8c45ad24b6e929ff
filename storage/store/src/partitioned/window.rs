//! Executes the operations of a window in stages, so that their cache misses overlap.
//!
//! The first stage finds and prefetches each key's bucket, the second prefetches its record's block, and the last executes the
//! operations. Between the stages each operation has a [`Hint`]. Most gets need nothing else; where a hint does not suffice,
//! the operation looks its key up again, in lines that are cached by then.

use super::Partitioned;
use super::bucket;
use super::key::Key;
use super::locator::Locator;
use super::table::{Hint, Lookup};
use super::words::LINE_BYTES;
use crate::engine::{Delegate, WINDOW_OPERATIONS, WindowOperation, answer_delete, answer_put};
use crate::system::prefetch;
use batchkv_protocol::{AnswerSink, Counters, Operation};

/// The most bytes of a block that are prefetched; for longer blocks, the processor prefetches the rest by itself.
/// Prefetching only a value's first line makes a get a third slower.
const PREFETCH_BYTES_MAX: usize = 4 * LINE_BYTES;
/// A version that no bucket has: stable, and too large to be reached by counting.
const NO_VERSION: u64 = u64::MAX;

impl Hint<'_, '_> {
    /// Whether the record is still there, and all data that was read from it is still true.
    #[inline(always)]
    pub(super) fn is_current(&self) -> bool {
        bucket::is_unchanged(self.head, self.version)
    }

    /// Whether the hint points to the record, if necessary after another look. Often a put of the same window has changed the
    /// bucket, and this detects that before the value is copied for nothing.
    #[inline(always)]
    fn refresh(&mut self) -> bool {
        self.is_current() || (self.look() == 0 && self.version != NO_VERSION)
    }

    /// Searches the bucket's first line for the record of a short key. Returns 0 if that gives a result, otherwise the unit that
    /// has to be read next.
    #[inline(always)]
    fn look(&mut self) -> u32 {
        self.version = NO_VERSION;
        let version = bucket::version(self.head);
        if !bucket::is_stable(version) {
            return 0;
        }
        let locator = bucket::glance(self.head, self.key.word);
        if self.key.is_inline() && locator.form() == self.key.bytes.len() as u64 {
            (self.version, self.locator) = (version, locator);
            return 0;
        }
        // A long key is in its block, before the value. The record of any other key is after the first line, or missing.
        match locator.form() == self.key.form() && locator != Locator::EMPTY {
            true => locator.unit(),
            false => bucket::overflow(self.head),
        }
    }
}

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
        for (executed, (hint, placed)) in hints.iter_mut().zip(window).enumerate() {
            let Some(hint) = hint else { break };
            let fits = self.read_hinted(hint, placed, answers, counters);
            if !fits
                .unwrap_or_else(|| self.execute_again(hint, placed, answers, counters, delegate))
            {
                return executed;
            }
        }
        window.len()
    }

    /// As [`apply_window`](Self::apply_window), for a sink that takes repeats. Consecutive operations on a short key share a
    /// hint. Each get checks the version of its bucket, and copies the value only if that has changed since the get before it.
    #[inline(never)]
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
        for (hint, end) in hints.iter_mut().zip(ends) {
            let Some(hint) = hint else { break };
            // Whether the last answer is the value that the hint points to.
            let mut is_last = false;
            for placed in &window[executed..end] {
                let is_get = matches!(placed.operation, Operation::Get { .. });
                if is_last && is_get && hint.is_current() && answers.repeat(placed.position) {
                    counters.gets += 1;
                    counters.hits += 1;
                } else {
                    let fits = self.read_hinted(hint, placed, answers, counters);
                    is_last = fits.is_some();
                    if !fits.unwrap_or_else(|| {
                        self.execute_again(hint, placed, answers, counters, delegate)
                    }) {
                        return executed;
                    }
                }
                executed += 1;
            }
        }
        executed
    }

    /// The first and the second stage. Nothing here waits for another thread.
    // Inlined into `apply` for each type of answer sink: a call would cost a tenth of the server's throughput.
    #[inline(always)]
    pub(super) fn stage<'s, 'k: 'w, 'w>(
        &'s self,
        operations: impl Iterator<Item = &'w WindowOperation<'k>>,
        hints: &mut [Option<Hint<'s, 'k>>; WINDOW_OPERATIONS],
    ) {
        for (hint, placed) in hints.iter_mut().zip(operations) {
            let key = Key::new(placed.operation.key(), &self.secrets);
            let head = self
                .table(placed.partition, key.hash)
                .head_of(&self.slab, key.hash);
            prefetch(head, 0, LINE_BYTES);
            *hint = Some(Hint {
                key,
                head,
                version: NO_VERSION,
                locator: Locator::EMPTY,
            });
        }
        let mut undecided = 0u64;
        for (number, hint) in hints.iter_mut().enumerate() {
            let Some(hint) = hint else { break };
            let next = hint.look();
            if next == 0 {
                self.prefetch_block(hint);
            } else {
                self.slab.prefetch(next, LINE_BYTES);
                undecided |= 1 << number;
            }
        }
        for number in ones(undecided) {
            if let Some(hint) = &mut hints[number] {
                self.follow(hint);
            }
        }
    }

    /// Prefetches the block that a hint points to.
    #[inline(always)]
    fn prefetch_block(&self, hint: &Hint<'_, '_>) {
        let bytes = hint.key.block_bytes(hint.locator.short_bytes());
        let unit = hint.locator.unit();
        self.slab
            .prefetch_block(unit, bytes.min(PREFETCH_BYTES_MAX));
    }

    /// Searches for a record about which the bucket's first line gave no result.
    fn follow(&self, hint: &mut Hint<'_, '_>) {
        let version = bucket::version(hint.head);
        if !bucket::is_stable(version) {
            return;
        }
        // If a short key has appeared since the first look, the last stage finds it.
        let line = match hint.key.is_inline() {
            true => self.slab.line(bucket::overflow(hint.head)),
            false => Some(hint.head),
        };
        let found = line.map(|line| bucket::find(&self.slab, hint.head, line, version, &hint.key));
        if let Some(Ok(Some(slot))) = found {
            (hint.version, hint.locator) = (version, slot.locator);
            self.prefetch_block(hint);
        }
    }

    /// Answers a get by its hint, and returns whether the answer has room. `None` if the hint does not suffice.
    #[inline(always)]
    fn read_hinted(
        &self,
        hint: &mut Hint<'_, '_>,
        placed: &WindowOperation<'_>,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> Option<bool> {
        match matches!(placed.operation, Operation::Get { .. })
            && hint.refresh()
            && !hint.locator.has_meta()
        {
            true => self.read(hint, placed.position, answers, counters),
            false => None,
        }
    }

    /// Applies an operation that is not a get of a plain record with a current hint.
    #[inline(never)]
    fn execute_again<A: AnswerSink>(
        &self,
        hint: &Hint<'_, '_>,
        placed: &WindowOperation<'_>,
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> bool {
        let position = placed.position;
        match placed.operation {
            Operation::Update { .. } | Operation::List { .. } => {
                return delegate.execute(placed, answers, counters);
            }
            Operation::Get { .. } if hint.is_current() && !self.is_expired(hint, delegate) => {
                if let Some(fits) = self.read(hint, position, answers, counters) {
                    return fits;
                }
            }
            _ => {}
        }
        let table = self.table(placed.partition, hint.key.hash);
        let lookup = &mut Lookup::new(&self.slab, table, hint.key);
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

/// A bit for each operation of a window that does not have the same short key and partition as the one before it.
#[inline(always)]
fn run_starts(window: &[WindowOperation<'_>]) -> u64 {
    let (mut starts, mut before) = (0, None);
    for (at, placed) in window.iter().enumerate() {
        let key = placed.operation.key();
        let place = key
            .short_word()
            .map(|word| (word, key.len(), placed.partition));
        starts |= u64::from(place.is_none() || place != before) << at;
        before = place;
    }
    starts
}

/// The places of the bits that are set, in ascending order.
#[inline(always)]
fn ones(mut bits: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let place = (bits != 0).then(|| bits.trailing_zeros() as usize);
        bits &= bits.wrapping_sub(1);
        place
    })
}
