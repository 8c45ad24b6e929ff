//! A key in the form that the tables use: its word and its keyed hash.

use super::words::WORD_BYTES;
use crate::system::{AtomicU64, RandomState};
use std::hash::BuildHasher;
use std::sync::atomic::Ordering::Relaxed;

/// The longest key that fits into its slot, in bytes.
const INLINE_KEY_BYTES_MAX: usize = WORD_BYTES;

/// Random numbers for the hashes of one store, so that clients cannot choose keys that collide.
#[derive(Debug)]
pub(super) struct Secrets([u64; 3]);

impl Secrets {
    /// Draws them from the source that also seeds the standard library's maps.
    pub(super) fn random() -> Self {
        Self([0, 1, 2].map(|number: u64| RandomState::new().hash_one(number)))
    }

    /// The hash of a key of `key_bytes` bytes that is `word`, padded. It uses two products: with a single one, one secret in a
    /// hundred distributes decimal keys badly.
    #[inline]
    fn inline_hash(&self, word: u64, key_bytes: usize) -> u64 {
        let [s0, s1, s2] = self.0;
        let (low, high) = multiply(word ^ s0, s1 ^ key_bytes as u64);
        fold(low ^ s2, high ^ s0)
    }

    /// The hash of a key of more than 8 bytes, by folded multiplication as in wyhash.
    #[inline(always)]
    fn long_hash(&self, key: &[u8]) -> u64 {
        let [s0, s1, s2] = self.0;
        let (blocks, _) = key[..key.len() - 1].as_chunks::<{ 2 * WORD_BYTES }>();
        let hash = blocks.iter().fold(s2 ^ key.len() as u64, |hash, block| {
            fold(word_at_start(block) ^ s0, word_at_end(block) ^ hash)
        });
        // The last two words may overlap each other, or bytes that are already hashed.
        let first = word_at_start(&key[key.len().saturating_sub(2 * WORD_BYTES)..]);
        fold(fold(first ^ s1, word_at_end(key) ^ hash) ^ s0, s1)
    }

    /// The hash of the key with this word and [`form`](Key::form).
    #[inline]
    pub(super) fn hash(&self, word: u64, form: u64) -> u64 {
        match form {
            0 => word,
            key_bytes => self.inline_hash(word, key_bytes as usize),
        }
    }
}

#[inline]
fn multiply(x: u64, y: u64) -> (u64, u64) {
    let product = u128::from(x) * u128::from(y);
    (product as u64, (product >> 64) as u64)
}

#[inline]
fn fold(x: u64, y: u64) -> u64 {
    let (low, high) = multiply(x, y);
    low ^ high
}

#[inline]
fn word_at_start(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(*bytes.first_chunk().expect("a word"))
}

#[inline]
fn word_at_end(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(*bytes.last_chunk().expect("a word"))
}

/// A key with everything that a lookup needs to know about it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Key<'k> {
    pub(super) bytes: &'k [u8],
    /// The word in the key's slot: the padded key if it is short, otherwise its hash.
    pub(super) word: u64,
    pub(super) hash: u64,
}

impl<'k> Key<'k> {
    #[inline(always)]
    pub(super) fn new(key: batchkv_protocol::Key<'k>, secrets: &Secrets) -> Self {
        let bytes = key.bytes();
        debug_assert!(!bytes.is_empty(), "an empty key would be an empty slot's");
        if let Some(word) = key.short_word() {
            let hash = secrets.inline_hash(word, bytes.len());
            return Self { bytes, word, hash };
        }
        let hash = secrets.long_hash(bytes);
        Self {
            bytes,
            word: hash,
            hash,
        }
    }

    /// Whether the key is in its slot, and not in the block before its value.
    #[inline]
    pub(super) fn is_inline(&self) -> bool {
        self.bytes.len() <= INLINE_KEY_BYTES_MAX
    }

    /// The key's length if it is inline, otherwise 0. If forms and words are equal, so are the keys, or the hashes of long keys.
    #[inline]
    pub(super) fn form(&self) -> u64 {
        if self.is_inline() {
            self.bytes.len() as u64
        } else {
            0
        }
    }

    /// The words of a block before the value: the length and the bytes of a long key.
    #[inline]
    pub(super) fn block_words(&self) -> usize {
        if self.is_inline() {
            0
        } else {
            long_key_words(self.bytes.len())
        }
    }

    /// Whether a block begins with this key, a long one.
    #[inline(always)]
    pub(super) fn begins(&self, block: &[AtomicU64]) -> bool {
        let Some([length, words @ ..]) = block.get(..long_key_words(self.bytes.len())) else {
            return false;
        };
        let [.., before_last, last] = words else {
            return false;
        };
        let mut difference = length.load(Relaxed) ^ self.bytes.len() as u64;
        let (pairs, _) = self.bytes[..self.bytes.len() - 1].as_chunks::<{ 2 * WORD_BYTES }>();
        for (pair, [first, second]) in pairs.iter().zip(words.as_chunks().0) {
            difference |= first.load(Relaxed) ^ word_at_start(pair);
            difference |= second.load(Relaxed) ^ word_at_end(pair);
            // The early exit also keeps the compiler from unrolling a loop that seldom repeats.
            if difference != 0 {
                return false;
            }
        }
        // One or two words are left. Comparing two saves a branch on the length.
        let last_at = (words.len() - 1) * WORD_BYTES;
        let padding_bits = 8 * (last_at + WORD_BYTES - self.bytes.len());
        difference |= before_last.load(Relaxed) ^ word_at_end(&self.bytes[..last_at]);
        difference |= last.load(Relaxed) ^ (word_at_end(self.bytes) >> padding_bits);
        difference == 0
    }

    /// The size of a block for the value, and for the key if it is long, in bytes.
    #[inline]
    pub(super) fn block_bytes(&self, value_bytes: usize) -> usize {
        self.block_words() * WORD_BYTES + value_bytes
    }
}

/// The words of a block before the value, for a long key of `key_bytes`.
#[inline]
pub(super) fn long_key_words(key_bytes: usize) -> usize {
    // Two instructions, where `div_ceil` takes five.
    (key_bytes + 2 * WORD_BYTES - 1) / WORD_BYTES
}
