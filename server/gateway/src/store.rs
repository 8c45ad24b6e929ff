//! The store, as the server shows it.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use batchkv_client::protocol::Partitioning;
use batchkv_client::protocol::limits::{BUFFER_BYTES_MAX, VALUE_BYTES_MAX};
use batchkv_client::{Answers, Batch, Refusal};
use tokio::sync::Semaphore;

/// Most operations whose answers are awaited. Each may be a value of the greatest length.
pub(crate) const UNANSWERED_MAX: usize = 1024;

/// Operations with which the first batch begins.
const FIRST_STEP: usize = 64;

const _: () = assert!(UNANSWERED_MAX * VALUE_BYTES_MAX <= 1 << 30);

/// A boxed future that any thread can poll.
pub(crate) type SendFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// What the gateway needs of its server. The gateway checks its clients' rights.
pub trait Backend: Send + Sync {
    /// Executes a batch without scans.
    fn execute(&self, batch: Batch) -> SendFuture<'_, Answers>;

    /// Executes one [scan](Batch::scan).
    fn scan<'a>(&'a self, start: &'a [u8], records_max: u32) -> SendFuture<'a, Answers>;

    /// The partitions that a listing walks.
    fn partitioning(&self) -> Partitioning;

    /// What gRPC's health service reports.
    fn is_ready(&self) -> bool;

    /// Whether the backend bounds the answers that it awaits. The gateway's own bound covers all partitions together, so an
    /// unavailable one could use it up.
    fn bounds_answers(&self) -> bool {
        false
    }

    /// Called for each new connection. Without reservations, long requests and responses never wait for memory.
    fn reservation_factory(&self) -> Option<RequestReservationFactory> {
        None
    }

    /// Call it when a client stalls in a long request or response. It is ready when that client must be closed, to free its memory.
    fn stall_limit(&self) -> SendFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    /// The gateway has closed a connection for that reason.
    fn count_stalled(&self) {}

    /// The memory of all connections together.
    fn buffer_bytes_max(&self) -> u64 {
        BUFFER_BYTES_MAX
    }

    /// For a refusal for lack of memory or disk space: what is free, what is needed, and the cure.
    fn shortage(&self, refusal: Refusal) -> Option<String> {
        let _ = refusal;
        None
    }
}

/// Makes the reservation for each request of one connection.
pub type RequestReservationFactory = Box<dyn Fn() -> Arc<dyn RequestReservation> + Send + Sync>;

/// The memory that the server reserves for one request and its response, until this is dropped.
pub trait RequestReservation: Send + Sync {
    /// Waits until the server has the memory for a body of `bytes`.
    fn wait_for_request(&self, bytes: usize) -> SendFuture<'static, ()>;

    /// As [`Backend::execute`], but long values wait until the server has the memory for them.
    fn execute(&self, batch: Batch) -> SendFuture<'static, Answers>;

    /// Changes the reserved memory to that of a response of `bytes`. Returns `false` if none was reserved.
    fn cover_response(&self, bytes: usize) -> bool;
}

tokio::task_local! {
    /// The reservation of the request that is executed.
    pub(crate) static RESERVATION: Option<Arc<dyn RequestReservation>>;
}

/// Bounds the answers whose lengths are not known yet.
pub(crate) struct Store {
    pub(crate) backend: Box<dyn Backend>,
    unanswered: Semaphore,
    /// Operations with which a batch begins, judged by the length of the values that were read last.
    pub(crate) first_step: AtomicUsize,
}

impl Store {
    pub(crate) fn new(backend: Box<dyn Backend>) -> Self {
        Self {
            backend,
            unanswered: Semaphore::new(UNANSWERED_MAX),
            first_step: AtomicUsize::new(FIRST_STEP),
        }
    }

    /// The answers to at most [`UNANSWERED_MAX`] operations.
    pub(crate) async fn execute(&self, batch: Batch) -> Answers {
        if let Ok(Some(reservation)) = RESERVATION.try_with(Option::clone) {
            return reservation.execute(batch).await;
        }
        if self.backend.bounds_answers() {
            return self.backend.execute(batch).await;
        }
        let _permits = self.unanswered.acquire_many(batch.len() as u32).await;
        self.backend.execute(batch).await
    }

    pub(crate) async fn scan(&self, start: &[u8], records_max: u32) -> Answers {
        let _permit = self.unanswered.acquire().await;
        self.backend.scan(start, records_max).await
    }
}
