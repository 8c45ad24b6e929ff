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
use crate::engine::{WINDOW_OPERATIONS, WindowOperation, answer_delete, answer_put};
use crate::system::prefetch;
use batchkv_protocol::{AnswerSink, Counters, Operation};

/// The most bytes of a block that are prefetched; for longer blocks, the processor prefetches the rest by itself.
/// Prefetching only a value's first line makes a get a third slower.
const PREFETCH_BYTES_MAX: usize = 4 * LINE_BYTES;
/// A version that no bucket has: even, and too large to be reached by counting.
const NO_VERSION: u64 = u64::MAX - 1;

impl Hint<'_, '_> {
    /// Whether the record is still there, and all data that was read from it is still true.
    #[inline(always)]
    pub(super) fn is_current(&self) -> bool {
        bucket::is_unchanged(self.head, self.version)
    }

    /// Searches the bucket's first line for the record of a short key. Returns 0 if that gives a result, otherwise the unit that
    /// has to be read next.
    #[inline(always)]
    fn look(&mut self) -> u32 {
        self.version = NO_VERSION;
        let version = bucket::version(self.head);
        // An odd version: another thread is changing the bucket.
        if !version.is_multiple_of(2) {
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
    /// The first and the second stage. Nothing here waits for another thread.
    // Inlined into `apply` for each type of answer sink: a call would cost a tenth of the server's throughput.
    #[inline(always)]
    pub(super) fn stage<'s, 'k>(
        &'s self,
        window: &[WindowOperation<'k>],
        hints: &mut [Option<Hint<'s, 'k>>; WINDOW_OPERATIONS],
    ) {
        for (hint, placed) in hints.iter_mut().zip(window) {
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
        for (number, hint) in hints[..window.len()].iter_mut().enumerate() {
            let Some(hint) = hint else { break };
            let next = hint.look();
            if next == 0 {
                self.prefetch_block(hint);
            } else {
                self.slab.prefetch(next, LINE_BYTES);
                undecided |= 1 << number;
            }
        }
        while undecided != 0 {
            if let Some(hint) = &mut hints[undecided.trailing_zeros() as usize] {
                self.follow(hint);
            }
            undecided &= undecided - 1;
        }
    }

    /// Prefetches the block that a hint points to.
    #[inline(always)]
    fn prefetch_block(&self, hint: &Hint<'_, '_>) {
        let bytes = hint.key.block_bytes(hint.locator.value_bytes());
        let unit = hint.locator.unit();
        self.slab
            .prefetch_block(unit, bytes.min(PREFETCH_BYTES_MAX));
    }

    /// Searches for a record about which the bucket's first line gave no result.
    fn follow(&self, hint: &mut Hint<'_, '_>) {
        let version = bucket::version(hint.head);
        if !version.is_multiple_of(2) {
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

    /// Applies one operation; returns `false` if its answer has no room.
    #[inline(always)]
    pub(super) fn execute(
        &self,
        hint: &mut Hint<'_, '_>,
        placed: &WindowOperation<'_>,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> bool {
        if matches!(placed.operation, Operation::Get { .. }) {
            // Often a put of the same window has changed the bucket. This check detects that before it copies the value for
            // nothing.
            let is_known = hint.is_current() || (hint.look() == 0 && hint.version != NO_VERSION);
            if is_known && let Some(fits) = self.read(hint, placed.position, answers, counters) {
                return fits;
            }
        }
        self.execute_again(hint.key, placed, answers, counters)
    }

    /// Applies one operation without a hint.
    #[inline(never)]
    fn execute_again(
        &self,
        key: Key<'_>,
        placed: &WindowOperation<'_>,
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> bool {
        let position = placed.position;
        let table = self.table(placed.partition, key.hash);
        let lookup = &mut Lookup::new(&self.slab, table, key);
        match placed.operation {
            Operation::Get { .. } => self.get(lookup, position, answers, counters),
            Operation::Put { value, .. } => {
                answer_put(position, answers, counters, || self.put(lookup, value))
            }
            Operation::Delete { .. } => {
                answer_delete(position, answers, counters, || self.remove(lookup))
            }
        }
    }
}
