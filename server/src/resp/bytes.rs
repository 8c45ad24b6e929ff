//! A buffer for received bytes, and for replies.

use crate::budget::buffers::{InputBuffer, OutputBuffer};

/// Space for the first read of a connection. Most such reads are small.
const SPARE_BYTES_MIN: usize = 4 << 10;

/// Bytes that are appended at the end and removed at the start. The memory is reused.
///
/// Invariant: `start <= end <= bytes.len()`. `bytes[start..end]` is held.
#[derive(Debug, Default)]
pub struct Bytes {
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    /// Whether the last read left no space, so that more has probably arrived.
    was_full: bool,
}

impl Bytes {
    /// The bytes that are held.
    #[inline]
    #[must_use]
    pub fn held(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// Removes the first `count` bytes, or all if there are fewer.
    #[inline]
    pub fn consume(&mut self, count: usize) {
        self.start = self.end.min(self.start.saturating_add(count));
        if self.start == self.end {
            (self.start, self.end) = (0, 0);
        }
    }

    /// Appends `more`.
    pub fn push(&mut self, more: &[u8]) {
        self.reserve(more.len());
        self.bytes[self.end..][..more.len()].copy_from_slice(more);
        self.end += more.len();
    }

    /// Number of bytes that are held.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.end - self.start
    }

    /// Makes space for `count` more bytes.
    #[inline]
    pub(super) fn reserve(&mut self, count: usize) {
        if self.bytes.len() < self.end + count {
            self.grow(self.end + count);
        }
    }

    /// Appends zeros in blocks. In a debug build `Vec::resize` writes single bytes, which makes long values ten times as slow.
    fn grow(&mut self, len: usize) {
        static ZEROS: [u8; 4 << 10] = [0; _];
        self.bytes.reserve(len - self.bytes.len());
        while self.bytes.len() < len {
            let count = ZEROS.len().min(len - self.bytes.len());
            self.bytes.extend_from_slice(&ZEROS[..count]);
        }
    }

    /// Adds `count` reserved bytes. Returns them together with the reserved space after them.
    #[inline(always)]
    pub(super) fn claim(&mut self, count: usize) -> &mut [u8] {
        let at = self.end;
        self.end += count;
        &mut self.bytes[at..]
    }

    /// Keeps only the first `len` bytes.
    #[inline]
    pub(super) fn truncate(&mut self, len: usize) {
        self.end = self.end.min(self.start + len);
    }

    pub(super) fn into_vec(mut self) -> Vec<u8> {
        self.bytes.truncate(self.end);
        self.bytes.drain(..self.start);
        self.bytes
    }
}

impl InputBuffer for Bytes {
    fn len(&self) -> usize {
        self.len()
    }

    fn is_empty(&self) -> bool {
        self.start == self.end
    }

    fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    fn release(&mut self) {
        if self.start == self.end {
            *self = Self::default();
        }
    }

    fn shrink(&mut self) {
        let mut short = Self::default();
        short.push(self.held());
        *self = short;
    }

    fn spare_within(&mut self, buffer_bytes: usize) -> &mut [u8] {
        if self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
        }
        let more = match buffer_bytes.saturating_sub(self.end) {
            0 => self.end,
            left => left.min(self.end),
        };
        self.reserve(more.max(SPARE_BYTES_MIN));
        if std::mem::take(&mut self.was_full) {
            let twice = buffer_bytes.min(2 * self.bytes.len());
            self.bytes
                .reserve_exact(twice.saturating_sub(self.bytes.len()));
            self.reserve(twice.saturating_sub(self.end));
        }
        &mut self.bytes[self.end..]
    }

    fn filled(&mut self, count: usize) {
        assert!(
            count <= self.bytes.len() - self.end,
            "more was filled than the buffer holds"
        );
        self.end += count;
        self.was_full = self.end == self.bytes.len();
    }
}

impl OutputBuffer for Bytes {
    fn pending(&self) -> &[u8] {
        self.held()
    }

    fn sent(&mut self, count: usize) {
        self.consume(count);
    }

    fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    fn release(&mut self) {
        InputBuffer::release(self);
    }

    fn append(&mut self, other: &mut Self) {
        self.push(other.held());
        other.consume(other.len());
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, SPARE_BYTES_MIN};
    use crate::budget::buffers::InputBuffer;

    #[test]
    fn a_pipeline_comes_in_ever_longer_reads() {
        const BUFFER_BYTES: usize = 8 * SPARE_BYTES_MIN;
        let mut input = Bytes::default();
        let mut read = |share: usize| {
            let space = input.spare_within(BUFFER_BYTES).len();
            input.filled(space / share);
            // All of its commands are executed, but for an incomplete one.
            input.consume(space / share - 1);
            space / SPARE_BYTES_MIN
        };
        let spaces = [1, 1, 1, 1, 1, 2, 1].map(&mut read);
        assert_eq!(spaces, [1, 2, 4, 7, 7, 7, 7]);
    }
}
