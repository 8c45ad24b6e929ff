//! The keys of many records, formatted together.
//!
//! Reading a key right after writing it stalls the processor, unless one store covers the read. So a caller first formats many keys,
//! and then hashes or copies them. The prefix is written only once.

use crate::hash;
use crate::key_prefix::KEY_PREFIX_BYTES_MAX;
use crate::keys::{KEY_BYTES_MAX, KeyFormat, KeyStyle, write_key};

/// The length of the longest key, with its prefix.
const WHOLE_KEY_BYTES_MAX: usize = KEY_PREFIX_BYTES_MAX + KEY_BYTES_MAX;

/// A reusable buffer for up to [`KEYS_MAX`](Self::KEYS_MAX) keys of one [`KeyFormat`].
#[derive(Clone, Debug)]
pub struct FormattedKeys {
    style: KeyStyle,
    prefix_bytes: usize,
    keys: Box<[FormattedKey; Self::KEYS_MAX]>,
}

/// One key of [`FormattedKeys`]. Its length comes first, so that most keys touch one cache line.
#[derive(Clone, Copy, Debug)]
#[repr(C, align(64))]
pub struct FormattedKey {
    key_bytes: u8,
    /// A key of less than eight bytes is padded with zeros.
    bytes: [u8; WHOLE_KEY_BYTES_MAX],
}

impl FormattedKeys {
    /// The most keys of one call.
    pub const KEYS_MAX: usize = 64;

    /// A buffer for keys of `format`.
    pub fn new(format: &KeyFormat) -> Self {
        let prefix = format.prefix().unwrap_or_default().as_bytes();
        let mut key = FormattedKey {
            key_bytes: 0,
            bytes: [0; WHOLE_KEY_BYTES_MAX],
        };
        key.bytes[..prefix.len()].copy_from_slice(prefix);
        Self {
            style: format.style,
            prefix_bytes: prefix.len(),
            keys: Box::new([key; Self::KEYS_MAX]),
        }
    }

    /// The keys of the first [`KEYS_MAX`](Self::KEYS_MAX) `records`.
    #[inline(always)]
    pub fn format(&mut self, records: impl Iterator<Item = u64>) -> &[FormattedKey] {
        let Self {
            style,
            prefix_bytes,
            ..
        } = *self;
        let mut count = 0;
        for (key, record) in self.keys.iter_mut().zip(records) {
            let rest = key.bytes[prefix_bytes..].first_chunk_mut();
            let rest = rest.expect("the longest key fits after a prefix");
            key.key_bytes = (prefix_bytes + write_key(style, record, rest)) as u8;
            count += 1;
        }
        &self.keys[..count]
    }
}

impl FormattedKey {
    /// The key.
    #[inline(always)]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.key_bytes.into()]
    }

    /// The key padded with zeros, and its length in bytes, if that is at most eight.
    #[inline(always)]
    pub fn short(&self) -> Option<(&[u8; 8], usize)> {
        (self.key_bytes <= 8).then_some((self.bytes.first_chunk()?, self.key_bytes.into()))
    }

    /// The result of [`keys::hash`](crate::keys::hash) for the key.
    #[inline(always)]
    pub fn hash(&self) -> u64 {
        match self.short() {
            Some((word, key_bytes)) => hash::short_key(u64::from_le_bytes(*word), key_bytes),
            None => hash::long_key(self.as_bytes()),
        }
    }
}
