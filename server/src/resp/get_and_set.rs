//! Parses `GET key` and `SET key value` without the table of commands.
//!
//! The fixed bytes of a command are compared as two words, whatever the case of its name.
//! Each function also returns the bytes that follow. `None` means something else, something incomplete, or a broken limit.

use batchkv_protocol::Key;
use batchkv_protocol::limits::VALUE_BYTES_MAX;

use super::parse::length;

/// The fixed bytes of a get before its key's argument: `*2\r\n$3\r\nGET\r\n`.
const FIXED_BYTES: usize = 13;
/// Makes the three letters of a name small, in the last word of these bytes.
const SMALL_LETTERS: u64 = u64::from_le_bytes(*b"\0\0\0   \0\0");

/// The key of a `GET`.
#[inline(always)]
pub(super) fn get(held: &[u8], key_bytes_max: usize) -> Option<(Key<'_>, &[u8])> {
    key(after(held, b"*2\r\n$3\r\nget\r\n")?, key_bytes_max)
}

/// The key and the value of a `SET` without options.
#[inline(always)]
pub(super) fn set(held: &[u8], key_bytes_max: usize) -> Option<(Key<'_>, &[u8], &[u8])> {
    let (key, rest) = key(after(held, b"*3\r\n$3\r\nset\r\n")?, key_bytes_max)?;
    let (value_bytes, rest) = argument_length(rest)?;
    if value_bytes > VALUE_BYTES_MAX {
        return None;
    }
    Some((key, rest.get(..value_bytes)?, rest.get(value_bytes + 2..)?))
}

/// An argument that is a key.
#[inline(always)]
pub(super) fn key(held: &[u8], key_bytes_max: usize) -> Option<(Key<'_>, &[u8])> {
    let (key_bytes, rest) = argument_length(held)?;
    if key_bytes == 0 || key_bytes > key_bytes_max {
        return None;
    }
    let after_key = rest.get(key_bytes + 2..)?;
    Some((Key::within(rest, 0, key_bytes)?, after_key))
}

#[inline(always)]
fn argument_length(held: &[u8]) -> Option<(usize, &[u8])> {
    match held {
        [b'$', digit @ b'0'..=b'9', b'\r', b'\n', rest @ ..] => {
            Some((usize::from(digit - b'0'), rest))
        }
        [b'$', ..] => {
            let (start, bytes) = length(held, 1)?;
            Some((bytes, held.get(start..)?))
        }
        _ => None,
    }
}

#[inline(always)]
fn after<'a>(held: &'a [u8], fixed: &[u8; FIXED_BYTES]) -> Option<&'a [u8]> {
    let words = |bytes: &[u8; FIXED_BYTES]| {
        let first = u64::from_le_bytes(*bytes.first_chunk()?);
        let last = u64::from_le_bytes(*bytes.last_chunk()?);
        Some((first, last | SMALL_LETTERS))
    };
    let (found, rest) = held.split_first_chunk()?;
    (words(found) == words(fixed)).then_some(rest)
}
