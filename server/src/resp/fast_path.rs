//! The fast path: consecutive `GET key` and `SET key value` become one window of the engine.
//!
//! The fixed bytes of a command are compared as two words, whatever the case of its name. Every other command, and every
//! incomplete one, ends the window.

use batchkv_protocol::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use batchkv_protocol::partition_map::Partitioning;
use batchkv_protocol::{Key, Operation};
use batchkv_store::{WINDOW_OPERATIONS, WindowOperation};

use super::parse::length;
use super::reply_tag::Format;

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

/// The end of each operation's command in the input.
pub(super) type Ends = [u32; WINDOW_OPERATIONS];

/// Reads commands from `held` into the empty `window` until it is full or another command comes.
#[inline]
pub(super) fn fill<'a>(
    held: &'a [u8],
    partitioning: Partitioning,
    window: &mut Vec<WindowOperation<'a>>,
    ends: &mut Ends,
) {
    let mut at = 0;
    for end in ends {
        let Some((operation, next)) = command(held, at) else {
            return;
        };
        window.push(WindowOperation {
            position: Format::Plain.tag().encode(),
            partition: partitioning.of(operation.key()),
            operation,
        });
        (at, *end) = (next, next as u32);
    }
}

/// The get or set at `at`, and the place after it.
#[inline(always)]
fn command(held: &[u8], at: usize) -> Option<(Operation<'_>, usize)> {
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
    if !(1..=KEY_BYTES_MAX).contains(&key_bytes) || held.len() < key_end + 2 {
        return None;
    }
    let key = Key::within(held, key_at, key_bytes)?;
    if is_get {
        return Some((Operation::Get { key }, key_end + 2));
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
    Some((Operation::Put { key, value }, end))
}
