//! The store, as the server shows it.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use batchkv_client::protocol::Partitioning;
use batchkv_client::{Answers, Batch, Refusal};

/// Most bytes of values in a response. gRPC's clients accept messages of 4 MiB, and results without a value need some of them.
pub const RESPONSE_BYTES_MAX: usize = 3 << 20;

/// Operations with which the first batch begins.
const FIRST_STEP: usize = 64;

/// A boxed future that any thread can poll.
pub(crate) type SendFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// What the gateway needs of its server. The gateway checks its clients' rights.
pub trait Backend: Send + Sync {
    /// The partitions that a listing walks.
    fn partitioning(&self) -> Partitioning;

    /// What gRPC's health service reports.
    fn is_ready(&self) -> bool;

    /// Called for each new connection.
    fn reservation_factory(&self) -> RequestReservationFactory;

    /// Call it when a client stalls in a long request or response. It is ready when that client must be closed, to free its memory.
    fn stall_limit(&self) -> SendFuture<'static, ()>;

    /// The gateway has closed a connection for that reason.
    fn count_stalled(&self);

    /// The memory for the short requests and responses of all connections together.
    fn buffer_bytes_max(&self) -> u64;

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

    /// Executes a batch without scans. Long values wait until the server has the memory for them.
    /// The values that follow the first [`RESPONSE_BYTES_MAX`] are cut short.
    fn execute(&self, batch: Batch) -> SendFuture<'static, Answers>;

    /// Executes one [scan](Batch::scan).
    fn scan<'a>(&'a self, start: &'a [u8], records_max: u32) -> SendFuture<'a, Answers>;

    /// Resizes the reservation to a response of `bytes`. Returns `false` if it covers none, so that the response counts as a short one.
    fn cover_response(&self, bytes: usize) -> bool;
}

tokio::task_local! {
    /// The reservation of the request that is executed.
    pub(crate) static RESERVATION: Arc<dyn RequestReservation>;
}

/// Executes operations with the reservation of the present request.
pub(crate) struct Store {
    pub(crate) backend: Box<dyn Backend>,
    /// Operations with which a batch begins, judged by the length of the values that were read last.
    pub(crate) first_step: AtomicUsize,
}

impl Store {
    pub(crate) fn new(backend: Box<dyn Backend>) -> Self {
        Self {
            backend,
            first_step: AtomicUsize::new(FIRST_STEP),
        }
    }

    pub(crate) async fn execute(&self, batch: Batch) -> Answers {
        RESERVATION.get().execute(batch).await
    }

    pub(crate) async fn scan(&self, start: &[u8], records_max: u32) -> Answers {
        RESERVATION.get().scan(start, records_max).await
    }
}
