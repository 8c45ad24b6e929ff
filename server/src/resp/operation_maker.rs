//! Makes the operations of a chunk. They borrow the input, except for updates and for keys with a database's prefix.

use std::mem;

use batchkv_protocol::record::Update;
use batchkv_protocol::{Key, Operation};

use super::database::Database;

/// A chunk ends after this many copied bytes. The memory of a longer copy is not kept.
const COPIED_BYTES_MAX: usize = 16 << 10;

/// An operation without its key.
#[derive(Debug, Clone, Copy)]
pub(super) enum Action<'a> {
    Get,
    Put(&'a [u8]),
    Delete,
    Update(Update<'a>),
}

/// The memory for the copies of one chunk.
#[derive(Default)]
pub(super) struct CopyBuffers {
    copies: Vec<u8>,
    encoded: Vec<u8>,
}

impl CopyBuffers {
    pub(super) fn begin(&mut self, database: Database) -> OperationMaker<'_> {
        self.copies.resize(COPIED_BYTES_MAX, 0);
        OperationMaker {
            database,
            spare: &mut self.copies,
            encoded: Some(&mut self.encoded),
        }
    }

    pub(super) fn shrink(&mut self) {
        if self.encoded.capacity() > 2 * COPIED_BYTES_MAX {
            self.encoded = Vec::new();
        }
    }
}

pub(super) struct OperationMaker<'a> {
    pub(super) database: Database,
    spare: &'a mut [u8],
    /// A copy that does not fit the spare bytes stays here. Its operation then has this buffer, and is the chunk's last.
    encoded: Option<&'a mut Vec<u8>>,
}

impl<'a> OperationMaker<'a> {
    #[inline(always)]
    pub(super) fn is_full(&self) -> bool {
        self.encoded.is_none()
    }

    /// The store's operation on a client's key. The maker must not be full.
    #[inline(always)]
    pub(super) fn make(&mut self, key: Key<'a>, action: Action<'a>) -> Operation<'a> {
        match action {
            Action::Get => Operation::Get {
                key: self.stored(key),
            },
            Action::Put(value) => Operation::Put {
                key: self.stored(key),
                value,
            },
            Action::Delete => Operation::Delete {
                key: self.stored(key),
            },
            Action::Update(update) => {
                let (key, update) = self.encode(key.bytes(), Some(update));
                Operation::Update {
                    key: key.into(),
                    update,
                }
            }
        }
    }

    #[inline(always)]
    fn stored(&mut self, key: Key<'a>) -> Key<'a> {
        let Some(prefix) = self.database.prefix_array() else {
            return key;
        };
        let bytes = prefix.len() + key.len();
        if self.spare.len() < bytes + size_of::<u64>() {
            return self.encode(key.bytes(), None).0.into();
        }
        self.spare[..prefix.len()].copy_from_slice(prefix);
        let rest = &mut self.spare[prefix.len()..];
        match key.short_word() {
            Some(word) => rest[..size_of::<u64>()].copy_from_slice(&word.to_le_bytes()),
            None => rest[..key.len()].copy_from_slice(&key),
        }
        self.take_spare(bytes).into()
    }

    /// The store's key, and the bytes of the update.
    #[cold]
    fn encode(&mut self, key: &[u8], update: Option<Update<'_>>) -> (&'a [u8], &'a [u8]) {
        let encoded = self.encoded.take().expect("the maker is not full");
        encoded.clear();
        encoded.extend_from_slice(self.database.prefix());
        encoded.extend_from_slice(key);
        let key_bytes = encoded.len();
        if let Some(update) = update {
            update.encode(encoded);
        }
        let bytes = encoded.len();
        if bytes > self.spare.len() {
            return encoded.split_at(key_bytes);
        }
        self.spare[..bytes].copy_from_slice(encoded);
        self.encoded = Some(encoded);
        self.take_spare(bytes).split_at(key_bytes)
    }

    #[inline(always)]
    fn take_spare(&mut self, bytes: usize) -> &'a [u8] {
        let (taken, rest) = mem::take(&mut self.spare).split_at_mut(bytes);
        self.spare = rest;
        taken
    }
}
