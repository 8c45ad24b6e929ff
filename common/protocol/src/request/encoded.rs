//! Operations that are encoded before their group is known.

use super::Operation;
use super::layout::{GROUP_BYTES_MAX, SHORT_GET_BYTES_MAX, write_get, write_key};
use crate::buffer::SendBuffer;
use crate::key::Key;

/// Operations as they stand in a group. [`RequestWriter::encoded`](super::RequestWriter::encoded) copies them into one at once.
#[derive(Debug, Default)]
pub struct EncodedOperations {
    out: SendBuffer,
    count: usize,
}

impl EncodedOperations {
    /// No operations, and capacity for `bytes` of them, or for one group if that is less.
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

    /// Adds a get faster than [`push`](Self::push), if its key has up to 250 bytes and there is spare capacity. Returns whether it did.
    /// Spare capacity never reaches beyond [`GROUP_BYTES_MAX`], so the operations then still fit one group.
    #[inline(always)]
    pub fn try_push_get(&mut self, key: Key<'_>) -> bool {
        let Some(get_bytes) = write_get(&mut self.out.bytes[self.out.filled..], key) else {
            return false;
        };
        self.out.filled += get_bytes;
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
