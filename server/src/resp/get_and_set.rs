//! Parses `GET key` and `SET key value` without the table of commands.
//!
//! The fixed bytes of a command are compared as two words, whatever the case of its name.

use batchkv_protocol::Key;
use batchkv_protocol::limits::VALUE_BYTES_MAX;

use super::parse::length;

/// The fixed bytes of a get before the length of its key: `*2\r\n$3\r\nGET\r\n$`.
const FIXED_BYTES: usize = 14;
const TWO_ARGUMENTS: u64 = u64::from_le_bytes(*b"*2\r\n$3\r\n");
const THREE_ARGUMENTS: u64 = u64::from_le_bytes(*b"*3\r\n$3\r\n");
const GET: u64 = u64::from_le_bytes(*b"get\r\n$\0\0");
const SET: u64 = u64::from_le_bytes(*b"set\r\n$\0\0");
/// Makes the three letters of a name small.
const SMALL_LETTERS: u64 = 0x20_2020;
/// The last two bytes of the second word belong to the key's length.
const NAME_MASK: u64 = u64::MAX >> 16;

pub(super) struct GetOrSet<'a> {
    pub(super) key: Key<'a>,
    /// `None` for a get.
    pub(super) value: Option<&'a [u8]>,
    /// The place after the command.
    pub(super) end: usize,
}

/// The command at `at`. `None` if it is another one, is incomplete, or breaks a limit.
#[inline(always)]
pub(super) fn parse(held: &[u8], at: usize, key_bytes_max: usize) -> Option<GetOrSet<'_>> {
    let fixed: &[u8; 16] = held.get(at..)?.first_chunk()?;
    let (arguments, name) = fixed.split_at(8);
    let arguments = u64::from_le_bytes(arguments.try_into().ok()?);
    let name = u64::from_le_bytes(name.try_into().ok()?) & NAME_MASK | SMALL_LETTERS;
    let is_get = arguments == TWO_ARGUMENTS && name == GET;
    if !is_get && (arguments != THREE_ARGUMENTS || name != SET) {
        return None;
    }
    let (key_at, key_bytes) = length(held, at + FIXED_BYTES)?;
    let key_end = key_at + key_bytes;
    if key_bytes == 0 || key_bytes > key_bytes_max || held.len() < key_end + 2 {
        return None;
    }
    let key = Key::within(held, key_at, key_bytes)?;
    if is_get {
        return Some(GetOrSet {
            key,
            value: None,
            end: key_end + 2,
        });
    }
    if held.get(key_end + 2) != Some(&b'$') {
        return None;
    }
    let (value_at, value_bytes) = length(held, key_end + 3)?;
    let end = value_at + value_bytes + 2;
    if value_bytes > VALUE_BYTES_MAX || held.len() < end {
        return None;
    }
    let value = &held[value_at..][..value_bytes];
    Some(GetOrSet {
        key,
        value: Some(value),
        end,
    })
}
