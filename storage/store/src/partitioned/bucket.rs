//! A bucket: one cache line with three slots, and a chain of overflow lines once those are full.
//!
//! Slots are filled from the start of the chain without holes, and no overflow line is empty. So the first empty slot ends
//! the chain.

use super::key::Key;
use super::locator::Locator;
use super::slab::{Block, Relocation, Slab};
use super::words::{LINE_BYTES, LINE_WORDS, Line};
use crate::engine::OutOfMemory;
use crate::system::{fence, spin_loop, yield_now};
use std::hint::select_unpredictable;
use std::mem;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::thread::panicking;

/// The slots of a line; each has two words, key and locator.
pub(super) const SLOTS: usize = 3;

/// In a bucket's first line: a number that rises with each change. It is odd while the bucket may be read.
const VERSION: usize = 0;
/// The unit of the next line in the slab; 0 if there is none.
const OVERFLOW: usize = 1;
const FIRST_SLOT: usize = 2;
const _: () = assert!(FIRST_SLOT + 2 * SLOTS == LINE_WORDS);

/// The rounds of spinning before a waiting thread yields its core.
const SPINS_MAX: u32 = 64;

/// Waits a little for another thread; `rounds` counts the calls.
pub(super) fn wait(rounds: &mut u32) {
    *rounds += 1;
    if *rounds < SPINS_MAX {
        spin_loop();
    } else {
        yield_now();
    }
}

/// Whether a bucket with this version is in use, and no thread is changing it.
#[inline(always)]
pub(super) fn is_stable(version: u64) -> bool {
    !version.is_multiple_of(2)
}

/// Makes a line an empty bucket. No other thread knows the line yet.
pub(super) fn initialize(head: &Line) {
    head.iter().for_each(|word| word.store(0, Relaxed));
    head[VERSION].store(1, Relaxed);
}

/// The bucket's version, see [`is_stable`].
#[inline]
pub(super) fn version(head: &Line) -> u64 {
    head[VERSION].load(Acquire)
}

/// Whether the data that was read since [`version`] returned `version` is unchanged.
#[inline]
pub(super) fn is_unchanged(head: &Line, version: u64) -> bool {
    fence(Acquire);
    head[VERSION].load(Relaxed) == version
}

/// The version of a bucket whose change was interrupted by a panic. It is even, so that no thread reads the bucket, and it
/// never changes again, because the content may be wrong.
const BROKEN: u64 = u64::MAX - 1;
/// The version of a bucket that its table does not use. A page that the system has taken back also reads as this.
const RETIRED: u64 = 0;

/// The exclusive right to change a bucket. Dropping it publishes the change. If that happens during a panic, the change may be
/// incomplete, and the bucket becomes [`BROKEN`].
#[derive(Debug)]
pub(super) struct Guard<'s> {
    head: &'s Line,
    /// The bucket's version during the change, which is even.
    pub(super) version: u64,
}

impl<'s> Guard<'s> {
    /// Waits for the lock; returns `None` if the bucket is retired.
    ///
    /// # Panics
    /// When the bucket is broken: its records are lost, and an answer about one would be a guess.
    #[inline]
    pub(super) fn lock(head: &'s Line) -> Option<Self> {
        let mut rounds = 0;
        loop {
            let version = head[VERSION].load(Relaxed);
            if is_stable(version)
                && let Some(guard) = Self::lock_unchanged(head, version)
            {
                return Some(guard);
            }
            if version == RETIRED {
                return None;
            }
            assert!(
                version != BROKEN,
                "a panic interrupted a change of this bucket"
            );
            wait(&mut rounds);
        }
    }

    /// Locks the bucket if it still has the stable `version`. All data that was read since that version is then still true.
    #[inline(always)]
    pub(super) fn lock_unchanged(head: &'s Line, version: u64) -> Option<Self> {
        let locked = head[VERSION].compare_exchange(version, version + 1, Acquire, Relaxed);
        if locked.is_err() {
            return None;
        }
        // A thread that sees a word written after this fence also sees the even version.
        fence(Release);
        let version = version + 1;
        Some(Self { head, version })
    }

    /// Locks the retired bucket that this one splits into. It continues with this bucket's version.
    pub(super) fn split_into(&self, head: &'s Line) -> Self {
        let version = self.version;
        head[VERSION].store(version, Relaxed);
        Self { head, version }
    }

    /// Retires the bucket that was merged into this one. This bucket keeps the higher version for the next split, so that the
    /// other never has a stable version twice.
    pub(super) fn retire(&mut self, merged: Self) {
        self.version = self.version.max(merged.version);
        merged.head[VERSION].store(RETIRED, Release);
        mem::forget(merged);
    }
}

impl Drop for Guard<'_> {
    #[inline]
    fn drop(&mut self) {
        let version = if panicking() {
            BROKEN
        } else {
            self.version + 1
        };
        self.head[VERSION].store(version, Release);
    }
}

/// An occupied slot.
#[derive(Debug, Clone, Copy)]
pub(super) struct Slot<'s> {
    line: &'s Line,
    number: usize,
    pub(super) locator: Locator,
}

impl Slot<'_> {
    /// Changes the locator. The caller has locked the bucket.
    #[inline]
    pub(super) fn set_locator(&self, locator: Locator) {
        self.line[FIRST_SLOT + 2 * self.number + 1].store(locator.0, Relaxed);
    }
}

/// The content of a slot: key word and locator.
pub(super) type Content = (u64, Locator);

#[inline]
fn content(line: &Line, slot: usize) -> Content {
    let at = FIRST_SLOT + 2 * slot;
    (line[at].load(Relaxed), Locator(line[at + 1].load(Relaxed)))
}

#[inline]
fn set_content(line: &Line, slot: usize, (word, locator): Content) {
    let at = FIRST_SLOT + 2 * slot;
    line[at].store(word, Relaxed);
    line[at + 1].store(locator.0, Relaxed);
}

/// The unit of the line after `line`; 0 if there is none.
#[inline]
pub(super) fn overflow(line: &Line) -> u32 {
    line[OVERFLOW].load(Relaxed) as u32
}

/// The locator next to `word` in `line`; [`Locator::EMPTY`] if the line does not contain the word. If several keys have that
/// word, it is the locator of one of them.
#[inline(always)]
pub(super) fn glance(line: &Line, word: u64) -> Locator {
    // No branch, because the processor could not predict the slot.
    (0..SLOTS).fold(Locator::EMPTY, |found, slot| {
        let (own, locator) = content(line, slot);
        Locator(select_unpredictable(own == word, locator.0, found.0))
    })
}

/// The slots of `line` whose word and form are those of the key, as a bit set. For a short key that is its record; for a long
/// key, the records with the same hash. The set may then include an empty slot.
#[inline]
fn candidates(line: &Line, key: &Key<'_>) -> u32 {
    let form = key.form();
    // All slots are compared before the first branch, because the processor could not predict the slot.
    (0..SLOTS).fold(0, |candidates, slot| {
        let (word, locator) = content(line, slot);
        let matches = (word == key.word) & (locator.form() == form);
        candidates | u32::from(matches) << slot
    })
}

/// The first slot of a bit set. This reads the slot's locator again. The later check of the version shows whether it is the one
/// that was compared.
#[inline]
fn first(line: &Line, slots: u32) -> Option<Slot<'_>> {
    if slots == 0 {
        return None;
    }
    let number = slots.trailing_zeros() as usize;
    let (_, locator) = content(line, number);
    Some(Slot {
        line,
        number,
        locator,
    })
}

/// A change of the bucket during a search.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConcurrentChange;

/// Searches the chain of the bucket at `head`. `version` is the bucket's version: a stable one for a reader,
/// the guard's for the owner of the lock, whom no other thread can disturb.
#[inline]
pub(super) fn find<'s>(
    slab: &'s Slab,
    head: &'s Line,
    version: u64,
    key: &Key<'_>,
) -> Result<Option<Slot<'s>>, ConcurrentChange> {
    let mut line = head;
    loop {
        let mut candidates = candidates(line, key);
        while let Some(slot) = first(line, candidates) {
            candidates &= candidates - 1;
            // Until the version is checked again, an overflow line may already contain another record's value.
            if !is_unchanged(head, version) {
                return Err(ConcurrentChange);
            }
            if key.is_inline() || key.begins(slab.words(slot.locator.unit())) {
                return Ok(Some(slot));
            }
        }
        let next = overflow(line);
        if !is_unchanged(head, version) {
            return Err(ConcurrentChange);
        }
        if next == 0 {
            return Ok(None);
        }
        line = slab.line(next).ok_or(ConcurrentChange)?;
    }
}

/// Appends the content of the bucket's chain at `head` to `contents`, for a reader that has seen `version`.
pub(super) fn read(
    slab: &Slab,
    head: &Line,
    version: u64,
    contents: &mut Vec<Content>,
) -> Result<(), ConcurrentChange> {
    let mut line = head;
    loop {
        contents.extend(occupied(line));
        let next = overflow(line);
        if !is_unchanged(head, version) {
            return Err(ConcurrentChange);
        }
        if next == 0 {
            return Ok(());
        }
        line = slab.line(next).ok_or(ConcurrentChange)?;
    }
}

/// The contents of a line's slots, up to the first empty one.
fn occupied(line: &Line) -> impl Iterator<Item = Content> {
    let slots = (0..SLOTS).map(|slot| content(line, slot));
    slots.take_while(|(_, locator)| *locator != Locator::EMPTY)
}

/// Fills the first empty slot, and adds a line if there is none. The caller has locked the bucket.
pub(super) fn push(slab: &Slab, head: &Line, new: Content) -> Result<(), OutOfMemory> {
    let mut line = head;
    while overflow(line) != 0 {
        line = locked_line(slab, overflow(line));
    }
    let empty = |&slot: &usize| content(line, slot).1 == Locator::EMPTY;
    if let Some(slot) = (0..SLOTS).find(empty) {
        set_content(line, slot, new);
        return Ok(());
    }
    let unit = slab.allocate(LINE_BYTES)?.unit;
    let next = locked_line(slab, unit);
    next.iter().for_each(|word| word.store(0, Relaxed));
    set_content(next, 0, new);
    line[OVERFLOW].store(unit.into(), Relaxed);
    Ok(())
}

/// Empties `slot` by moving the content of the last slot into it. The caller has locked the bucket.
pub(super) fn remove(slab: &Slab, head: &Line, slot: &Slot<'_>) {
    let (mut line, mut before) = (head, None);
    while overflow(line) != 0 {
        before = Some(line);
        line = locked_line(slab, overflow(line));
    }
    let occupied = |&slot: &usize| content(line, slot).1 != Locator::EMPTY;
    let last = (0..SLOTS)
        .rfind(occupied)
        .expect("no line of a chain is empty");
    set_content(slot.line, slot.number, content(line, last));
    set_content(line, last, (0, Locator::EMPTY));
    if let (0, Some(before)) = (last, before) {
        let unit = overflow(before);
        before[OVERFLOW].store(0, Relaxed);
        slab.free(Block::line(unit));
    }
}

/// Appends the contents of the chain to `contents`, and its overflow lines to `lines`. The caller has locked the bucket.
pub(super) fn collect(slab: &Slab, head: &Line, contents: &mut Vec<Content>, lines: &mut Vec<u32>) {
    let mut line = head;
    loop {
        contents.extend(occupied(line));
        match overflow(line) {
            0 => return,
            next => {
                lines.push(next);
                line = locked_line(slab, next);
            }
        }
    }
}

/// Makes the chain contain exactly `contents`. Takes overflow lines from `lines`, which has enough of them and includes the
/// bucket's own. The caller has locked the bucket.
pub(super) fn refill(
    slab: &Slab,
    head: &Line,
    contents: impl Iterator<Item = Content>,
    lines: &mut Vec<u32>,
) {
    let mut line = head;
    let mut filled = 0;
    for content in contents {
        if filled == SLOTS {
            let next = lines.pop().expect("the caller provides enough lines");
            line[OVERFLOW].store(next.into(), Relaxed);
            (line, filled) = (locked_line(slab, next), 0);
        }
        set_content(line, filled, content);
        filled += 1;
    }
    (filled..SLOTS).for_each(|slot| set_content(line, slot, (0, Locator::EMPTY)));
    line[OVERFLOW].store(0, Relaxed);
}

/// Moves the blocks and overflow lines of a bucket that compaction wants moved. Skips a broken bucket, so that its panic does not
/// spread to operations on other keys.
pub(super) fn compact(slab: &Slab, head: &Line, relocation: &mut Relocation<'_>) {
    let guard = (version(head) != BROKEN).then(|| Guard::lock(head));
    let Some(_guard) = guard.flatten() else {
        return;
    };
    let mut line = head;
    loop {
        for (slot, (word, locator)) in occupied(line).enumerate() {
            if let Some(block) = locator.block().and_then(|block| relocation.relocate(block)) {
                set_content(line, slot, (word, locator.moved_to(block)));
            }
        }
        if overflow(line) == 0 {
            return;
        }
        if let Some(block) = relocation.relocate(Block::line(overflow(line))) {
            line[OVERFLOW].store(block.unit.into(), Relaxed);
        }
        line = locked_line(slab, overflow(line));
    }
}

/// A line of a locked bucket's chain.
fn locked_line(slab: &Slab, unit: u32) -> &Line {
    slab.line(unit).expect("the slab has all that it gave")
}
