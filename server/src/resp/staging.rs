//! Collects the operations of any commands into a window. Unlike those of the fast path, they are copied out of the input.

use batchkv_client::Batch;
use batchkv_protocol::Partitioning;
use batchkv_protocol::record::Update;
use batchkv_store::{WINDOW_OPERATIONS, WindowOperation};

use super::reply_tag::ReplyTag;

/// A window ends with this many bytes. The memory of a much longer one is not kept.
const WINDOW_BYTES: usize = 16 << 10;

/// An operation without its key.
#[derive(Debug, Clone, Copy)]
pub(super) enum Action<'a> {
    Get,
    Put(&'a [u8]),
    Delete,
    Update(Update<'a>),
}

/// Operations that are not submitted yet.
#[derive(Default)]
pub(super) struct Staging {
    batch: Batch,
    tags: Vec<ReplyTag>,
    submitted: usize,
    key: Vec<u8>,
}

impl Staging {
    pub(super) fn is_empty(&self) -> bool {
        self.tags.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.tags.len() >= WINDOW_OPERATIONS || self.bytes() >= WINDOW_BYTES
    }

    pub(super) fn bytes(&self) -> usize {
        self.batch.bytes()
    }

    /// Adds an operation on the key that consists of `prefix` and `key`.
    #[inline]
    pub(super) fn push(&mut self, prefix: &[u8], key: &[u8], action: Action<'_>, tag: ReplyTag) {
        let key = if prefix.is_empty() {
            key
        } else {
            prefix.clone_into(&mut self.key);
            self.key.extend_from_slice(key);
            &self.key
        };
        let added = match action {
            Action::Get => self.batch.get(key),
            Action::Put(value) => self.batch.put(key, value),
            Action::Delete => self.batch.delete(key),
            Action::Update(update) => self.batch.update(key, update),
        };
        added.expect("the session has checked the lengths");
        self.tags.push(tag);
    }

    pub(super) fn window(
        &self,
        partitioning: Partitioning,
    ) -> impl Iterator<Item = WindowOperation<'_>> {
        (self.submitted..self.tags.len()).map(move |at| {
            let operation = self.batch.operation(at);
            WindowOperation {
                position: self.tags[at].encode(),
                partition: partitioning.of(operation.key()),
                operation,
            }
        })
    }

    /// Removes the first operations.
    pub(super) fn consume(&mut self, operations: usize) {
        self.submitted += operations;
        if self.submitted < self.tags.len() {
            return;
        }
        if self.bytes() > 2 * WINDOW_BYTES {
            *self = Self::default();
        }
        self.batch.clear();
        self.tags.clear();
        self.submitted = 0;
    }
}
