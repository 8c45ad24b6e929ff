//! The queue of a connection's answers that [wait for their log position](crate::executor::commit_wait), with its bound on memory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use batchkv_protocol::limits::FRAME_BYTES;

use crate::budget::buffers::{OutputBuffer, SpareBuffers};
use crate::budget::{ANSWER_BUFFER_BYTES_MAX, Budget};
use crate::executor::commit_wait::{CommitWait, ReleaseDecision};

/// Upper bound on the memory of a connection's delayed answers. The connection produces them while the disk syncs.
/// Their buffers are mostly less than half full.
const DELAYED_BYTES_MAX: u64 = 16 << 20;
/// Answers up to this length are copied into a smaller buffer when they are delayed.
const SMALL_BYTES: usize = 4 << 10;
/// Upper bounds on the spare buffers for delayed answers that a thread keeps.
const BUFFERS_KEPT_MAX: usize = 128;
const SPARE_BYTES_MAX: usize = 32 << 20;

/// A connection's delayed answers.
#[derive(Debug)]
pub(crate) struct DelayedResponses<B> {
    queue: VecDeque<DelayedResponse<B>>,
    bytes: u64,
    budget: Arc<Budget>,
}

/// The answers of one call of the session.
#[derive(Debug)]
struct DelayedResponse<B> {
    mark: u64,
    bytes: B,
    /// Bytes of memory that it occupies.
    charge: u64,
    served: ServedFrames,
}

/// Number of frames whose answers are sent together, and the time when they were read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ServedFrames {
    pub(crate) frames: u64,
    pub(crate) read_at: Instant,
}

impl<B: OutputBuffer> DelayedResponses<B> {
    pub(crate) fn new(budget: Arc<Budget>) -> Self {
        Self {
            queue: VecDeque::new(),
            bytes: 0,
            budget,
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether the connection's bound allows another buffer of answers, and the server's bound another frame.
    /// The last buffer may exceed the server's bound, which can be smaller than one buffer.
    pub(crate) fn has_capacity(&self) -> bool {
        let fits = self.bytes + ANSWER_BUFFER_BYTES_MAX as u64 <= DELAYED_BYTES_MAX;
        fits && self.budget.may_add_pending(FRAME_BYTES as u64)
    }

    /// Appends `answers` to the delayed ones. Returns the buffer for the next answers.
    pub(crate) fn push(
        &mut self,
        mark: u64,
        served: ServedFrames,
        mut answers: B,
        buffers: &mut SpareBuffers<B>,
    ) -> B {
        let (bytes, next) = match answers.pending().len() {
            0..=SMALL_BYTES => {
                let mut small = B::default();
                small.append(&mut answers);
                (small, answers)
            }
            _ => (answers, buffers.pop().unwrap_or_default()),
        };
        let charge = (bytes.capacity() + size_of::<DelayedResponse<B>>()) as u64;
        self.bytes += charge;
        self.budget.add_pending(charge);
        self.queue.push_back(DelayedResponse {
            mark,
            bytes,
            charge,
            served,
        });
        next
    }

    /// The decision on the oldest delayed answers.
    pub(crate) fn pass(&self, commit_wait: &dyn CommitWait) -> Option<ReleaseDecision> {
        self.queue.front().map(|first| commit_wait.pass(first.mark))
    }

    /// Removes the oldest delayed answers.
    pub(crate) fn pop(&mut self) -> Option<(B, ServedFrames)> {
        let first = self.queue.pop_front()?;
        self.bytes -= first.charge;
        self.budget.remove_pending(first.charge);
        Some((first.bytes, first.served))
    }
}

impl<B> Drop for DelayedResponses<B> {
    fn drop(&mut self) {
        self.budget.remove_pending(self.bytes);
    }
}

/// Keeps an empty buffer for reuse.
pub(crate) fn keep<B: OutputBuffer>(buffer: B, buffers: &mut SpareBuffers<B>) {
    let kept_bytes: usize = buffers.iter().map(B::capacity).sum();
    let fits =
        buffers.len() < BUFFERS_KEPT_MAX && kept_bytes + buffer.capacity() <= SPARE_BYTES_MAX;
    if fits && buffer.capacity() <= ANSWER_BUFFER_BYTES_MAX {
        buffers.push(buffer);
    }
}
