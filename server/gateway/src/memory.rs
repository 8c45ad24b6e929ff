//! Bounds on the memory of requests and responses. Long ones wait for a [reservation](RequestReservation), and the others count in the
//! connection's share.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use hyper::body::Bytes;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use crate::fault::{Fault, FaultKind};
use crate::store::{Backend, RequestReservation, RequestReservationFactory};

/// The memory of a response beside its data: tonic's buffer. Shorter responses are never withheld.
const RESPONSE_BYTES: usize = 8 << 10;

/// A request or a response up to this length needs no reservation.
pub const SHORT_BYTES_MAX: usize = 20 << 10;
/// A client that reads less than this has only received control frames.
const PROGRESS_BYTES_MIN: u64 = 4 << 10;
const PROGRESS_POLL_TIME: Duration = Duration::from_millis(500);

/// Tells the server the bytes of a connection's requests and responses. Returns `false` if they grew beyond its share.
pub(crate) type MemoryShare = Box<dyn FnMut(usize) -> bool + Send>;

/// The bytes of a connection's requests and responses.
pub(crate) struct ConnectionMemory {
    bytes: Mutex<(usize, MemoryShare)>,
    reservations: RequestReservationFactory,
    unsent_bytes: watch::Sender<usize>,
    /// Queues the waiting requests, so that a sent response wakes only one.
    order: tokio::sync::Mutex<()>,
    /// The unsent responses that are long, and the signal of a new one.
    long_responses: AtomicUsize,
    long_response_began: Notify,
    /// The bytes that the socket has taken so far.
    pub(crate) sent_bytes: Arc<AtomicU64>,
}

impl ConnectionMemory {
    pub(crate) fn new(share: MemoryShare, reservations: RequestReservationFactory) -> Arc<Self> {
        Arc::new(Self {
            bytes: Mutex::new((0, share)),
            reservations,
            unsent_bytes: watch::Sender::new(0),
            order: tokio::sync::Mutex::new(()),
            long_responses: AtomicUsize::new(0),
            long_response_began: Notify::new(),
            sent_bytes: Arc::default(),
        })
    }

    /// Waits until the peer has read all but `unsent_bytes_max` of its responses.
    pub(crate) async fn begin_request(
        self: &Arc<Self>,
        unsent_bytes_max: usize,
    ) -> Arc<RequestMemory> {
        let _first = self.order.lock().await;
        let mut unsent = self.unsent_bytes.subscribe();
        drop(unsent.wait_for(|bytes| *bytes <= unsent_bytes_max).await);
        Arc::new(RequestMemory {
            connection: self.clone(),
            bytes: AtomicUsize::new(0),
            reservation: (self.reservations)(),
        })
    }

    /// Ready when the peer has not read a long response, and others need its memory.
    pub(crate) async fn stalled(&self, backend: &dyn Backend) {
        let has_long_response = || self.long_responses.load(Ordering::Relaxed) > 0;
        loop {
            while !has_long_response() {
                self.long_response_began.notified().await;
            }
            let before = self.sent_bytes.load(Ordering::Relaxed);
            let is_stalled = || {
                let sent_bytes = self.sent_bytes.load(Ordering::Relaxed) - before;
                sent_bytes < PROGRESS_BYTES_MIN && has_long_response()
            };
            let resumed = async {
                while is_stalled() {
                    sleep(PROGRESS_POLL_TIME).await;
                }
            };
            tokio::select! {
                () = resumed => {}
                () = backend.stall_limit() => if is_stalled() {
                    return backend.count_stalled();
                }
            }
        }
    }

    /// Counts `data` of a response until it is sent. `None` if it does not fit into the share.
    pub(crate) fn count_until_sent(
        self: &Arc<Self>,
        data: Bytes,
        reservation: Option<Arc<dyn RequestReservation>>,
    ) -> Option<Bytes> {
        let bytes = RESPONSE_BYTES + data.len();
        let reservation = reservation.filter(|reservation| reservation.cover_response(bytes));
        let fits = reservation.is_some()
            || self.change(|held| held + bytes)
            || data.len() <= RESPONSE_BYTES;
        self.unsent_bytes.send_modify(|unsent| *unsent += bytes);
        let response = ResponseData {
            data,
            reservation,
            connection: self.clone(),
        };
        if response.is_long() {
            self.long_responses.fetch_add(1, Ordering::Relaxed);
            self.long_response_began.notify_one();
        }
        fits.then_some(Bytes::from_owner(response))
    }

    fn change(&self, change: impl FnOnce(usize) -> usize) -> bool {
        let (bytes, share) = &mut *self.bytes.lock().unwrap_or_else(PoisonError::into_inner);
        *bytes = change(*bytes);
        share(*bytes)
    }
}

/// The fault of a request or a response that does not fit into the share.
pub(crate) fn exhausted(may_have_written: bool, backend: &dyn Backend) -> Fault {
    let (kind, advice) = match may_have_written {
        true => (
            FaultKind::Unknown,
            "the response was dropped, and a write may have taken effect",
        ),
        false => (FaultKind::Unavailable, "try again later"),
    };
    Fault::new(
        kind,
        format!(
            "this connection's share of the server's memory is used up: {advice}. It may hold {} KiB, or less while all connections \
             have used up their {} KiB. Send fewer requests at a time, or give the server's container more memory",
            (backend.buffer_bytes_max() / 4) >> 10,
            backend.buffer_bytes_max() >> 10
        ),
    )
}

/// The bytes of one request. They are released on drop.
pub(crate) struct RequestMemory {
    connection: Arc<ConnectionMemory>,
    bytes: AtomicUsize,
    pub(crate) reservation: Arc<dyn RequestReservation>,
}

impl RequestMemory {
    /// Counts bytes of a body without a reservation. Returns `false` if they do not fit into the share.
    pub(crate) fn receive(&self, bytes: usize) -> bool {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.connection.change(|held| held + bytes)
    }
}

impl Drop for RequestMemory {
    fn drop(&mut self) {
        self.connection.change(|held| held - *self.bytes.get_mut());
    }
}

struct ResponseData {
    data: Bytes,
    /// Without a reservation the data counts in the connection's share.
    reservation: Option<Arc<dyn RequestReservation>>,
    connection: Arc<ConnectionMemory>,
}

impl ResponseData {
    fn is_long(&self) -> bool {
        self.reservation.is_some() || self.data.len() > SHORT_BYTES_MAX
    }
}

impl Drop for ResponseData {
    fn drop(&mut self) {
        let (bytes, connection) = (RESPONSE_BYTES + self.data.len(), &self.connection);
        if self.reservation.is_none() {
            connection.change(|held| held - bytes);
        }
        if self.is_long() {
            connection.long_responses.fetch_sub(1, Ordering::Relaxed);
        }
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
