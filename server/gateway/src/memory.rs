//! Bounds on the memory of requests and responses, and on the time that a request takes to arrive.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use tokio::sync::watch;
use tokio::time::{Sleep, sleep};

use crate::fault::{Fault, FaultKind};

/// The memory of a response beside its data: tonic's buffer. Shorter responses are never withheld.
const RESPONSE_BYTES: usize = 8 << 10;

/// Tells the server the bytes of a connection's requests and responses. Returns `false` if they grew beyond its share.
pub type MemoryShare = Box<dyn FnMut(usize) -> bool + Send>;

/// The bytes of a connection's requests and responses.
pub(crate) struct ConnectionMemory {
    bytes: Mutex<(usize, MemoryShare)>,
    unsent_bytes: watch::Sender<usize>,
    /// Queues the waiting requests, so that a sent response wakes only one.
    turn: tokio::sync::Mutex<()>,
}

impl ConnectionMemory {
    pub(crate) fn new(share: MemoryShare) -> Arc<Self> {
        Arc::new(Self {
            bytes: Mutex::new((0, share)),
            unsent_bytes: watch::Sender::new(0),
            turn: tokio::sync::Mutex::new(()),
        })
    }

    /// Waits until the peer has read all but `unsent_bytes_max` of its responses.
    pub(crate) async fn begin_request(
        self: &Arc<Self>,
        unsent_bytes_max: usize,
    ) -> Arc<RequestMemory> {
        let _turn = self.turn.lock().await;
        let mut unsent = self.unsent_bytes.subscribe();
        drop(unsent.wait_for(|bytes| *bytes <= unsent_bytes_max).await);
        Arc::new(RequestMemory {
            connection: self.clone(),
            bytes: AtomicUsize::new(0),
        })
    }

    /// Counts `data` of a response until it is sent. `None` if the share has no room for it.
    pub(crate) fn count_until_sent(self: &Arc<Self>, data: Bytes) -> Option<Bytes> {
        let (bytes, connection) = (RESPONSE_BYTES + data.len(), self.clone());
        let fits = self.change(|held| held + bytes) || data.len() <= RESPONSE_BYTES;
        self.unsent_bytes.send_modify(|unsent| *unsent += bytes);
        fits.then_some(Bytes::from_owner(ResponseData { data, connection }))
    }

    fn change(&self, change: impl FnOnce(usize) -> usize) -> bool {
        let (bytes, share) = &mut *self.bytes.lock().unwrap_or_else(PoisonError::into_inner);
        *bytes = change(*bytes);
        share(*bytes)
    }
}

/// The fault of a request or a response for which the share has no room.
pub(crate) fn exhausted(may_have_written: bool) -> Fault {
    let (kind, advice) = match may_have_written {
        true => (
            FaultKind::Unknown,
            "the response was dropped, and a write may have taken effect",
        ),
        false => (FaultKind::Unavailable, "try again later"),
    };
    Fault::new(
        kind,
        format!("this connection's share of the server's memory is used up: {advice}"),
    )
}

/// The bytes of one request. They are released on drop.
pub(crate) struct RequestMemory {
    connection: Arc<ConnectionMemory>,
    bytes: AtomicUsize,
}

impl RequestMemory {
    fn receive(&self, bytes: usize) -> Result<(), Fault> {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let fits = self.connection.change(|held| held + bytes);
        fits.then_some(()).ok_or_else(|| exhausted(false))
    }
}

impl Drop for RequestMemory {
    fn drop(&mut self) {
        self.connection.change(|held| held - *self.bytes.get_mut());
    }
}

struct ResponseData {
    data: Bytes,
    connection: Arc<ConnectionMemory>,
}

impl Drop for ResponseData {
    fn drop(&mut self) {
        let (bytes, connection) = (RESPONSE_BYTES + self.data.len(), &self.connection);
        connection.change(|held| held - bytes);
        connection
            .unsent_bytes
            .send_modify(|unsent| *unsent -= bytes);
    }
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
