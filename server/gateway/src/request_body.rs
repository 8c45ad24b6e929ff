//! The body of a request, which must arrive in time. A long one is read only once the server has the memory for it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use batchkv_client::protocol::limits::VALUE_BYTES_MAX;
use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use tokio::time::{Instant, Sleep, sleep};

use crate::fault::{Fault, FaultKind};
use crate::memory::{RequestMemory, SHORT_BYTES_MAX, exhausted};
use crate::store::{SendFuture, Store};

/// The longest message of a gRPC request. Other servers and clients have the same limit.
pub(crate) const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// A gRPC message begins with a flag and its length.
const GRPC_PREFIX_BYTES: usize = 5;

pub(crate) struct RequestBody {
    incoming: Incoming,
    /// Whether the first bytes have the length of a gRPC message.
    is_grpc: bool,
    received_bytes: usize,
    reservation: BodyReservation,
    memory: Arc<RequestMemory>,
    store: Arc<Store>,
    time_max: Duration,
    timer: Pin<Box<Sleep>>,
}

enum BodyReservation {
    /// The body is short so far.
    NotNeeded,
    /// The frame that announced a long body is held back, because tonic would allocate the whole body at once.
    Awaited(SendFuture<'static, ()>, Option<Frame<Bytes>>),
    /// Holds the stall timer while the client sends nothing.
    Granted(Option<SendFuture<'static, ()>>),
}

impl RequestBody {
    pub(crate) fn new(
        incoming: Incoming,
        is_grpc: bool,
        memory: Arc<RequestMemory>,
        store: Arc<Store>,
        time_max: Duration,
    ) -> Self {
        let mut body = Self {
            incoming,
            is_grpc,
            received_bytes: 0,
            reservation: BodyReservation::NotNeeded,
            memory,
            store,
            time_max,
            timer: Box::pin(sleep(time_max)),
        };
        if let Some(wait) = body.reservation_for(body.incoming.size_hint().lower() as usize) {
            body.reservation = BodyReservation::Awaited(wait, None);
        }
        body
    }

    /// Returns the wait that reserves memory for a body of `bytes`, if it needs a reservation.
    /// A longer body than allowed is refused without being read.
    fn reservation_for(&self, bytes: usize) -> Option<SendFuture<'static, ()>> {
        let is_long = (SHORT_BYTES_MAX + 1..=MESSAGE_BYTES_MAX).contains(&bytes);
        is_long.then(|| self.memory.reservation.wait_for_request(bytes))
    }

    /// The length of the whole body, as far as its next `data` tells.
    fn expected_bytes(&self, data: &[u8]) -> usize {
        match data {
            &[_is_compressed, a, b, c, d, ..] if self.is_grpc && self.received_bytes == 0 => {
                u32::from_be_bytes([a, b, c, d]) as usize
            }
            _ if self.received_bytes + data.len() > SHORT_BYTES_MAX + GRPC_PREFIX_BYTES => {
                VALUE_BYTES_MAX
            }
            _ => 0,
        }
    }

    /// Returns `None` if the frame waits for the body's reservation.
    fn take(&mut self, frame: Frame<Bytes>) -> Result<Option<Frame<Bytes>>, Fault> {
        if let BodyReservation::Granted(silence) = &mut self.reservation {
            *silence = None;
            return Ok(Some(frame));
        }
        let data = frame.data_ref().map_or(&[][..], |data| data);
        if let Some(wait) = self.reservation_for(self.expected_bytes(data)) {
            self.reservation = BodyReservation::Awaited(wait, Some(frame));
            return Ok(None);
        }
        self.received_bytes += data.len();
        if !self.memory.receive(data.len()) {
            return Err(exhausted(false, &*self.store.backend));
        }
        Ok(Some(frame))
    }

    /// Ready with the fault of a client that is late.
    fn poll_late(&mut self, context: &mut Context<'_>) -> Poll<Fault> {
        if let BodyReservation::Granted(silence) = &mut self.reservation {
            let limit = silence.get_or_insert_with(|| self.store.backend.stall_limit());
            if limit.as_mut().poll(context).is_ready() {
                *silence = None;
                let text = "the request has stalled while other clients waited for its memory: send it without a pause";
                return Poll::Ready(Fault::new(FaultKind::Late, text));
            }
        }
        ready!(self.timer.as_mut().poll(context));
        let text = format!("the request was not complete within {:?}", self.time_max);
        Poll::Ready(Fault::new(FaultKind::Late, text))
    }
}

fn interrupted(error: hyper::Error) -> Fault {
    let text = format!("the request was interrupted: {error}");
    Fault::new(FaultKind::Invalid, text)
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Fault;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Fault>>> {
        let this = self.get_mut();
        loop {
            if let BodyReservation::Awaited(wait, frame) = &mut this.reservation {
                ready!(wait.as_mut().poll(context));
                let frame = frame.take();
                this.reservation = BodyReservation::Granted(None);
                // The wait was not the client's fault.
                this.timer.as_mut().reset(Instant::now() + this.time_max);
                if let Some(frame) = frame {
                    return Poll::Ready(Some(Ok(frame)));
                }
            }
            let frame = match Pin::new(&mut this.incoming).poll_frame(context) {
                Poll::Ready(Some(frame)) => frame.map_err(interrupted),
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Pending => return this.poll_late(context).map(|fault| Some(Err(fault))),
            };
            if let Some(taken) = frame.and_then(|frame| this.take(frame)).transpose() {
                return Poll::Ready(Some(taken));
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        !matches!(self.reservation, BodyReservation::Awaited(_, Some(_)))
            && self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}
