//! Shared memory as atomic words, and functions that copy it word by word.

use crate::system::{AtomicU64, copy_line_out};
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

/// Copies the first words into `bytes`. If there are too few words, the remaining bytes stay unchanged.
#[inline]
pub(super) fn copy_out(words: &[AtomicU64], bytes: &mut [u8]) {
    // Whole lines make up most of the copy, often all of it, and need no branch within.
    let (lines, rest) = bytes.as_chunks_mut::<LINE_BYTES>();
    let line_words = words.as_chunks::<LINE_WORDS>().0;
    let copied = lines.len() * LINE_WORDS;
    for (line, words) in lines.iter_mut().zip(line_words) {
        copy_line_out(words, line);
    }
    if !rest.is_empty() {
        copy_rest(words.get(copied..).unwrap_or(&[]), rest);
    }
}

fn copy_rest(words: &[AtomicU64], bytes: &mut [u8]) {
    let (chunks, tail) = bytes.as_chunks_mut();
    copy_words(words, chunks);
    if let (false, Some(word)) = (tail.is_empty(), words.get(chunks.len())) {
        tail.copy_from_slice(&word.load(Relaxed).to_le_bytes()[..tail.len()]);
    }
}

#[inline]
fn copy_words(words: &[AtomicU64], chunks: &mut [[u8; WORD_BYTES]]) {
    for (chunk, word) in chunks.iter_mut().zip(words) {
        *chunk = word.load(Relaxed).to_le_bytes();
    }
}

/// Copies `bytes` into the first words, and pads the last one with zeros.
#[inline]
pub(super) fn copy_in(bytes: &[u8], words: &[AtomicU64]) {
    let (chunks, tail) = bytes.as_chunks::<WORD_BYTES>();
    for (chunk, word) in chunks.iter().zip(words) {
        word.store(u64::from_le_bytes(*chunk), Relaxed);
    }
    if !tail.is_empty() {
        words[chunks.len()].store(padded(tail), Relaxed);
    }
}

/// Whether the first words contain `bytes` in the form that [`copy_in`] writes.
#[inline]
pub(super) fn hold(words: &[AtomicU64], bytes: &[u8]) -> bool {
    let (chunks, tail) = bytes.as_chunks::<WORD_BYTES>();
    let Some(words) = words.get(..bytes.len().div_ceil(WORD_BYTES)) else {
        return false;
    };
    let equal = |(chunk, word): (&[u8; WORD_BYTES], &AtomicU64)| {
        word.load(Relaxed) == u64::from_le_bytes(*chunk)
    };
    chunks.iter().zip(words).all(equal)
        && (tail.is_empty() || words[chunks.len()].load(Relaxed) == padded(tail))
}

/// 1 to 8 bytes as one little-endian word, padded with zeros.
#[inline]
fn padded(bytes: &[u8]) -> u64 {
    batchkv_protocol::Key::from(bytes).word()
}
