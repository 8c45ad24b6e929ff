//! The sizes of a request's headers, and the first bytes of an operation.

use super::TAG_GET;
use crate::buffer::SendBuffer;
use crate::frame::LENGTH_BYTES;
use crate::group_options::OPTIONS_BYTES_MAX;
use crate::key::Key;
use crate::limits::{ONE_BYTE_MAX, REQUEST_FRAME_BYTES};
use crate::wire::VARINT_BYTES_MAX;

/// The tag, the length, and a key of 8 bytes.
pub(super) const SHORT_GET_BYTES_MAX: usize = 10;
pub(super) const GROUP_HEADER_BYTES_MAX: usize = 5 + VARINT_BYTES_MAX + 1 + 2 + 3;
/// The header of a frame of requests: length, tag, request id, the flag "last", and the number of groups.
pub(super) const FRAME_HEADER_BYTES_MAX: usize = LENGTH_BYTES + 1 + VARINT_BYTES_MAX + 1 + 2;

/// Most bytes of operations that a group with options may have and still fit its own frame.
pub const GROUP_BYTES_MAX: usize =
    REQUEST_FRAME_BYTES - FRAME_HEADER_BYTES_MAX - GROUP_HEADER_BYTES_MAX - OPTIONS_BYTES_MAX;

/// Writes the start of an operation into reserved space.
#[inline(always)]
pub(super) fn write_key(out: &mut SendBuffer, tag: u8, key: Key<'_>) {
    out.bytes[out.filled] = tag;
    out.filled += 1;
    out.put_varint(key.len() as u64);
    out.put_key(key);
}

/// Writes a get at the start of `target`, and returns its length. `None` if the key's length takes more than a byte, or `target` is
/// shorter than the get or [`SHORT_GET_BYTES_MAX`].
#[inline(always)]
pub(super) fn write_get(target: &mut [u8], key: Key<'_>) -> Option<usize> {
    let get_bytes = 2 + key.len();
    if key.len() > ONE_BYTE_MAX.into()
        || target.len() < SHORT_GET_BYTES_MAX
        || target.len() < get_bytes
    {
        return None;
    }
    target[0] = TAG_GET;
    target[1] = key.len() as u8;
    key.copy_to(&mut target[2..]);
    Some(get_bytes)
}
