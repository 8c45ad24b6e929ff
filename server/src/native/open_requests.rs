//! A connection's unfinished requests: those not completely read, and those read but not completely answered.

use std::time::Instant;

use batchkv_protocol::RequestFrame;
use batchkv_protocol::limits::{
    GROUPS_PER_REQUEST_MAX, OPERATIONS_PER_REQUEST_MAX, REQUESTS_OPEN_MAX, REQUESTS_UNANSWERED_MAX,
};
use batchkv_protocol::request::FrameContent;

use crate::native::protocol_error::ProtocolError;

/// A connection's unfinished requests.
#[derive(Debug, Default)]
pub(crate) struct OpenRequests {
    open: Vec<OpenRequest>,
    pending: Vec<PendingRequest>,
}

/// A request whose last frame has not arrived.
#[derive(Debug)]
struct OpenRequest {
    id: u64,
    groups: usize,
    operations: usize,
}

/// A request with pending groups.
#[derive(Debug)]
struct PendingRequest {
    id: u64,
    groups: u32,
    /// Whether everything except the pending groups was answered. The last pending group then has the request's last
    /// answer.
    is_read: bool,
    /// Number of its frames that were used and have pending groups.
    frames: u64,
    read_at: Option<Instant>,
}

/// The result of answering the last pending group of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FinishedRequest {
    /// Number of the request's frames that are now completely answered, and the time when the first of them was read.
    pub(crate) frames: u64,
    pub(crate) read_at: Option<Instant>,
}

impl OpenRequests {
    /// Records a frame. Returns the number of its first group in its request.
    pub(crate) fn accept(
        &mut self,
        frame: &RequestFrame<'_>,
        content: FrameContent,
    ) -> Result<u32, ProtocolError> {
        let found = self.open.iter().position(|open| open.id == frame.id);
        if found.is_none() && self.pending.iter().any(|pending| pending.id == frame.id) {
            return Err(ProtocolError::NumberInUse(frame.id));
        }
        let known = found.map_or(0, |at| self.open[at].groups);
        let operations = content.operations + found.map_or(0, |at| self.open[at].operations);
        let groups = content.groups + known;
        if operations > OPERATIONS_PER_REQUEST_MAX || groups > GROUPS_PER_REQUEST_MAX {
            return Err(ProtocolError::RequestTooLong);
        }
        let now = OpenRequest {
            id: frame.id,
            groups,
            operations,
        };
        match found {
            Some(at) if frame.last => drop(self.open.swap_remove(at)),
            Some(at) => self.open[at] = now,
            None if frame.last => {}
            None if self.open.len() == REQUESTS_OPEN_MAX => return Err(ProtocolError::TooManyOpen),
            None => self.open.push(now),
        }
        Ok(known as u32)
    }

    /// Whether no group of any request is pending.
    #[inline]
    pub(crate) fn none_pending(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether the bound on the number of requests allows a pending group of this request.
    pub(crate) fn may_add_pending(&self, id: u64) -> bool {
        self.pending.len() < REQUESTS_UNANSWERED_MAX || self.pending_at(id).is_some()
    }

    /// Counts a group as pending.
    pub(crate) fn add_pending(&mut self, id: u64, read_at: Option<Instant>) {
        match self.pending_at(id) {
            Some(at) => self.pending[at].groups += 1,
            None => self.pending.push(PendingRequest {
                id,
                groups: 1,
                is_read: false,
                frames: 0,
                read_at,
            }),
        }
    }

    /// Records that a frame was used up to its end. Returns whether groups of its request are still pending. The frame
    /// then does not count as answered yet, and the last answer of a `last` frame comes later.
    pub(crate) fn frame_read(&mut self, id: u64, last: bool) -> bool {
        match self.pending_at(id) {
            Some(at) => {
                self.pending[at].frames += 1;
                self.pending[at].is_read = last;
                true
            }
            None => false,
        }
    }

    /// Whether the pending group to be answered next has the request's last answer.
    pub(crate) fn is_last(&self, id: u64) -> bool {
        let at = self.pending_at(id);
        at.is_some_and(|at| self.pending[at].groups == 1 && self.pending[at].is_read)
    }

    /// Records that a pending group was answered.
    pub(crate) fn answered(&mut self, id: u64) -> Option<FinishedRequest> {
        let at = self.pending_at(id)?;
        self.pending[at].groups -= 1;
        if self.pending[at].groups > 0 {
            return None;
        }
        let PendingRequest {
            frames, read_at, ..
        } = self.pending.swap_remove(at);
        Some(FinishedRequest { frames, read_at })
    }

    fn pending_at(&self, id: u64) -> Option<usize> {
        self.pending.iter().position(|pending| pending.id == id)
    }
}
