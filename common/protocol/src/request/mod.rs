//! Requests: operations in groups. All operations of a group belong to one partition.
//!
//! ```text
//! Request   := tag 5 | request id | last: 0 or 1 | groups: 2 bytes | group ...
//! group     := partition | epoch | flags: 1 byte | operations: 2 bytes | length: 3 bytes | [options] operation ...
//! operation := 0 key            get
//!            | 1 key value      put
//!            | 2 key            delete
//!            | 4 key update     an update, as a byte string
//!            | 5 key listing    a page of the keys of this key's partition, as a byte string
//! ```
//!
//! Integers without a width are variable-length. Keys and values are byte strings (see `wire`). Integers with a width are
//! little-endian.
//!
//! `length` counts the bytes of the group's options and operations. A group can therefore be skipped, logged or forwarded
//! without decoding.
//!
//! A request is one or more frames with the same id; the last one is marked. Group `g` of a request is the g-th over all its
//! frames, from 0.
//!
//! [`group_options`](crate::group_options) defines the flags and the options before the operations. A server refuses each
//! operation of a group with a flag that it does not know.
//!
//! Operations are stored row by row, not in columns: columns decode faster, but need a second copy of each value.
//!
//! Framing takes 2 bytes per get, 8 per group, and 2 per answer.

mod encoded;
mod frame;
mod layout;
mod writer;

pub use encoded::EncodedOperations;
pub use frame::{FrameContent, RequestCursor, RequestFrame};
pub use layout::GROUP_BYTES_MAX;
pub use writer::RequestWriter;

use crate::key::Key;
use crate::record::Update;
use crate::wire::varint_bytes;

const TAG_GET: u8 = 0;
const TAG_PUT: u8 = 1;
const TAG_DELETE: u8 = 2;
const TAG_UPDATE: u8 = 4;
const TAG_LIST: u8 = 5;

/// The tag, the length, and a key of one byte.
const OPERATION_BYTES_MIN: usize = 3;

/// One operation. It borrows its key and value from the frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation<'a> {
    /// Read the key's value.
    Get {
        /// The key.
        key: Key<'a>,
    },
    /// Store the value under the key, and replace any earlier value.
    Put {
        /// The key.
        key: Key<'a>,
        /// The whole value.
        value: &'a [u8],
    },
    /// Remove the key.
    Delete {
        /// The key.
        key: Key<'a>,
    },
    /// Read or change the key's record atomically.
    Update {
        /// The key.
        key: Key<'a>,
        /// An [encoded](Update::encode) update.
        update: &'a [u8],
    },
    /// List keys of a partition.
    List {
        /// Any key of the partition. It only routes the operation.
        key: Key<'a>,
        /// An [encoded](crate::listing::Listing::encode) listing.
        listing: &'a [u8],
    },
}

impl<'a> Operation<'a> {
    /// The operation's key.
    #[inline]
    #[must_use]
    pub fn key(&self) -> Key<'a> {
        match self {
            Self::Get { key }
            | Self::Put { key, .. }
            | Self::Delete { key }
            | Self::Update { key, .. }
            | Self::List { key, .. } => *key,
        }
    }

    /// Whether the operation can change a value or a deadline.
    #[inline]
    #[must_use]
    pub fn is_write(&self) -> bool {
        match self {
            Self::Get { .. } | Self::List { .. } => false,
            Self::Put { .. } | Self::Delete { .. } => true,
            Self::Update { update, .. } => Update::decode(update).is_ok_and(|it| it.is_write()),
        }
    }

    /// Whether it is a get, a put or a delete. All others need [`FEATURE_UPDATES`](crate::control::FEATURE_UPDATES).
    #[inline]
    #[must_use]
    pub fn is_plain(&self) -> bool {
        !matches!(self, Self::Update { .. } | Self::List { .. })
    }

    /// The operation's tag, and the byte string after its key.
    #[inline]
    fn fields(&self) -> (u8, Option<&'a [u8]>) {
        match *self {
            Self::Get { .. } => (TAG_GET, None),
            Self::Put { value, .. } => (TAG_PUT, Some(value)),
            Self::Delete { .. } => (TAG_DELETE, None),
            Self::Update { update, .. } => (TAG_UPDATE, Some(update)),
            Self::List { listing, .. } => (TAG_LIST, Some(listing)),
        }
    }

    /// The operation's length in a group, in bytes.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> usize {
        let field_bytes = |bytes: usize| varint_bytes(bytes as u64) + bytes;
        let value_bytes = self.fields().1.map_or(0, |value| field_bytes(value.len()));
        1 + field_bytes(self.key().len()) + value_bytes
    }
}

/// The header of a group, which precedes its operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupHeader {
    /// The partition of every key in the group.
    pub partition: u32,
    /// The epoch of that partition, as far as the sender knows.
    pub epoch: u64,
    /// The flags of the group's options, see [`GroupOptions`](crate::group_options::GroupOptions).
    pub flags: u8,
    /// Number of operations.
    pub operations: u16,
}
