//! Bounds on the memory of requests and responses, and on the time that a request takes to arrive.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use tokio::time::{Sleep, sleep};

use crate::fault::{Fault, FaultKind};

/// Most bytes of all requests that have arrived and of all responses that were not sent yet. At this limit the gateway
/// refuses further requests.
const BYTES_MAX: usize = 256 << 20;

/// The bytes of all requests and responses.
#[derive(Debug, Default)]
pub(crate) struct MemoryBudget {
    bytes: AtomicUsize,
}

/// The bytes of one request and of its response. They are released on drop.
#[derive(Debug)]
pub(crate) struct RequestMemory {
    budget: Arc<MemoryBudget>,
    bytes: AtomicUsize,
}

impl RequestMemory {
    pub(crate) fn new(budget: Arc<MemoryBudget>) -> Arc<Self> {
        let bytes = AtomicUsize::new(0);
        Arc::new(Self { budget, bytes })
    }

    /// Adds bytes of the request.
    ///
    /// # Errors
    /// When the budget is exhausted.
    pub(crate) fn receive(&self, bytes: usize) -> Result<(), Fault> {
        match self.add(bytes) {
            ..=BYTES_MAX => Ok(()),
            _ => Err(Fault::new(
                FaultKind::Unavailable,
                format!(
                    "requests and unread responses occupy {BYTES_MAX} bytes, and no more are allowed: try again later"
                ),
            )),
        }
    }

    /// Counts `data` of the response until it is sent.
    pub(crate) fn count_until_sent(self: &Arc<Self>, data: Bytes) -> Bytes {
        self.add(data.len());
        let memory = Arc::clone(self);
        Bytes::from_owner(ResponseData { data, memory })
    }

    /// The bytes of all requests after the addition.
    fn add(&self, bytes: usize) -> usize {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.budget.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes
    }
}

impl Drop for RequestMemory {
    fn drop(&mut self) {
        let bytes = *self.bytes.get_mut();
        self.budget.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

struct ResponseData {
    data: Bytes,
    #[expect(dead_code, reason = "it is held until the data is sent")]
    memory: Arc<RequestMemory>,
}

impl AsRef<[u8]> for ResponseData {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// The body of a request, which must arrive in time and within the memory budget.
pub(crate) struct RequestBody {
    incoming: Incoming,
    memory: Arc<RequestMemory>,
    time_max: Duration,
    timer: Pin<Box<Sleep>>,
}

impl RequestBody {
    pub(crate) fn new(incoming: Incoming, memory: Arc<RequestMemory>, time_max: Duration) -> Self {
        Self {
            incoming,
            memory,
            time_max,
            timer: Box::pin(sleep(time_max)),
        }
    }

    fn count(&self, frame: Result<Frame<Bytes>, hyper::Error>) -> Result<Frame<Bytes>, Fault> {
        let frame = frame.map_err(|error| {
            Fault::new(
                FaultKind::Invalid,
                format!("the request was interrupted: {error}"),
            )
        })?;
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        self.memory.receive(bytes)?;
        Ok(frame)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Fault;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Fault>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.incoming).poll_frame(context) {
            return Poll::Ready(frame.map(|frame| self.count(frame)));
        }
        ready!(self.timer.as_mut().poll(context));
        let text = format!("the request was not complete within {:?}", self.time_max);
        Poll::Ready(Some(Err(Fault::new(FaultKind::Late, text))))
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}
