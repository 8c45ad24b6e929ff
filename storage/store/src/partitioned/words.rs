//! Shared memory as atomic words, and functions that copy it word by word.

use crate::system::{AtomicU64, try_copy_vectors};
use std::sync::atomic::Ordering::Relaxed;

/// The words of a cache line.
pub(super) const LINE_WORDS: usize = 8;
pub(super) const WORD_BYTES: usize = size_of::<u64>();
pub(super) const LINE_BYTES: usize = LINE_WORDS * WORD_BYTES;
/// The slab numbers its memory in units of this size.
pub(super) const UNIT_BYTES: usize = 16;
pub(super) const UNIT_WORDS: usize = UNIT_BYTES / WORD_BYTES;
pub(super) const LINE_UNITS: usize = LINE_BYTES / UNIT_BYTES;

/// A cache line of words.
pub(super) type Line = [AtomicU64; LINE_WORDS];

/// Copies the first words into `bytes`. If there are too few words, the content of `bytes` is arbitrary.
#[inline(always)]
pub(super) fn copy_out(words: &[AtomicU64], bytes: &mut [u8]) {
    if !try_copy_vectors(words, bytes) {
        copy_words(words, bytes);
    }
}

#[inline]
fn copy_words(words: &[AtomicU64], bytes: &mut [u8]) {
    let (chunks, tail) = bytes.as_chunks_mut();
    for (chunk, word) in chunks.iter_mut().zip(words) {
        *chunk = word.load(Relaxed).to_le_bytes();
    }
    if let (false, Some(word)) = (tail.is_empty(), words.get(chunks.len())) {
        tail.copy_from_slice(&word.load(Relaxed).to_le_bytes()[..tail.len()]);
    }
}

/// Copies `bytes` into the first words, and pads the last one with zeros.
#[inline(always)]
pub(super) fn copy_in(bytes: &[u8], words: &[AtomicU64]) {
    let (chunks, tail) = bytes.as_chunks::<WORD_BYTES>();
    for (chunk, word) in chunks.iter().zip(words) {
        word.store(u64::from_le_bytes(*chunk), Relaxed);
    }
    if !tail.is_empty() {
        words[chunks.len()].store(padded(tail), Relaxed);
    }
}

/// 1 to 8 bytes as one little-endian word, padded with zeros.
#[inline]
fn padded(bytes: &[u8]) -> u64 {
    batchkv_protocol::Key::from(bytes).word()
}
