//! The first two stages of a chunk: they find the likely place of each record, and prefetch it. Nothing here waits for a thread.

use super::Partitioned;
use super::bucket::{self, Guard};
use super::key::Key;
use super::locator::Locator;
use super::slab::BLOCK_START_BYTES;
use super::words::Line;
use crate::engine::{CHUNK_OPERATIONS, ChunkOperation};
use crate::system::prefetch;
use std::hint::select_unpredictable;

/// A version that no bucket has: stable, and too large to be reached by counting.
const NO_VERSION: u64 = u64::MAX;

/// A slot with a key's word and form, at the time when its bucket had this version. For a long key it may be the slot of another
/// key with the same hash.
#[derive(Debug, Clone, Copy)]
pub(super) struct Hint<'s, 'k> {
    pub(super) key: Key<'k>,
    /// The first line of the key's bucket.
    head: &'s Line,
    /// [`NO_VERSION`] if no slot was found.
    version: u64,
    /// One from an overflow line may be any word until [`refresh`](Self::refresh) has returned `true`.
    pub(super) locator: Locator,
}

/// One hint for each operation of a chunk, then `None`.
pub(super) type Hints<'s, 'k> = [Option<Hint<'s, 'k>>; CHUNK_OPERATIONS];

impl<'s> Hint<'s, '_> {
    /// Whether the record is still there, and all data that was read from it is still true.
    #[inline(always)]
    pub(super) fn is_current(&self) -> bool {
        bucket::is_unchanged(self.head, self.version)
    }

    /// Whether the hint has a genuine locator, if necessary after another look. Often a put of the same chunk has changed the bucket.
    #[inline(always)]
    pub(super) fn refresh(&mut self) -> bool {
        self.version != NO_VERSION
            && (self.is_current() || self.look(bucket::version(self.head), self.head))
    }

    /// Locks the bucket if the hint is still current. [`refresh`](Self::refresh) has returned `true`.
    #[inline(always)]
    pub(super) fn lock(&self) -> Option<Guard<'s>> {
        Guard::lock_unchanged(self.head, self.version)
    }

    /// Searches one line of the bucket, whose `version` was read before. Returns whether it has found a slot.
    #[inline(always)]
    fn look(&mut self, version: u64, line: &Line) -> bool {
        self.locator = bucket::glance(line, self.key.word);
        let has_form = (self.locator.form() == self.key.form()) & (self.locator != Locator::EMPTY);
        let is_found = has_form & bucket::is_stable(version);
        self.version = select_unpredictable(is_found, version, NO_VERSION);
        is_found
    }

    #[inline(always)]
    fn block_bytes(&self) -> usize {
        self.key.block_bytes(self.locator.short_bytes())
    }
}

impl Partitioned {
    /// Fills `hints`, which are `None`, and prefetches the records that they point to.
    #[inline(always)]
    pub(super) fn stage<'s, 'k: 'w, 'w>(
        &'s self,
        operations: impl Iterator<Item = &'w ChunkOperation<'k>>,
        hints: &mut Hints<'s, 'k>,
    ) {
        // Each step from a key to its bucket waits for the one before. The processor overlaps more keys in two short loops.
        let mut tables = [&self.tables[0]; CHUNK_OPERATIONS];
        let no_head = tables[0].bucket(&self.slab, 0);
        for ((hint, table), placed) in hints.iter_mut().zip(&mut tables).zip(operations) {
            let key = Key::new(placed.operation.key(), &self.secrets);
            *table = self.table(placed.partition, key.hash);
            *hint = Some(Hint {
                key,
                head: no_head,
                version: NO_VERSION,
                locator: Locator::EMPTY,
            });
        }
        for (hint, table) in hints.iter_mut().zip(&tables) {
            let Some(hint) = hint else { break };
            hint.head = table.head_of(&self.slab, hint.key.hash);
            prefetch(hint.head, 0);
        }
        let mut undecided = 0u64;
        for (number, hint) in hints.iter_mut().enumerate() {
            let Some(hint) = hint else { break };
            if hint.look(bucket::version(hint.head), hint.head) {
                self.slab
                    .prefetch_block(hint.locator.unit(), hint.block_bytes());
            } else {
                let overflow = bucket::overflow(hint.head);
                self.slab.prefetch_line(overflow);
                undecided |= u64::from(overflow != 0) << number;
            }
        }
        for number in ones(undecided) {
            if let Some(hint) = &mut hints[number] {
                self.follow(hint);
            }
        }
    }

    /// If the value of `hint` is long, this prefetches more of the value that is two operations ahead. The stages cannot do that,
    /// because a chunk's long values together do not fit into the first-level cache.
    #[inline(always)]
    pub(super) fn prefetch_long_value(&self, hint: &Hint<'_, '_>, later: &[Option<Hint<'_, '_>>]) {
        if hint.locator.short_bytes() > BLOCK_START_BYTES
            && let [_, Some(ahead), ..] = later
        {
            self.slab
                .prefetch_block_rest(ahead.locator.unit(), ahead.block_bytes());
        }
    }

    /// Searches the overflow lines of a bucket.
    #[inline(always)]
    fn follow(&self, hint: &mut Hint<'_, '_>) {
        let version = bucket::version(hint.head);
        let mut unit = bucket::overflow(hint.head);
        while unit != 0
            && bucket::is_stable(version)
            && bucket::is_unchanged(hint.head, version)
            && let Some(line) = self.slab.line(unit)
        {
            if hint.look(version, line) {
                return self
                    .slab
                    .prefetch_block(hint.locator.unit(), hint.block_bytes());
            }
            unit = bucket::overflow(line);
        }
    }
}

/// The places of the bits that are set, in ascending order.
#[inline(always)]
pub(super) fn ones(mut bits: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let place = (bits != 0).then(|| bits.trailing_zeros() as usize);
        bits &= bits.wrapping_sub(1);
        place
    })
}
