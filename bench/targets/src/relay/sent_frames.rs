//! Copies of the driver's frames that are not answered yet, for a store that may redirect their operations.

use std::collections::VecDeque;

use batchkv_protocol::{Operation, RequestFrame};

use crate::store::Fault;

#[derive(Debug, Default)]
pub(super) struct SentFrames {
    /// Each body with the number of its operations, the oldest first.
    frames: VecDeque<(Vec<u8>, usize)>,
    operations: usize,
}

impl SentFrames {
    /// Keeps a frame of `operations`. Frames go that have none of the last `unanswered` operations, counting these.
    pub(super) fn keep(&mut self, body: &[u8], operations: usize, unanswered: usize) {
        self.operations += operations;
        let mut copy = Vec::new();
        while let Some((_, count)) = self.frames.front()
            && self.operations - count >= unanswered
        {
            self.operations -= count;
            copy = self.frames.pop_front().unwrap_or_default().0;
        }
        copy.clear();
        copy.extend_from_slice(body);
        self.frames.push_back((copy, operations));
    }

    /// The last `unanswered` operations, in order.
    pub(super) fn last(&self, unanswered: usize) -> Result<Vec<Operation<'_>>, Fault> {
        let mut operations = Vec::with_capacity(self.operations);
        for (body, _) in &self.frames {
            let mut cursor = RequestFrame::parse(body)?.cursor();
            while cursor.next_group(body)?.is_some() {
                while let Some(operation) = cursor.next_operation(body)? {
                    operations.push(operation);
                }
            }
        }
        Ok(operations.split_off(self.operations - unanswered))
    }
}
