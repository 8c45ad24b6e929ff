//! The handle of one connection: it takes requests, and its [`IoTask`](crate::net::io_task::IoTask) sends them.

use crate::error::{ConnectionError, Loss};
use crate::wire::pipelined_request::{LostRequest, PipelinedRequest};
use batchkv_protocol::control::FEATURE_STATUS;
use batchkv_protocol::{
    Counters, DetailedStatus, FullStatus, PartitionMap, References, ServerHello,
};
use std::collections::VecDeque;
use std::fmt;
use std::ops::{AddAssign, Sub};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;
use tokio::sync::oneshot;

/// A connection to one server, made by [`open`](crate::net::connect::open).
///
/// The client sends requests in the order of submission. At most
/// [`REQUESTS_UNANSWERED_MAX`](batchkv_protocol::limits::REQUESTS_UNANSWERED_MAX) are unanswered at a time; later ones wait
/// in a queue. The queue has no limit, so the caller must limit its requests in flight.
/// When the handle is dropped, submitted requests still finish; then the connection closes.
pub struct Connection<X: PipelinedRequest> {
    shared: Arc<ConnectionShared<X>>,
}

/// Bytes that a connection has moved, including both hellos.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes written to the socket.
    pub bytes_sent: u64,
    /// Bytes read from the socket.
    pub bytes_received: u64,
    /// Answers that came as references, and the bytes that this saved.
    pub references: References,
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.bytes_sent += other.bytes_sent;
        self.bytes_received += other.bytes_received;
        self.references += other.references;
    }
}

impl Sub for Traffic {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            bytes_sent: self.bytes_sent - earlier.bytes_sent,
            bytes_received: self.bytes_received - earlier.bytes_received,
            references: self.references - earlier.references,
        }
    }
}

/// Both sides' counts over the whole life of a connection. They are equal unless one side miscounts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FinalCounts {
    /// Operations that the server counted.
    pub served: Counters,
    /// Answers that this client counted.
    pub answered: Counters,
}

impl AddAssign for FinalCounts {
    fn add_assign(&mut self, other: Self) {
        self.served += other.served;
        self.answered += other.answered;
    }
}

/// State shared by the handle and the [`IoTask`](crate::net::io_task::IoTask). The lock is held only to move a few values per
/// request, and never while a method of a request runs.
pub(crate) struct ConnectionShared<X> {
    pub(crate) address: String,
    pub(crate) hello: ServerHello,
    map: PartitionMap,
    state: Mutex<ConnectionState<X>>,
}

pub(crate) struct ConnectionState<X> {
    pub(crate) submitted: VecDeque<X>,
    /// Callers that wait for a status for which the client has not asked yet.
    pub(crate) asking: Vec<oneshot::Sender<DetailedStatus>>,
    /// Wakes the I/O task. It is taken out when it is used.
    pub(crate) io_task: Option<Waker>,
    pub(crate) stop: CloseMode,
    /// Set when the connection accepts no more requests.
    pub(crate) end: Option<Arc<ConnectionError>>,
    pub(crate) traffic: Traffic,
    pub(crate) answered: Counters,
}

/// What the I/O task does after every submitted request is answered.
pub(crate) enum CloseMode {
    /// Continue.
    No,
    /// Close: the handle was dropped.
    Quietly,
    /// Ask for the server's counters, send them to the waiting caller, and close.
    Counted(oneshot::Sender<FinalCounts>),
    /// Abort now; unanswered requests are lost.
    Abandoned,
}

impl<X> ConnectionShared<X> {
    pub(crate) fn new(
        address: String,
        hello: ServerHello,
        map: PartitionMap,
        traffic: Traffic,
    ) -> Self {
        let state = ConnectionState {
            submitted: VecDeque::new(),
            asking: Vec::new(),
            io_task: None,
            stop: CloseMode::No,
            end: None,
            traffic,
            answered: Counters::default(),
        };
        Self {
            address,
            hello,
            map,
            state: Mutex::new(state),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, ConnectionState<X>> {
        self.state
            .lock()
            .expect("nothing panics while it holds the lock")
    }

    pub(crate) fn error(&self, loss: Loss) -> Arc<ConnectionError> {
        let address = self.address.clone();
        Arc::new(ConnectionError { address, loss })
    }
}

impl<X: PipelinedRequest> Connection<X> {
    pub(crate) fn new(shared: Arc<ConnectionShared<X>>) -> Self {
        Self { shared }
    }

    /// Submits a request. Its [`ended`](PipelinedRequest::ended) is called exactly once. If the connection is closed or lost,
    /// that happens at once, and the request counts as not sent.
    ///
    /// # Panics
    /// When the number of operations is not allowed, which is a bug of the program.
    pub fn submit(&self, exchange: X) {
        crate::wire::session::check_operations(exchange.operations());
        let mut state = self.shared.state();
        if let Some(cause) = state.end.clone() {
            drop(state);
            exchange.ended(Err(LostRequest {
                sent: 0,
                answered: 0,
                cause,
            }));
            return;
        }
        state.submitted.push_back(exchange);
        wake_io_task(state);
    }

    /// Closes the connection after every request submitted before is answered. Returns the counts of both sides. Requests
    /// submitted later are not sent.
    ///
    /// # Errors
    /// When the connection was lost before, or is already closed.
    pub async fn close(&self) -> Result<FinalCounts, Arc<ConnectionError>> {
        let (sender, receiver) = oneshot::channel();
        self.stop(CloseMode::Counted(sender))?;
        receiver.await.map_err(|_| self.end_cause())
    }

    /// Aborts the connection now; unanswered requests end as lost. Use it if the caller knows a better server for them.
    pub(crate) fn abandon(&self) {
        let mut state = self.shared.state();
        if state.end.is_none() {
            state.stop = CloseMode::Abandoned;
            wake_io_task(state);
        }
    }

    /// Asks for the server's status. The answer comes between the answers to requests. `None` if the server does not support
    /// the question, or if the client did not [enable](crate::net::connect::ConnectOptions::status) it.
    ///
    /// # Errors
    /// When the connection is lost or closed before the status comes.
    pub async fn status(&self) -> Result<Option<FullStatus>, Arc<ConnectionError>> {
        let status = self.detailed_status().await?;
        Ok(status.map(|status| status.full))
    }

    /// As [`status`](Self::status), with what else the server tells: its counters, settings and cluster. They are empty if it
    /// does not.
    ///
    /// # Errors
    /// When the connection is lost or closed before the status comes.
    pub async fn detailed_status(&self) -> Result<Option<DetailedStatus>, Arc<ConnectionError>> {
        if self.shared.hello.features & FEATURE_STATUS == 0 {
            return Ok(None);
        }
        let (sender, receiver) = oneshot::channel();
        self.ask_status(sender)?;
        receiver.await.map(Some).map_err(|_| self.end_cause())
    }

    fn ask_status(
        &self,
        sender: oneshot::Sender<DetailedStatus>,
    ) -> Result<(), Arc<ConnectionError>> {
        let mut state = self.shared.state();
        if let Some(cause) = &state.end {
            return Err(Arc::clone(cause));
        }
        state.asking.push(sender);
        wake_io_task(state);
        Ok(())
    }

    fn stop(&self, stop: CloseMode) -> Result<(), Arc<ConnectionError>> {
        let mut state = self.shared.state();
        if let Some(cause) = &state.end {
            return Err(Arc::clone(cause));
        }
        state.stop = stop;
        state.end = Some(self.shared.error(Loss::ClosedHere));
        wake_io_task(state);
        Ok(())
    }

    /// Why the connection accepts no more requests.
    fn end_cause(&self) -> Arc<ConnectionError> {
        let end = self.shared.state().end.clone();
        end.unwrap_or_else(|| self.shared.error(Loss::Dropped))
    }

    /// The server's address, as the caller wrote it.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.shared.address
    }

    /// The server's hello.
    #[must_use]
    pub fn hello(&self) -> &ServerHello {
        &self.shared.hello
    }

    /// The server's partition map.
    #[must_use]
    pub fn map(&self) -> &PartitionMap {
        &self.shared.map
    }

    /// Bytes moved so far.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        self.shared.state().traffic
    }

    /// Number of operations answered so far, by the same rules as the server's counters.
    #[must_use]
    pub fn answered(&self) -> Counters {
        self.shared.state().answered
    }

    /// Why the connection accepts no more requests, or `None` while it does.
    #[must_use]
    pub fn lost(&self) -> Option<Arc<ConnectionError>> {
        self.shared.state().end.clone()
    }
}

/// Wakes the I/O task after releasing the lock.
fn wake_io_task<X>(mut state: MutexGuard<'_, ConnectionState<X>>) {
    let io_task = state.io_task.take();
    drop(state);
    if let Some(io_task) = io_task {
        io_task.wake();
    }
}

impl<X: PipelinedRequest> Drop for Connection<X> {
    fn drop(&mut self) {
        // An error means that the connection is already over.
        let _ = self.stop(CloseMode::Quietly);
    }
}

impl<X: PipelinedRequest> fmt::Debug for Connection<X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("address", &self.shared.address)
            .field("lost", &self.lost())
            .finish_non_exhaustive()
    }
}
