//! The two forms of values: the bytes of [`values`], and printable text for stores that take nothing else.
//!
//! ```text
//! text value (24 bytes or more):  the stamp in 16 digits | digits that follow from key, stamp and length
//! short text value:               digits that follow from key and length
//! ```
//!
//! A digit is one of `0` to `9` and `a` to `v`, and has 5 bits. The stamp is `run: u16 | writer: u16 | sequence: u48`, with the lowest
//! digit first. A reader checks a text value by generating it again.

use crate::hash;
use crate::values::{self, HEADER_BYTES, Stamp, ValueFault};

const DIGITS: &[u8; 32] = b"0123456789abcdefghijklmnopqrstuv";
const DIGIT_BITS: usize = 5;
const STAMP_DIGITS: usize = 16;
/// The 8 digits after the stamp detect another key's value, except one in 2^40.
const STAMPED_TEXT_BYTES_MIN: usize = STAMP_DIGITS + 8;
/// The digits that one random word gives.
const WORD_DIGITS: usize = u64::BITS as usize / DIGIT_BITS;
const NO_STAMP: Stamp = Stamp {
    run: 0,
    writer: 0,
    sequence: 0,
};

/// The form of a workload's values. Both have exactly the length that the workload asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ValueFormat {
    /// Any bytes.
    #[default]
    Binary,
    /// Digits and lower-case letters.
    Text,
}

impl ValueFormat {
    /// The length from which a value names its write.
    pub fn stamped_bytes_min(self) -> usize {
        match self {
            Self::Binary => HEADER_BYTES,
            Self::Text => STAMPED_TEXT_BYTES_MIN,
        }
    }

    /// As [`values::write`].
    #[inline(always)]
    pub fn write(self, key_hash: u64, stamp: Stamp, value: &mut [u8]) {
        match self {
            Self::Binary => values::write(key_hash, stamp, value),
            Self::Text => write_text(key_hash, stamp, value),
        }
    }

    /// As [`values::check`].
    ///
    /// # Errors
    /// When no writer of this format wrote the value under that key.
    #[inline(always)]
    pub fn check(self, key_hash: u64, value: &[u8]) -> Result<Option<Stamp>, ValueFault> {
        match self {
            Self::Binary => values::check(key_hash, value),
            Self::Text => check_text(key_hash, value),
        }
    }

    /// The stamp at the start of a value that may be damaged; `None` if the value is too short to have one.
    pub fn claimed_stamp(self, value: &[u8]) -> Option<Stamp> {
        let packed = match self {
            Self::Binary => u128::from_le_bytes(*value.first_chunk()?),
            Self::Text => {
                let add = |packed: u128, digit: &u8| {
                    let bits = DIGITS.iter().position(|it| it == digit).unwrap_or(0);
                    packed << DIGIT_BITS | bits as u128
                };
                value.get(..STAMP_DIGITS)?.iter().rev().fold(0, add)
            }
        };
        Some(Stamp {
            run: packed as u16,
            writer: (packed >> 16) as u16,
            sequence: (packed >> 32) as u64 & ((1 << 48) - 1),
        })
    }
}

#[inline(never)]
fn write_text(key_hash: u64, stamp: Stamp, value: &mut [u8]) {
    let text = text(key_hash, stamp, value.len());
    for (place, digit) in value.iter_mut().zip(text) {
        *place = digit;
    }
}

#[inline(never)]
fn check_text(key_hash: u64, value: &[u8]) -> Result<Option<Stamp>, ValueFault> {
    if value.is_empty() {
        return Err(ValueFault::Empty);
    }
    let claimed = ValueFormat::Text.claimed_stamp(value);
    let stamp = claimed.filter(|_| value.len() >= STAMPED_TEXT_BYTES_MIN);
    let due = text(key_hash, stamp.unwrap_or(NO_STAMP), value.len());
    if !due.zip(value).all(|(due, byte)| due == *byte) {
        return Err(ValueFault::Checksum);
    }
    Ok(stamp)
}

/// An endless stream of digits. Its first `value_bytes` are the value.
fn text(key_hash: u64, stamp: Stamp, value_bytes: usize) -> impl Iterator<Item = u8> {
    let (stamp, stamp_digits) = if value_bytes >= STAMPED_TEXT_BYTES_MIN {
        (stamp, STAMP_DIGITS)
    } else {
        (NO_STAMP, 0)
    };
    let marks = u64::from(stamp.run) | u64::from(stamp.writer) << 16;
    let packed = u128::from(marks) | u128::from(stamp.sequence) << 32;
    let seed = hash::words(&[key_hash, marks, stamp.sequence, value_bytes as u64]);
    let words = (0..).map(move |index| hash::words(&[seed, index]));
    digits(packed, stamp_digits).chain(words.flat_map(|word| digits(word.into(), WORD_DIGITS)))
}

fn digits(bits: u128, count: usize) -> impl Iterator<Item = u8> {
    (0..count).map(move |index| DIGITS[(bits >> (DIGIT_BITS * index)) as usize % DIGITS.len()])
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAMP: Stamp = Stamp {
        run: 0xFEDC,
        writer: 7,
        sequence: (1 << 48) - 2,
    };

    fn written(format: ValueFormat, bytes: usize) -> Vec<u8> {
        let mut value = vec![0; bytes];
        format.write(1, STAMP, &mut value);
        value
    }

    #[test]
    fn a_text_value_is_printable_and_names_its_write_from_24_bytes_on() {
        for bytes in 1..200 {
            let value = written(ValueFormat::Text, bytes);
            assert!(
                value
                    .iter()
                    .all(|it| it.is_ascii_digit() || it.is_ascii_lowercase())
            );
            assert_eq!(
                ValueFormat::Text.check(1, &value),
                Ok((bytes >= 24).then_some(STAMP))
            );
        }
    }

    #[test]
    fn a_changed_or_cut_or_swapped_text_value_is_found() {
        for bytes in [12, 24, 128] {
            let value = written(ValueFormat::Text, bytes);
            assert!(ValueFormat::Text.check(2, &value).is_err());
            assert!(ValueFormat::Text.check(1, &value[..bytes - 1]).is_err());
            for at in 0..bytes {
                let mut changed = value.clone();
                changed[at] ^= 1;
                assert!(
                    ValueFormat::Text.check(1, &changed).is_err(),
                    "{bytes} {at}"
                );
            }
        }
    }

    #[test]
    fn a_cut_value_still_claims_its_stamp() {
        for format in [ValueFormat::Binary, ValueFormat::Text] {
            let value = written(format, 128);
            assert_eq!(format.claimed_stamp(&value[..16]), Some(STAMP));
            assert_eq!(format.claimed_stamp(&value[..15]), None);
        }
    }
}
