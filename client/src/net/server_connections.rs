//! The connections to one server. Each is made again when it is lost.
//!
//! Each connection has its own task, a [`Reconnector`], which moves its bytes. When the connection ends, the task greets the
//! server again after a pause. The pause doubles with each attempt and has random jitter, so that many clients do not
//! reconnect at once. This module resends nothing: requests that were in flight on a lost connection stay lost.

use crate::backoff::Backoff;
use crate::error::{ConnectError, ConnectionError, Loss};
use crate::net::connect::{ConnectOptions, Greeting, greet_that};
use crate::net::connection::{Connection, FinalCounts};
use crate::net::io_task::IoTask;
use crate::routing::routing_table::RoutingTable;
use crate::wire::pipelined_request::PipelinedRequest;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

/// Longest pause before the first attempt to reconnect.
const PAUSE_TIME_MIN: Duration = Duration::from_millis(20);
/// Longest pause before any later attempt.
const PAUSE_TIME_MAX: Duration = Duration::from_secs(1);
/// Time limit of the first attempt, doubled for each further one. A server whose container was restarted has a new address, while
/// its name may still lead to the old one, where nobody answers.
const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(500);

/// The server to connect to, and how.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionTarget {
    /// The server's number.
    pub(crate) server: u32,
    /// The address where the client found the server first.
    pub(crate) seed: String,
    /// The server's address, as far as the client knows.
    pub(crate) address: String,
    pub(crate) options: ConnectOptions,
    pub(crate) routes: Arc<RoutingTable>,
    /// Whether owners may change. A server may then have another map after it reconnects.
    pub(crate) is_dynamic: bool,
}

/// The connections to one server; batches use them in turn.
#[derive(Debug)]
pub(crate) struct ServerConnections<X: PipelinedRequest> {
    slots: Vec<watch::Receiver<ConnectionSlot<X>>>,
    next_index: AtomicUsize,
}

/// The state of one connection.
#[derive(Debug)]
enum ConnectionSlot<X: PipelinedRequest> {
    Up(Arc<Connection<X>>),
    /// The client is reconnecting.
    Down(Arc<ConnectionError>),
    /// The client was closed.
    Closed(Arc<ConnectionError>),
}

impl<X: PipelinedRequest> ServerConnections<X> {
    /// Makes one connection for each item of `greetings`. If an item is `None`, the connection has yet to be made. `spawn` gets
    /// the reconnectors, which end when `closing` is true or its sender is dropped.
    pub(crate) fn start(
        target: &ConnectionTarget,
        greetings: Vec<Option<Greeting>>,
        closing: &watch::Receiver<bool>,
        spawn: fn(Reconnector<X>),
    ) -> Self {
        let keep = |greeting| {
            let (reconnector, slot) = Reconnector::new(target.clone(), greeting, closing.clone());
            spawn(reconnector);
            slot
        };
        Self {
            slots: greetings.into_iter().map(keep).collect(),
            next_index: AtomicUsize::new(0),
        }
    }

    /// The next connection that is up. If none is, the call waits for one until `deadline`.
    pub(crate) async fn connection(
        &self,
        deadline: Instant,
    ) -> Result<Arc<Connection<X>>, Arc<ConnectionError>> {
        let index = self.next_index.fetch_add(1, Ordering::Relaxed);
        if let Some(connection) = self.standing(index) {
            return Ok(connection);
        }
        let mut slot = self.slots[index % self.slots.len()].clone();
        let ready = |slot: &ConnectionSlot<X>| {
            slot.up().is_some() || matches!(slot, ConnectionSlot::Closed(_))
        };
        // A timeout or a dropped reconnector says no more than the slot does.
        let _ = timeout_at(deadline, slot.wait_for(ready)).await;
        let slot = slot.borrow().clone();
        match slot {
            ConnectionSlot::Up(connection) => connection.lost().map_or(Ok(connection), Err),
            ConnectionSlot::Down(cause) | ConnectionSlot::Closed(cause) => Err(cause),
        }
    }

    /// The first connection that is up, from number `index` on.
    pub(crate) fn standing(&self, index: usize) -> Option<Arc<Connection<X>>> {
        let standing = |offset: usize| {
            self.slots[(index + offset) % self.slots.len()]
                .borrow()
                .up()
        };
        (0..self.slots.len()).find_map(standing)
    }

    /// Why no connection is up, or `None` if one is.
    pub(crate) fn failure(&self) -> Option<Arc<ConnectionError>> {
        match self.standing(0) {
            Some(_) => None,
            None => self.slots.last().and_then(|slot| slot.borrow().failure()),
        }
    }

    /// Aborts each connection that is up.
    pub(crate) fn abandon(&self) {
        for slot in &self.slots {
            if let Some(connection) = slot.borrow().up() {
                connection.abandon();
            }
        }
    }

    /// Closes each connection that is up, after every submitted request is answered.
    pub(crate) async fn close(&self) -> Result<FinalCounts, Arc<ConnectionError>> {
        let mut sum = FinalCounts::default();
        let mut first_error = None;
        for slot in &self.slots {
            let slot = slot.borrow().clone();
            let closed = match slot {
                _ if slot.is_never_made() => continue,
                ConnectionSlot::Up(connection) => connection.close().await,
                ConnectionSlot::Down(cause) | ConnectionSlot::Closed(cause) => Err(cause),
            };
            match closed {
                Ok(counts) => sum += counts,
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        first_error.map_or(Ok(sum), Err)
    }
}

impl<X: PipelinedRequest> ConnectionSlot<X> {
    /// The connection, if it takes requests.
    fn up(&self) -> Option<Arc<Connection<X>>> {
        match self {
            Self::Up(connection) if connection.lost().is_none() => Some(Arc::clone(connection)),
            _ => None,
        }
    }

    /// Whether the first attempt to connect has not ended. Such a connection has carried nothing, and has lost nothing.
    fn is_never_made(&self) -> bool {
        let failure = self.failure();
        failure.is_some_and(|cause| matches!(cause.loss, Loss::NotMade))
    }

    /// Why the connection takes no requests, or `None` if it does.
    fn failure(&self) -> Option<Arc<ConnectionError>> {
        match self {
            Self::Up(connection) => connection.lost(),
            Self::Down(cause) | Self::Closed(cause) => Some(Arc::clone(cause)),
        }
    }
}

impl<X: PipelinedRequest> Clone for ConnectionSlot<X> {
    fn clone(&self) -> Self {
        match self {
            Self::Up(connection) => Self::Up(Arc::clone(connection)),
            Self::Down(cause) => Self::Down(Arc::clone(cause)),
            Self::Closed(cause) => Self::Closed(Arc::clone(cause)),
        }
    }
}

/// Keeps one connection to a server up: spawn [`keep`](Self::keep).
pub struct Reconnector<X: PipelinedRequest> {
    target: ConnectionTarget,
    slot: watch::Sender<ConnectionSlot<X>>,
    closing: watch::Receiver<bool>,
    io_task: Option<IoTask<X>>,
}

impl<X: PipelinedRequest> Reconnector<X> {
    fn new(
        target: ConnectionTarget,
        greeting: Option<Greeting>,
        closing: watch::Receiver<bool>,
    ) -> (Self, watch::Receiver<ConnectionSlot<X>>) {
        let standing = greeting.map(|greeting| greeting.into_learning(Arc::clone(&target.routes)));
        let (slot, io_task) = match standing {
            Some((connection, io_task)) => {
                (ConnectionSlot::Up(Arc::new(connection)), Some(io_task))
            }
            None => (ConnectionSlot::Down(target.error(Loss::NotMade)), None),
        };
        let (sender, receiver) = watch::channel(slot);
        let reconnector = Self {
            target,
            slot: sender,
            closing,
            io_task,
        };
        (reconnector, receiver)
    }

    /// Moves the connection's bytes, and reconnects when it is lost, until the pool is closed. Needs a tokio runtime with time
    /// and network enabled.
    pub async fn keep(mut self) {
        loop {
            if let Some(io_task) = self.io_task.take()
                && !self.stand(io_task).await
            {
                return;
            }
            let Some(greeting) = self.reach().await else {
                self.set_closed();
                return;
            };
            let routes = Arc::clone(&self.target.routes);
            let (connection, next) = greeting.into_learning(routes);
            self.slot
                .send_replace(ConnectionSlot::Up(Arc::new(connection)));
            self.io_task = Some(next);
        }
    }

    /// Moves bytes until the connection ends. Returns whether to reconnect.
    async fn stand(&mut self, mut io_task: IoTask<X>) -> bool {
        let is_abandoned = tokio::select! {
            () = &mut io_task => None,
            closing = self.closing.wait_for(|closing| *closing) => Some(closing.is_err()),
        };
        match is_abandoned {
            None => return self.lost(),
            // Replacing the slot drops the connection's handle: the connection closes after the submitted requests.
            Some(true) => {
                self.set_closed();
                io_task.await;
            }
            Some(false) => {
                io_task.await;
                self.set_closed();
            }
        }
        false
    }

    fn set_closed(&self) {
        let cause = self.target.error(match self.slot.borrow().is_never_made() {
            true => Loss::NotMade,
            false => Loss::ClosedHere,
        });
        self.slot.send_replace(ConnectionSlot::Closed(cause));
    }

    /// Records why the connection has ended. Returns whether to reconnect.
    fn lost(&self) -> bool {
        let lost = match &*self.slot.borrow() {
            ConnectionSlot::Up(connection) => connection.lost(),
            ConnectionSlot::Down(cause) | ConnectionSlot::Closed(cause) => Some(Arc::clone(cause)),
        };
        let cause = lost.unwrap_or_else(|| self.target.error(Loss::Dropped));
        let is_closed = matches!(cause.loss, Loss::ClosedHere);
        self.slot.send_replace(match is_closed {
            true => ConnectionSlot::Closed(cause),
            false => ConnectionSlot::Down(cause),
        });
        !is_closed
    }

    /// Greets the server until the expected server answers. `None` if the client is closed first.
    async fn reach(&mut self) -> Option<Greeting> {
        let first_backoff = || Backoff::new(PAUSE_TIME_MIN, PAUSE_TIME_MAX);
        let (mut backoff, mut attempt_time) = (first_backoff(), ATTEMPT_TIME_MIN);
        let mut attempts = 0;
        let mut known = self.target.routes.addresses(self.target.server);
        self.target.follow(attempts);
        loop {
            let target = &self.target;
            let mut options = target.options.clone();
            options.connect_time = options.connect_time.min(attempt_time);
            let attempt = async {
                sleep(backoff.drawn()).await;
                let is_meant = |greeting: &Greeting| target.check(greeting);
                greet_that(&target.address, &options, is_meant).await
            };
            let reached = tokio::select! {
                reached = attempt => reached,
                address = target.routes.address_but(target.server, &known) => {
                    known.push(address.clone());
                    self.target.address = address;
                    (backoff, attempts) = (first_backoff(), 0);
                    continue;
                }
                _ = self.closing.wait_for(|closing| *closing) => return None,
            };
            match reached {
                Ok(greeting) => return Some(greeting),
                Err(error) => {
                    let cause = self.target.error(Loss::NotBack(Arc::new(error)));
                    self.slot.send_replace(ConnectionSlot::Down(cause));
                }
            }
            backoff.grow();
            attempt_time = attempt_time.saturating_mul(2);
            attempts += 1;
            self.target.follow(attempts);
        }
    }
}

impl ConnectionTarget {
    fn error(&self, loss: Loss) -> Arc<ConnectionError> {
        let address = self.address.clone();
        Arc::new(ConnectionError { address, loss })
    }

    /// Selects the address for the next attempt. If the client knows several, it tries them in turn.
    fn follow(&mut self, attempts: usize) {
        let mut addresses = self.routes.addresses(self.server);
        if !addresses.contains(&self.seed) {
            addresses.push(self.seed.clone());
        }
        let index = attempts % addresses.len();
        self.address = addresses.swap_remove(index);
    }

    /// Checks that the expected server has answered.
    fn check(&self, greeting: &Greeting) -> Result<(), ConnectError> {
        let (hello, map) = (greeting.hello(), greeting.map());
        let known = self.routes.live().snapshot();
        let fits = match self.is_dynamic {
            true => map.partitions().len() == known.partitions().len(),
            false => hello.map_fingerprint == known.fingerprint(),
        };
        if hello.server_index == self.server && fits {
            self.routes.hear(map.partitions());
            return Ok(());
        }
        Err(ConnectError::Another {
            address: self.address.clone(),
            meant: self.server,
            found: hello.server_index,
        })
    }
}
