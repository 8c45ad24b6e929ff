//! A key together with its first bytes as a word.
//!
//! Keys are short, and their lengths are hard to predict. A branch on the length therefore costs more than the rest of hashing
//! or copying a key. If eight bytes can be read from the key's start, one load and a mask give the word, whatever follows the
//! key. All later steps use the word.

use std::ops::Deref;

use crate::limits::ONE_BYTE_MAX;

/// Length of the word, in bytes.
const WORD_BYTES: usize = 8;

/// A borrowed key, and its first eight bytes as a little-endian word, padded with zeros.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key<'a> {
    bytes: &'a [u8],
    word: u64,
}

impl<'a> Key<'a> {
    /// The key `buffer[at..at + key_bytes]`, of at least 1 byte; `None` if the buffer is too short. It is fastest if the buffer
    /// has at least eight bytes from `at` on.
    #[inline(always)]
    #[must_use]
    pub fn within(buffer: &'a [u8], at: usize, key_bytes: usize) -> Option<Self> {
        let rest = buffer.get(at..)?;
        let bytes = rest.get(..key_bytes)?;
        let word = match rest.first_chunk::<WORD_BYTES>() {
            Some(chunk) => u64::from_le_bytes(*chunk) & mask(key_bytes),
            None => padded(bytes),
        };
        Some(Self { bytes, word })
    }

    /// The first `key_bytes` of `buffer`, 1 to 8; the rest of `buffer` must be zeros. This is the fastest way for a new key.
    #[inline(always)]
    #[must_use]
    pub fn padded(buffer: &'a [u8; WORD_BYTES], key_bytes: usize) -> Self {
        let key = Self {
            bytes: &buffer[..key_bytes],
            word: u64::from_le_bytes(*buffer),
        };
        debug_assert_eq!(key, Self::from(key.bytes));
        key
    }

    /// The first `key_bytes` of `buffer` as a key, as a frame has it after a length of one byte. `None` if the byte is no such
    /// length, or `buffer` is shorter than the key or a word.
    #[inline(always)]
    pub(crate) fn after_length(buffer: &'a [u8], key_bytes: u8) -> Option<Self> {
        if !(1..=ONE_BYTE_MAX).contains(&key_bytes) {
            return None;
        }
        let key_bytes = usize::from(key_bytes);
        Some(Self {
            word: u64::from_le_bytes(*buffer.first_chunk()?) & mask(key_bytes),
            bytes: buffer.get(..key_bytes)?,
        })
    }

    /// Copies the key to the start of `target`. It may also overwrite the rest of the first word.
    #[inline(always)]
    pub(crate) fn copy_to(&self, target: &mut [u8]) {
        match self.bytes.len() {
            ..=8 if target.len() >= WORD_BYTES => {
                target[..WORD_BYTES].copy_from_slice(&self.word.to_le_bytes());
            }
            9..=16 => copy_ends::<8>(self.bytes, target),
            17..=32 => copy_ends::<16>(self.bytes, target),
            33..=64 => copy_ends::<32>(self.bytes, target),
            key_bytes => target[..key_bytes].copy_from_slice(self.bytes),
        }
    }

    /// The key's bytes.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The first eight bytes of the key, padded with zeros if it is shorter.
    #[inline]
    #[must_use]
    pub fn word(&self) -> u64 {
        self.word
    }

    /// The whole key as a padded word, if it has at most eight bytes.
    #[inline]
    #[must_use]
    pub fn short_word(&self) -> Option<u64> {
        (self.bytes.len() <= WORD_BYTES).then_some(self.word)
    }
}

impl<'a, T: AsRef<[u8]> + ?Sized> From<&'a T> for Key<'a> {
    #[inline]
    fn from(bytes: &'a T) -> Self {
        let bytes = bytes.as_ref();
        let word = match bytes.first_chunk::<WORD_BYTES>() {
            Some(chunk) => u64::from_le_bytes(*chunk),
            None => padded(bytes),
        };
        Self { bytes, word }
    }
}

impl Deref for Key<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.bytes
    }
}

/// A mask for the first `count` bytes of a word. `count` is at least 1; from 8 on, the mask covers the whole word.
#[inline(always)]
fn mask(count: usize) -> u64 {
    // A table for every length of one byte takes one instruction, a computation six.
    static MASKS: [u64; 256] = {
        let mut masks = [u64::MAX; 256];
        let mut count = 0;
        while count < WORD_BYTES {
            masks[count] = (1 << (8 * count)) - 1;
            count += 1;
        }
        masks
    };
    MASKS.get(count).copied().unwrap_or(u64::MAX)
}

/// Copies `N` to `2 * N` bytes as two parts that may overlap.
#[inline(always)]
fn copy_ends<const N: usize>(bytes: &[u8], target: &mut [u8]) {
    let target = &mut target[..bytes.len()];
    let last = bytes.len() - N;
    target[..N].copy_from_slice(&bytes[..N]);
    target[last..].copy_from_slice(&bytes[last..]);
}

/// Up to eight bytes as a word, padded with zeros. The word is built from overlapping parts.
#[inline]
fn padded(bytes: &[u8]) -> u64 {
    let n = bytes.len();
    if let (Some(first), Some(last)) = (bytes.first_chunk::<4>(), bytes.last_chunk::<4>()) {
        let last = u64::from(u32::from_le_bytes(*last));
        u64::from(u32::from_le_bytes(*first)) | last << (8 * (n - 4))
    } else if n > 0 {
        let byte = |at: usize| u64::from(bytes[at]) << (8 * at);
        byte(0) | byte(n / 2) | byte(n - 1)
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_word_is_the_same_wherever_the_key_stands() {
        let buffer: Vec<u8> = (1..=40).collect();
        for at in 0..buffer.len() {
            for key_bytes in 1..=buffer.len() - at {
                let bytes = &buffer[at..at + key_bytes];
                let mut expected = [0; WORD_BYTES];
                let count = key_bytes.min(WORD_BYTES);
                expected[..count].copy_from_slice(&bytes[..count]);
                let key = Key::within(&buffer, at, key_bytes).unwrap();
                assert_eq!(key.word(), u64::from_le_bytes(expected));
                assert_eq!(key, Key::from(bytes));
            }
            assert_eq!(Key::within(&buffer, at, buffer.len() - at + 1), None);
        }
    }
}
