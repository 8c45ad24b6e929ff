//! Operations that are encoded before their group is known.

use super::writer::{GROUP_BYTES_MAX, write_key};
use super::{Operation, TAG_GET};
use crate::buffer::SendBuffer;
use crate::key::Key;

/// The tag, the length, and a key of 8 bytes.
const SHORT_GET_BYTES_MAX: usize = 10;

/// Operations as they stand in a group. [`RequestWriter::encoded`](super::RequestWriter::encoded) copies them into one at once.
#[derive(Debug, Default)]
pub struct EncodedOperations {
    out: SendBuffer,
    count: usize,
}

impl EncodedOperations {
    /// No operations, and room for `bytes` of them, or for one group if that is less.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        let mut encoded = Self::default();
        encoded.out.reserve(bytes.min(GROUP_BYTES_MAX));
        encoded
    }

    /// Adds an operation, whose key and value must be within the limits.
    pub fn push(&mut self, operation: Operation<'_>) {
        let (out, bytes) = (&mut self.out, operation.bytes());
        if out.filled + bytes > out.bytes.len() {
            let spare = GROUP_BYTES_MAX.saturating_sub(out.filled);
            out.reserve(bytes.max(spare.min(out.filled + SHORT_GET_BYTES_MAX)));
        }
        let (tag, value) = operation.fields();
        write_key(out, tag, operation.key());
        if let Some(value) = value {
            out.put_varint(value.len() as u64);
            out.put(value);
        }
        self.count += 1;
    }

    /// Adds a get faster than [`push`](Self::push), if its key has up to 8 bytes and there is spare room. Returns whether it did.
    /// Spare room never reaches beyond [`GROUP_BYTES_MAX`], so the operations then still fit one group.
    #[inline(always)]
    pub fn try_push_short_get(&mut self, key: Key<'_>) -> bool {
        let room = self.out.bytes.get_mut(self.out.filled..);
        let room = room.and_then(<[u8]>::first_chunk_mut::<SHORT_GET_BYTES_MAX>);
        let (Some([tag, length, place @ ..]), Some(word)) = (room, key.short_word()) else {
            return false;
        };
        (*tag, *length, *place) = (TAG_GET, key.len() as u8, word.to_le_bytes());
        self.out.filled += 2 + key.len();
        self.count += 1;
        true
    }

    /// Number of operations.
    #[inline]
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Their length in a group.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.out.filled
    }

    /// The operations as they stand in a group.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.out.pending()
    }
}
