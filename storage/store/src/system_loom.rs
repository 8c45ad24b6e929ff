//! Replaces the module `system` under the feature `loom`.
//!
//! A table's segments are atomics of the standard library, which loom does not check. They are published through atomics that
//! loom does check.

pub(crate) use loom::hint::spin_loop;
pub(crate) use loom::sync::Mutex;
pub(crate) use loom::sync::atomic::{AtomicU64, fence};
pub(crate) use loom::thread::yield_now;

use std::hash::{BuildHasher, Hasher};
use std::io;
use std::ops::{Deref, Range};
use std::sync::atomic::Ordering::Relaxed;

/// The most words in a model: each of loom's words is expensive, and models need few.
const WORDS_MAX: usize = 768;
/// Models cover a single table.
pub(crate) const TABLES_MIN: u32 = 1;
/// Models return freed memory to the system early, and in small pages.
pub(crate) const PAGE_BYTES: usize = 64;
pub(crate) const IDLE_BYTES_MIN: usize = 0;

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

pub(crate) fn prefetch(_words: &[AtomicU64], _first: usize, _bytes: usize) {}

pub(crate) fn copy_line_out(words: &[AtomicU64; 8], bytes: &mut [u8; 64]) {
    for (chunk, word) in bytes.as_chunks_mut().0.iter_mut().zip(words) {
        *chunk = word.load(Relaxed).to_le_bytes();
    }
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
