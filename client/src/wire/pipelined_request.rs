//! The trait of all requests that a connection sends: a request writes its own operations and takes its own answers.

use crate::error::ConnectionError;
use crate::wire::operation_kind::AnswerMismatch;
use batchkv_protocol::{Answer, AnswerFrame, Freshness, RequestWriter};
use std::sync::Arc;
use std::time::Duration;

/// A request that a connection sends. The connection asks it to write its operations, and gives it the answers.
///
/// The connection is generic over this trait, so it makes no virtual calls and no allocation per operation.
/// It calls the methods in this order:
/// 1. [`write`](Self::write) for operations 0, 1, 2, ..., and [`written`](Self::written) after each frame.
/// 2. Meanwhile and afterwards [`answer`](Self::answer), exactly once for each written operation. After each frame of
///    answers [`served`](Self::served), if the server reports its time, then [`answered`](Self::answered). Then
///    [`fresh`](Self::fresh), if the server reports how fresh the answers are.
/// 3. [`ended`](Self::ended) at the end.
///
/// ```
/// use batchkv_client::internal::operation_kind::{AnswerMismatch, OperationKind};
/// use batchkv_client::internal::pipelined_request::{LostRequest, PipelinedRequest};
/// use batchkv_client::protocol::{Answer, RequestWriter};
///
/// /// Gets one key and prints its value.
/// struct PrintedGet {
///     key: &'static [u8],
///     partition: u32,
///     epoch: u64,
/// }
///
/// impl PipelinedRequest for PrintedGet {
///     fn operations(&self) -> usize {
///         1
///     }
///
///     fn write(&mut self, _index: usize, frame: &mut RequestWriter<'_>) -> bool {
///         frame.get(self.partition, self.epoch, self.key)
///     }
///
///     fn answer(&mut self, _index: usize, answer: Answer<'_>) -> Result<(), AnswerMismatch> {
///         OperationKind::Get.check(&answer)?;
///         println!("{answer:?}");
///         Ok(())
///     }
///
///     fn answered(&mut self, _operations: usize) {}
///
///     fn ended(self, outcome: Result<(), LostRequest>) {
///         if let Err(lost) = outcome {
///             println!("{}", lost.cause);
///         }
///     }
/// }
/// ```
pub trait PipelinedRequest {
    /// The connection is about to write this request. Do here any preparation that is not needed earlier.
    fn begin(&mut self) {}

    /// Number of operations, from 1 to
    /// [`OPERATIONS_PER_REQUEST_MAX`](batchkv_protocol::limits::OPERATIONS_PER_REQUEST_MAX). It must not change after
    /// [`begin`](Self::begin).
    fn operations(&self) -> usize;

    /// Writes operation `index`, counted in send order, and nothing else. Returns `false` if the operation does not fit this
    /// frame; the connection then asks for it again in the next frame. The first operation of a frame always fits. Write
    /// operations of one partition one after the other, because they then share a group.
    fn write(&mut self, index: usize, frame: &mut RequestWriter<'_>) -> bool;

    /// Writes several operations, from `index` on, as [`write`](Self::write) does, and returns their number. It must write at
    /// least the first if that fits, and at most one group. Implement it if writing several at once is faster.
    #[inline]
    fn write_some(&mut self, index: usize, frame: &mut RequestWriter<'_>) -> usize {
        usize::from(self.write(index, frame))
    }

    /// A frame with `operations` more operations of this request was written. Do here any work that is due once per frame,
    /// such as reading a clock.
    fn written(&mut self, _operations: usize) {}

    /// Takes the answer to operation `index`.
    ///
    /// # Errors
    /// When the answer does not fit its operation. The connection then fails.
    fn answer(&mut self, index: usize, answer: Answer<'_>) -> Result<(), AnswerMismatch>;

    /// Takes values out of `frame` that answer the operations from `index` on, and returns their number. It may take any
    /// number; the others go to [`answer`](Self::answer). Implement it if taking several at once is faster.
    #[inline]
    fn take_values(&mut self, _index: usize, _frame: &mut AnswerFrame<'_>) -> usize {
        0
    }

    /// The server took this long for a frame of answers: from reading the last byte of the request's frame to finishing the
    /// frame of answers. See [`ConnectOptions::server_time`](crate::net::connect::ConnectOptions::server_time).
    fn served(&mut self, _server_time: Duration) {}

    /// The answers to a group, some of which have come, are this fresh. Only groups that ask for it get this call.
    fn fresh(&mut self, _freshness: Freshness) {}

    /// A frame with `operations` answers to this request was handled. Do here any work that is due once per frame, such as
    /// reading a clock.
    fn answered(&mut self, operations: usize);

    /// The request is over: every operation was answered, or the connection was lost.
    fn ended(self, outcome: Result<(), LostRequest>);
}

/// The request type of a connection that sends no operations. It has no values.
#[derive(Debug, Clone, Copy)]
pub enum NoRequest {}

impl PipelinedRequest for NoRequest {
    fn operations(&self) -> usize {
        match *self {}
    }

    fn write(&mut self, _index: usize, _frame: &mut RequestWriter<'_>) -> bool {
        match *self {}
    }

    fn answer(&mut self, _index: usize, _answer: Answer<'_>) -> Result<(), AnswerMismatch> {
        match *self {}
    }

    fn answered(&mut self, _operations: usize) {
        match *self {}
    }

    fn ended(self, _outcome: Result<(), LostRequest>) {
        match self {}
    }
}

/// The progress of a request whose connection was lost. The connection never resends it.
#[derive(Debug, Clone)]
pub struct LostRequest {
    /// Number of operations that may have reached the server, in send order. Those of them without an answer are unknown. The
    /// operations from this index on were certainly not applied.
    pub sent: usize,
    /// Number of operations that were answered.
    pub answered: usize,
    /// Why the connection was lost.
    pub cause: Arc<ConnectionError>,
}

impl LostRequest {
    /// Number of operations whose outcome is unknown.
    #[must_use]
    pub fn unknown(&self) -> usize {
        self.sent - self.answered
    }
}
