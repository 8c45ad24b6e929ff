//! The two buffers of a connection: received bytes that are not yet processed, and bytes to send. Both reuse their memory, so
//! a connection with steady traffic allocates nothing.

use crate::frame::{self, LENGTH_BYTES, Malformed};
use crate::key::Key;
use crate::limits::FRAME_BYTES;

/// Received bytes, up to and including the first incomplete frame.
///
/// Invariant: `start <= end <= bytes.len()`. `bytes[start..end]` was received but not consumed, and begins with the first
/// byte of a frame.
#[derive(Debug, Default)]
pub struct ReceiveBuffer {
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    /// Whether the last read left no space, so that more has probably arrived.
    was_full: bool,
}

/// Space for the first read of a connection. Most such reads are small.
const SPARE_BYTES_MIN: usize = 4 << 10;

impl ReceiveBuffer {
    /// Space for the next read, never empty. The buffer has [`FRAME_BYTES`] if that is enough.
    pub fn spare(&mut self) -> &mut [u8] {
        self.spare_within(FRAME_BYTES)
    }

    /// Space for the next read, never empty. The buffer grows with the received bytes, not with the length that a frame claims.
    /// It grows to twice the bytes held, but not beyond `buffer_bytes` until it holds that many. After a read that has filled it,
    /// it doubles up to `buffer_bytes`.
    pub fn spare_within(&mut self, buffer_bytes: usize) -> &mut [u8] {
        if self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        let more = if self.end < buffer_bytes {
            self.end.min(buffer_bytes - self.end)
        } else {
            self.end
        };
        let mut wanted = self.end + more.max(SPARE_BYTES_MIN);
        if std::mem::take(&mut self.was_full) {
            wanted = wanted.max(buffer_bytes.min(2 * self.bytes.len()));
        }
        if self.bytes.len() < wanted {
            self.bytes.resize(wanted, 0);
        }
        &mut self.bytes[self.end..]
    }

    /// The received bytes that are not consumed yet.
    #[must_use]
    pub fn len(&self) -> usize {
        self.end - self.start
    }

    /// Records that `count` bytes were read into the space from [`spare`](Self::spare).
    pub fn filled(&mut self, count: usize) {
        assert!(
            count <= self.bytes.len() - self.end,
            "more was filled than the buffer holds"
        );
        self.end += count;
        self.was_full = self.end == self.bytes.len();
    }

    /// Copies bytes from the start of `bytes`, as many as [`spare`](Self::spare) has space for, and removes them there. For
    /// callers without a socket.
    pub fn fill_from(&mut self, bytes: &mut &[u8]) {
        let spare = self.spare();
        let (now, later) = bytes.split_at(bytes.len().min(spare.len()));
        spare[..now.len()].copy_from_slice(now);
        self.filled(now.len());
        *bytes = later;
    }

    /// The body of the first frame, if the frame is complete.
    ///
    /// # Errors
    /// When the frame's length is not allowed.
    #[inline]
    pub fn body(&self) -> Result<Option<&[u8]>, Malformed> {
        let held = &self.bytes[self.start..self.end];
        let frame_bytes = frame::frame_bytes(held)?;
        Ok(frame_bytes.and_then(|bytes| held.get(LENGTH_BYTES..bytes)))
    }

    /// Removes the first frame. [`body`](Self::body) has shown that it is complete.
    pub fn consume(&mut self) {
        let held = &self.bytes[self.start..self.end];
        if let Ok(Some(bytes)) = frame::frame_bytes(held) {
            self.start += bytes.min(held.len());
        }
        if self.start == self.end {
            (self.start, self.end) = (0, 0);
        }
    }

    /// Whether the buffer is empty. The last received frame is then complete.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.start == self.end
    }

    /// Bytes of memory held.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// The length of the first frame; `None` if its header is incomplete, or invalid. [`body`](Self::body) reports an invalid one.
    #[must_use]
    pub fn first_frame_bytes(&self) -> Option<usize> {
        let held = &self.bytes[self.start..self.end];
        frame::frame_bytes(held).unwrap_or(None)
    }

    /// Frees all memory but that of the bytes that are not consumed yet.
    pub fn shrink(&mut self) {
        self.bytes = self.bytes[self.start..self.end].to_vec();
        self.start = 0;
        self.end = self.bytes.len();
    }

    /// Frees the memory if the buffer is empty.
    pub fn release(&mut self) {
        if self.is_empty() {
            *self = Self::default();
        }
    }
}

/// Bytes that wait to be written to the socket.
///
/// Invariant: `sent <= filled <= bytes.len()`. `bytes[sent..filled]` is pending, in order.
#[derive(Debug, Default)]
pub struct SendBuffer {
    pub(crate) bytes: Vec<u8>,
    pub(crate) filled: usize,
    sent: usize,
}

impl SendBuffer {
    /// The pending bytes.
    #[must_use]
    pub fn pending(&self) -> &[u8] {
        &self.bytes[self.sent..self.filled]
    }

    /// Records that the socket accepted `count` bytes of [`pending`](Self::pending).
    pub fn sent(&mut self, count: usize) {
        assert!(
            count <= self.filled - self.sent,
            "more was sent than was pending"
        );
        self.sent += count;
        if self.sent == self.filled {
            (self.sent, self.filled) = (0, 0);
        }
    }

    /// Whether no bytes are pending.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sent == self.filled
    }

    /// Bytes of memory held.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Frees the memory if no bytes are pending.
    pub fn release(&mut self) {
        if self.is_empty() {
            *self = Self::default();
        }
    }

    /// Moves the pending bytes of `other` to the end of this buffer.
    pub fn append(&mut self, other: &mut Self) {
        let bytes = other.pending();
        self.reserve(bytes.len());
        self.put(bytes);
        other.sent(bytes.len());
    }

    /// Makes space for `count` more bytes.
    pub(crate) fn reserve(&mut self, count: usize) {
        if self.bytes.len() < self.filled + count {
            self.bytes.resize(self.filled + count, 0);
        }
    }

    /// Begins a frame with space for `bytes`. [`end_frame`](Self::end_frame) sets its length.
    pub(crate) fn begin_frame(&mut self, bytes: usize) -> usize {
        self.reserve(bytes);
        let frame_start = self.filled;
        self.filled += LENGTH_BYTES;
        frame_start
    }

    pub(crate) fn end_frame(&mut self, frame_start: usize) {
        let body_bytes = (self.filled - frame_start - LENGTH_BYTES) as u32;
        self.bytes[frame_start..frame_start + LENGTH_BYTES]
            .copy_from_slice(&body_bytes.to_le_bytes());
    }

    #[inline]
    pub(crate) fn put_varint(&mut self, value: u64) {
        self.filled = crate::wire::put_varint(&mut self.bytes, self.filled, value);
    }

    pub(crate) fn put(&mut self, bytes: &[u8]) {
        self.bytes[self.filled..self.filled + bytes.len()].copy_from_slice(bytes);
        self.filled += bytes.len();
    }

    /// Writes a key into reserved space. A short key takes a single store if there is space for that. The bytes that the store
    /// writes after the key are overwritten by the next write, or never sent.
    #[inline(always)]
    pub(crate) fn put_key(&mut self, key: Key<'_>) {
        key.copy_to(&mut self.bytes[self.filled..]);
        self.filled += key.len();
    }

    pub(crate) fn patch(&mut self, at: usize, bytes: &[u8]) {
        self.bytes[at..at + bytes.len()].copy_from_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::FRAME_BYTES_MAX;

    #[test]
    fn only_reads_that_fill_the_buffer_make_it_grow_and_only_to_the_given_size() {
        const BUFFER_BYTES: usize = 128 << 10;
        const SHORT_FRAME: [u8; 16] = [12, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        for (read_bytes_max, capacity) in [(1 << 10, SPARE_BYTES_MIN), (usize::MAX, BUFFER_BYTES)] {
            let mut buffer = ReceiveBuffer::default();
            for _ in 0..20 {
                let spare = buffer.spare_within(BUFFER_BYTES);
                let count = spare.len().min(read_bytes_max);
                spare[..count].as_chunks_mut().0.fill(SHORT_FRAME);
                buffer.filled(count);
                while buffer.body().unwrap().is_some() {
                    buffer.consume();
                }
            }
            assert_eq!(buffer.capacity(), capacity);
        }
    }

    #[test]
    fn a_long_frame_comes_in_few_reads() {
        let frame_bytes = FRAME_BYTES_MAX;
        let mut frame = vec![0; frame_bytes];
        let body_bytes = (frame_bytes - LENGTH_BYTES) as u32;
        frame[..LENGTH_BYTES].copy_from_slice(&body_bytes.to_le_bytes());
        let (mut buffer, mut coming, mut reads) = (ReceiveBuffer::default(), &frame[..], 0);
        while !coming.is_empty() {
            buffer.fill_from(&mut coming);
            reads += 1;
            let held = frame_bytes - coming.len();
            assert!(buffer.bytes.len() <= 2 * held.max(SPARE_BYTES_MIN));
        }
        assert!(buffer.body().unwrap().is_some());
        assert!(reads <= 10, "{reads} reads");
    }
}
