//! The mapping from record numbers to keys. It is part of the benchmark's definition, so all clients must use the same one.

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;

use crate::counters::{COUNTERS_MAX, FIRST_RECORD, KEY_LETTER};
use crate::error::SpecError;
use crate::hash;
use crate::key_prefix::{KEY_PREFIX_BYTES_MAX, KeyPrefix};

/// The longest key without a prefix, in bytes: "user" and 19 digits, or 20 digits, rounded up to eights.
pub const KEY_BYTES_MAX: usize = 24;

/// The form of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum KeyStyle {
    /// The record number in decimal: `0`, `17`.
    #[default]
    Decimal,
    /// As YCSB with hashed insert order: `user` and the absolute value of the record number's
    /// FNV hash, `user1820151046732198393`.
    User,
}

impl FromStr for KeyStyle {
    type Err = SpecError;

    fn from_str(text: &str) -> Result<Self, SpecError> {
        match text {
            "decimal" => Ok(Self::Decimal),
            "user" => Ok(Self::User),
            _ => Err(SpecError::KeyStyle(text.into())),
        }
    }
}

impl fmt::Display for KeyStyle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Decimal => "decimal",
            Self::User => "user",
        })
    }
}

/// The hash of a key, which the checksums of [`values`](crate::values) cover.
pub fn hash(key: &[u8]) -> u64 {
    hash::key(key)
}

/// One more than the greatest number of eight digits.
const EIGHT_DIGITS: u64 = 100_000_000;

const ASCII_ZEROS: u64 = u64::from_le_bytes([b'0'; 8]);

/// The eight decimal digits of a number below 10^8, 0 to 9 each, the first one in the lowest byte. The function has no branches
/// or loop, because the number of digits of a random record cannot be predicted. It splits halves, pairs and digits in all
/// lanes at once. Divisions are multiplications, which are exact for numbers as small as these: 10486 / 2^20 for 1/100 below
/// 10^4, and 103 / 2^10 for 1/10 below 100.
#[inline]
fn digits(number: u64) -> u64 {
    /// Returns in each lane the quotient `part / divisor`, and in its upper half the remainder.
    #[inline(always)]
    fn split(lanes: u64, quotients: u64, divisor: u64, half_bits: u32) -> u64 {
        // quotients + (lanes - divisor * quotients) * 2^half_bits
        (lanes << half_bits).wrapping_sub(quotients.wrapping_mul((divisor << half_bits) - 1))
    }
    let halves = split(number, u64::from(number as u32 / 10_000), 10_000, 32);
    let hundreds = ((halves * 10_486) >> 20) & 0x0000_007F_0000_007F;
    let pairs = split(halves, hundreds, 100, 16);
    let tens = ((pairs * 103) >> 10) & 0x000F_000F_000F_000F;
    split(pairs, tens, 10, 8)
}

/// A number below 10^8 in decimal, the first digit in the lowest byte, padded with zeros.
#[inline(always)]
fn decimal(number: u64) -> u64 {
    let eight = digits(number);
    // The last digit is printed even if it is 0.
    let leading_zero_bits = (eight | 1 << 56).trailing_zeros() & !7;
    (eight + ASCII_ZEROS) >> leading_zero_bits
}

/// The key of a counter's record as one word; `None` for other records.
#[inline(always)]
fn counter_word(record: u64) -> Option<NonZeroU64> {
    let counter = record.wrapping_sub(FIRST_RECORD);
    (counter < COUNTERS_MAX)
        .then(|| NonZeroU64::new(decimal(counter) << 8 | u64::from(KEY_LETTER)))?
}

/// Writes the key of `record`, without a prefix, and returns its length. A key of less than eight bytes is padded with zeros.
#[inline(always)]
pub(crate) fn write_key(style: KeyStyle, record: u64, buffer: &mut [u8; KEY_BYTES_MAX]) -> usize {
    if let Some(word) = counter_word(record) {
        return write_word(word.get(), buffer);
    }
    match style {
        KeyStyle::Decimal => write_number(record, buffer),
        KeyStyle::User => {
            let (user, number) = buffer.split_at_mut(4);
            user.copy_from_slice(b"user");
            user.len() + write_number(hash::ycsb(record), number)
        }
    }
}

/// Writes a number in decimal into at least 20 bytes, and returns its length.
#[inline(always)]
fn write_number(number: u64, buffer: &mut [u8]) -> usize {
    if number < EIGHT_DIGITS {
        return write_word(decimal(number), buffer);
    }
    let upper = number / EIGHT_DIGITS;
    let at = if upper < EIGHT_DIGITS {
        write_word(decimal(upper), buffer)
    } else {
        let at = write_word(decimal(upper / EIGHT_DIGITS), buffer);
        write_eight_digits(upper % EIGHT_DIGITS, buffer, at)
    };
    write_eight_digits(number % EIGHT_DIGITS, buffer, at)
}

/// Writes a number with its leading zeros at `at`, and returns the offset after it.
#[inline(always)]
fn write_eight_digits(number: u64, buffer: &mut [u8], at: usize) -> usize {
    buffer[at..at + 8].copy_from_slice(&(digits(number) + ASCII_ZEROS).to_le_bytes());
    at + 8
}

/// Writes a word, and returns its length without the zeros at its end.
#[inline(always)]
fn write_word(word: u64, buffer: &mut [u8]) -> usize {
    buffer[..8].copy_from_slice(&word.to_le_bytes());
    8 - word.leading_zeros() as usize / 8
}

/// A reusable buffer for one key without a prefix.
///
/// A key of up to eight digits is written by one store, and the processor can forward it to every shorter read. Copying a key
/// right after writing it is slow, because no single store covers the copied bytes. So keep the buffer in place, and
/// [`set`](Self::set) the key there.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyBuf {
    /// The key is `bytes[..key_bytes]`.
    bytes: [u8; KEY_BYTES_MAX],
    key_bytes: usize,
}

impl KeyBuf {
    /// The key of `record`.
    #[inline]
    pub fn new(style: KeyStyle, record: u64) -> Self {
        let mut key = Self::default();
        key.set(style, record);
        key
    }

    /// Makes this the key of `record`.
    #[inline(always)]
    pub fn set(&mut self, style: KeyStyle, record: u64) {
        self.key_bytes = write_key(style, record, &mut self.bytes);
    }

    /// The key as one word, padded with zeros, if it has at most eight bytes.
    #[inline(always)]
    pub fn short_word(&self) -> Option<u64> {
        let (word, _) = self.bytes.split_first_chunk()?;
        (self.key_bytes <= 8).then_some(u64::from_le_bytes(*word))
    }

    /// The key; 1 to [`KEY_BYTES_MAX`] bytes.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.key_bytes]
    }

    /// The whole buffer, which begins with the key, and the key's length in bytes. Keys of less than eight bytes are padded
    /// with zeros up to the eighth byte.
    #[inline]
    pub fn padded(&self) -> (&[u8; KEY_BYTES_MAX], usize) {
        (&self.bytes, self.key_bytes)
    }

    /// The result of [`hash`] for the key, without a branch on the length of a short key.
    #[inline(always)]
    pub fn hash(&self) -> u64 {
        match self.short_word() {
            Some(word) => hash::short_key(word, self.key_bytes),
            None => hash(self.as_bytes()),
        }
    }
}

/// The keys of a workload: an optional prefix, then the record in a [`KeyStyle`].
#[derive(Clone, Debug)]
pub struct KeyFormat {
    pub(crate) style: KeyStyle,
    prefix: Option<KeyPrefix>,
    /// The records below this one have a [`short_word`](Self::short_word). One comparison covers style, prefix and length.
    short_records: u64,
}

impl KeyFormat {
    /// Keys in `style`, after `prefix`.
    pub fn new(style: KeyStyle, prefix: Option<KeyPrefix>) -> Self {
        let is_short = style == KeyStyle::Decimal && prefix.is_none();
        Self {
            style,
            prefix,
            short_records: if is_short { EIGHT_DIGITS } else { 0 },
        }
    }

    /// The text at the start of every key.
    #[inline]
    pub fn prefix(&self) -> Option<&str> {
        self.prefix.as_ref().map(KeyPrefix::as_str)
    }

    /// No key is longer than this, in bytes.
    pub fn key_bytes_max(&self) -> usize {
        self.prefix().map_or(0, str::len) + KEY_BYTES_MAX
    }

    /// The key of `record` as one word, padded with zeros; `None` if the key may be too long, and always with a prefix.
    #[inline(always)]
    pub fn short_word(&self, record: u64) -> Option<NonZeroU64> {
        match self.short_records {
            short if record < short => NonZeroU64::new(decimal(record)),
            0 => None,
            _ => counter_word(record),
        }
    }

    /// The key of `record`.
    #[inline(always)]
    pub fn key(&self, record: u64) -> RecordKey {
        let mut key = RecordKey::default();
        key.set(self, record);
        key
    }

    /// Whether `key` is a counter's, or not the workload's. A workload without a prefix has the store to itself.
    #[inline]
    pub fn is_foreign(&self, key: &[u8]) -> bool {
        let is_counter = matches!(key, [KEY_LETTER, b'0'..=b'9', ..]);
        self.prefix()
            .map_or(is_counter, |_| !self.has_record_form(key))
    }

    /// Whether `key` consists of the prefix, the letters of the style, and a number.
    #[inline]
    pub fn has_record_form(&self, key: &[u8]) -> bool {
        let rest = key.strip_prefix(self.prefix().unwrap_or_default().as_bytes());
        let digits = rest.and_then(|rest| match self.style {
            KeyStyle::Decimal => Some(rest),
            KeyStyle::User => rest.strip_prefix(b"user"),
        });
        digits.is_some_and(|it| !it.is_empty() && it.iter().all(u8::is_ascii_digit))
    }
}

/// A reusable buffer for one key of a [`KeyFormat`]. Like a [`KeyBuf`], it is fastest if it stays in place.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecordKey {
    /// The key's length, and its first [`KEY_BYTES_MAX`] bytes.
    head: KeyBuf,
    /// The whole key, if it has a prefix. Other keys do not pay for clearing these bytes.
    prefixed: Option<[u8; KEY_PREFIX_BYTES_MAX + KEY_BYTES_MAX]>,
}

impl RecordKey {
    /// Makes this the key of `record`.
    #[inline(always)]
    pub fn set(&mut self, format: &KeyFormat, record: u64) {
        self.head.set(format.style, record);
        if let Some(prefix) = format.prefix() {
            self.prepend(prefix.as_bytes());
        }
    }

    /// The key; 1 to [`KeyFormat::key_bytes_max`] bytes.
    #[inline(always)]
    pub fn as_bytes(&self) -> &[u8] {
        let (head, key_bytes) = self.head.padded();
        head.get(..key_bytes).unwrap_or_else(|| {
            let whole = self.prefixed.as_ref();
            &whole.expect("only a prefix makes a key so long")[..key_bytes]
        })
    }

    /// The key padded with zeros, and its length in bytes, if that is at most eight.
    #[inline(always)]
    fn short(&self) -> Option<(&[u8; 8], usize)> {
        let (head, key_bytes) = self.head.padded();
        (key_bytes <= 8).then_some((head.first_chunk()?, key_bytes))
    }

    /// The result of [`hash`] for the key.
    #[inline(always)]
    pub fn hash(&self) -> u64 {
        match self.short() {
            Some((word, key_bytes)) => hash::short_key(u64::from_le_bytes(*word), key_bytes),
            None => hash(self.as_bytes()),
        }
    }

    #[inline(never)]
    fn prepend(&mut self, prefix: &[u8]) {
        let whole = self.prefixed.insert([0; _]);
        let key_bytes = prefix.len() + self.head.key_bytes;
        whole[..prefix.len()].copy_from_slice(prefix);
        whole[prefix.len()..key_bytes].copy_from_slice(self.head.as_bytes());
        self.head.bytes.copy_from_slice(&whole[..KEY_BYTES_MAX]);
        self.head.key_bytes = key_bytes;
    }
}

impl fmt::Display for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(self.as_bytes()))
    }
}
