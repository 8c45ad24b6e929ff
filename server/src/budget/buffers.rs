//! A connection's view of its protocol's buffers for input and output.

use std::cell::Cell;

use batchkv_protocol::{ReceiveBuffer, SendBuffer};

/// Received bytes that the protocol has not consumed.
pub(crate) trait InputBuffer: Default {
    /// The bytes that are left.
    fn len(&self) -> usize;
    /// Whether no bytes are left.
    fn is_empty(&self) -> bool;
    /// Bytes of memory held.
    fn capacity(&self) -> usize;
    /// Frees the memory if no bytes are left.
    fn release(&mut self);
    /// Frees all memory but that of the bytes that are left.
    fn shrink(&mut self);
    /// Space for the next read, never empty. The buffer grows beyond `buffer_bytes` only with the received bytes.
    fn spare_within(&mut self, buffer_bytes: usize) -> &mut [u8];
    /// Records that `count` bytes were read into that space.
    fn filled(&mut self, count: usize);
}

/// Bytes that wait to be written to the socket.
pub(crate) trait OutputBuffer: Default {
    /// The bytes that wait.
    fn pending(&self) -> &[u8];
    /// Records that the socket has taken `count` of them.
    fn sent(&mut self, count: usize);
    /// Bytes of memory held.
    fn capacity(&self) -> usize;
    /// Frees the memory if no bytes wait.
    fn release(&mut self);
    /// Moves the bytes that wait in `other` to the end of this buffer.
    fn append(&mut self, other: &mut Self);
    /// Whether no bytes wait.
    fn is_empty(&self) -> bool {
        self.pending().is_empty()
    }
}

/// Empty buffers of former delayed answers, for reuse by the thread's connections.
pub(crate) type SpareBuffers<B> = Vec<B>;

/// The output buffers that the connections of a thread share, one set for each protocol.
pub(crate) struct OutputBuffers<B> {
    /// The buffer that answers are written into, empty between two uses. It stays in the cache, and peers that stop
    /// reading hold none. A connection whose engine panics takes the buffer with it.
    pub(crate) answers: Cell<B>,
    /// Spare buffers for delayed answers.
    pub(crate) spare: Cell<SpareBuffers<B>>,
}

impl<B: Default> Default for OutputBuffers<B> {
    fn default() -> Self {
        Self {
            answers: Cell::default(),
            spare: Cell::default(),
        }
    }
}

impl InputBuffer for ReceiveBuffer {
    fn len(&self) -> usize {
        self.len()
    }

    fn is_empty(&self) -> bool {
        self.is_empty()
    }

    fn capacity(&self) -> usize {
        self.capacity()
    }

    fn release(&mut self) {
        self.release();
    }

    fn shrink(&mut self) {
        self.shrink();
    }

    fn spare_within(&mut self, buffer_bytes: usize) -> &mut [u8] {
        self.spare_within(buffer_bytes)
    }

    fn filled(&mut self, count: usize) {
        self.filled(count);
    }
}

impl OutputBuffer for SendBuffer {
    fn pending(&self) -> &[u8] {
        self.pending()
    }

    fn sent(&mut self, count: usize) {
        self.sent(count);
    }

    fn capacity(&self) -> usize {
        self.capacity()
    }

    fn release(&mut self) {
        self.release();
    }

    fn append(&mut self, other: &mut Self) {
        self.append(other);
    }
}
