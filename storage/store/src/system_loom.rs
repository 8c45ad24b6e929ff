//! Replaces the module `system` under the feature `loom`.
//!
//! A table's segments are atomics of the standard library, which loom does not check. They are published through atomics that
//! loom does check.

pub(crate) use loom::hint::spin_loop;
pub(crate) use loom::sync::atomic::{AtomicU64, fence};
pub(crate) use loom::sync::{Mutex, MutexGuard};
pub(crate) use loom::thread::yield_now;

use loom::thread::ThreadId;
use std::hash::{BuildHasher, Hasher};
use std::io;
use std::ops::{Deref, Range};
use std::sync::OnceLock;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

/// The most words in a model. Each of loom's fences visits all words, so a model's time grows with them.
const WORDS_MAX: usize = 448;
/// Models cover a single table.
pub(crate) const TABLES_MIN: u32 = 1;
/// Models return freed memory to the system early, and in small pages.
pub(crate) const PAGE_BYTES: usize = 64;
pub(crate) const HUGE_PAGE_BYTES: usize = 2 << 20;
pub(crate) const IDLE_BYTES_MIN: usize = 0;
/// Each insert may split a bucket, and each delete merge one.
pub(crate) const RESIZE_INTERVAL_MAX: u64 = 1;
/// Only models with a large record cache free blocks.
pub(crate) const CACHE_BYTES_MIN: usize = 0;

/// A value for each of loom's threads, which all run on one thread of the system.
#[derive(Debug)]
pub(crate) struct ThreadLocal<T> {
    slots: [OnceLock<(ThreadId, T)>; loom::MAX_THREADS],
    /// A bit for each slot whose value other threads may read.
    published: AtomicU64,
}

impl<T> ThreadLocal<T> {
    pub(crate) fn new() -> Self {
        Self {
            slots: [const { OnceLock::new() }; _],
            published: AtomicU64::new(0),
        }
    }

    pub(crate) fn get_or(&self, create: impl FnOnce() -> T) -> &T {
        let thread = loom::thread::current().id();
        let is_own_or_free =
            |slot: &OnceLock<(ThreadId, T)>| slot.get().is_none_or(|(owner, _)| *owner == thread);
        let number = self
            .slots
            .iter()
            .position(is_own_or_free)
            .expect("each thread has a slot");
        let is_new = self.slots[number].get().is_none();
        let (_, value) = self.slots[number].get_or_init(|| (thread, create()));
        if is_new {
            self.published.fetch_or(1 << number, Release);
        }
        value
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        let published = self.published.load(Acquire);
        let numbers = (0..self.slots.len()).filter(move |number| published >> number & 1 == 1);
        numbers.filter_map(|number| Some(&self.slots[number].get()?.1))
    }
}

#[derive(Debug)]
pub(crate) struct Words(Box<[AtomicU64]>);

impl Words {
    pub(crate) fn set_huge_pages(&self, _: Range<usize>, _: bool) {}

    pub(crate) fn zeroed(count: usize) -> io::Result<Self> {
        let words = (0..count.min(WORDS_MAX)).map(|_| AtomicU64::new(0));
        Ok(Self(words.collect()))
    }

    pub(crate) fn discard(&self, words: Range<usize>) {
        // Storing zero over zero would only multiply the executions.
        let written = self[words].iter().filter(|word| word.load(Relaxed) != 0);
        written.for_each(|word| word.store(0, Relaxed));
    }
}

impl Deref for Words {
    type Target = [AtomicU64];

    fn deref(&self) -> &[AtomicU64] {
        &self.0
    }
}

pub(crate) fn prefetch<T>(_items: &[T], _offset_bytes: usize) {}

pub(crate) fn try_copy_vectors(_words: &[AtomicU64], _bytes: &mut [u8]) -> bool {
    false
}

/// Seeds that are the same in every execution: 1, 0 and 1 for the numbers 0 to 2. With these, a key of one byte is its own hash.
pub(crate) struct RandomState;

impl RandomState {
    pub(crate) fn new() -> Self {
        Self
    }
}

impl BuildHasher for RandomState {
    type Hasher = Even;

    fn build_hasher(&self) -> Even {
        Even(true)
    }
}

/// 1 for an even number, 0 for an odd one.
pub(crate) struct Even(bool);

impl Hasher for Even {
    fn write(&mut self, little_endian: &[u8]) {
        self.0 = little_endian.first().is_some_and(|byte| byte % 2 == 0);
    }

    fn finish(&self) -> u64 {
        self.0.into()
    }
}
