//! The client's connections to all servers. The pool makes a connection when it is first needed, and again after it is lost.
//! The caller chooses the type of the requests and how the pool's tasks are spawned.

use crate::error::{ConnectionError, Loss};
use crate::net::connect::{ConnectOptions, Greeting};
use crate::net::connection::{Connection, FinalCounts};
pub use crate::net::server_connections::Reconnector;
use crate::net::server_connections::{ConnectionTarget, ServerConnections};
use crate::routing::routing_table::RoutingTable;
use crate::wire::pipelined_request::PipelinedRequest;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// The same number of connections to each server, made when the first is needed. `X` is the type of their requests.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use batchkv_client::internal::connect::{ConnectOptions, greet};
/// use batchkv_client::internal::connection_pool::{ConnectionPool, Reconnector};
/// use batchkv_client::internal::pipelined_request::NoRequest;
/// use batchkv_client::internal::routing_table::RoutingTable;
/// use std::num::NonZeroUsize;
/// use std::sync::Arc;
///
/// let options = ConnectOptions::default();
/// let greeting = greet("127.0.0.1:8080", &options).await?;
/// let routes = Arc::new(RoutingTable::new(greeting.map()));
/// let spawn = |reconnector: Reconnector<NoRequest>| drop(tokio::spawn(reconnector.keep()));
/// let pool = ConnectionPool::new(options, NonZeroUsize::MIN, false, routes, spawn);
/// pool.start("127.0.0.1:8080", vec![Some(greeting)]);
/// assert!(pool.standing(0, 0).is_some());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct ConnectionPool<X: PipelinedRequest> {
    connect: ConnectOptions,
    /// Number of connections to each server.
    each: NonZeroUsize,
    is_dynamic: bool,
    routes: Arc<RoutingTable>,
    /// The connections to each server, by the server's number.
    lines: Mutex<BTreeMap<u32, Arc<ServerConnections<X>>>>,
    /// Tells the reconnectors that the client is closed. They also end when this sender is dropped.
    closing: watch::Sender<bool>,
    spawn: fn(Reconnector<X>),
}

impl<X: PipelinedRequest> ConnectionPool<X> {
    /// A pool of `each` connections per server, which it makes according to `connect`. It finds servers' addresses in `routes`,
    /// and updates `routes` from the maps that servers push. `is_dynamic` says that owners may change. `spawn` must spawn
    /// [`Reconnector::keep`].
    #[must_use]
    pub fn new(
        connect: ConnectOptions,
        each: NonZeroUsize,
        is_dynamic: bool,
        routes: Arc<RoutingTable>,
        spawn: fn(Reconnector<X>),
    ) -> Self {
        Self {
            connect,
            each,
            is_dynamic,
            routes,
            lines: Mutex::default(),
            closing: watch::Sender::new(false),
            spawn,
        }
    }

    /// The owners of partitions and the addresses of servers.
    #[must_use]
    pub fn routes(&self) -> &Arc<RoutingTable> {
        &self.routes
    }

    /// Whether the owners of partitions may change.
    pub(crate) fn is_dynamic(&self) -> bool {
        self.is_dynamic
    }

    fn lines(&self) -> MutexGuard<'_, BTreeMap<u32, Arc<ServerConnections<X>>>> {
        self.lines
            .lock()
            .expect("nothing panics while it holds the lock")
    }

    /// Adds the server at `address`, whose connections use `greetings`, all from that server. The pool then makes the
    /// connections whose greeting is missing.
    pub fn start(&self, address: &str, mut greetings: Vec<Option<Greeting>>) {
        let server = greetings.iter().flatten().next();
        let Some(server) = server.map(|greeting| greeting.hello().server_index) else {
            return;
        };
        greetings.resize_with(greetings.len().max(self.each.get()), || None);
        // If two hosts are the same server, the first is used.
        self.lines().entry(server).or_insert_with(|| {
            let target = self.target(server, address.into());
            let closing = self.closing.subscribe();
            Arc::new(ServerConnections::start(
                &target, greetings, &closing, self.spawn,
            ))
        });
    }

    fn target(&self, server: u32, address: String) -> ConnectionTarget {
        ConnectionTarget {
            server,
            seed: address.clone(),
            address,
            options: self.connect.clone(),
            routes: Arc::clone(&self.routes),
            is_dynamic: self.is_dynamic,
        }
    }

    /// The connections to `server`. If there are none yet, they are made as soon as a map gives the server's address.
    async fn line(
        &self,
        server: u32,
        deadline: Instant,
    ) -> Result<Arc<ServerConnections<X>>, Arc<ConnectionError>> {
        if let Some(line) = self.lines().get(&server) {
            return Ok(Arc::clone(line));
        }
        let address = timeout_at(deadline, self.routes.address(server)).await;
        let address = address.map_err(|_| {
            let address = format!("server {server}");
            let loss = Loss::NoAddress;
            Arc::new(ConnectionError { address, loss })
        })?;
        let missing = (0..self.each.get()).map(|_| None);
        let start = || {
            let target = self.target(server, address);
            let closing = self.closing.subscribe();
            Arc::new(ServerConnections::start(
                &target,
                missing.collect(),
                &closing,
                self.spawn,
            ))
        };
        Ok(Arc::clone(self.lines().entry(server).or_insert_with(start)))
    }

    /// A connection to `server`. If none is up, the call waits for one until `deadline`.
    ///
    /// # Errors
    /// Why no connection is up at the deadline.
    pub async fn connection(
        &self,
        server: u32,
        deadline: Instant,
    ) -> Result<Arc<Connection<X>>, Arc<ConnectionError>> {
        let line = self.line(server, deadline).await?;
        line.connection(deadline).await
    }

    /// A connection to `server` that is up, if there is one. The same `index` gives the same connection while that one is up.
    #[must_use]
    pub fn standing(&self, server: u32, index: usize) -> Option<Arc<Connection<X>>> {
        let line = self.lines().get(&server).cloned()?;
        line.standing(index)
    }

    /// A connection to any server that is up. Different indexes are spread over all servers.
    pub(crate) fn any_standing(&self, index: usize) -> Option<Arc<Connection<X>>> {
        let lines: Vec<_> = self.lines().values().cloned().collect();
        let at = |offset: usize| &lines[(index + offset) % lines.len()];
        (0..lines.len()).find_map(|offset| at(offset).standing(index / lines.len()))
    }

    /// Whether the pool makes no more connections.
    pub(crate) fn is_closed(&self) -> bool {
        *self.closing.borrow()
    }

    /// Waits until the pool makes no more connections.
    pub(crate) async fn closed(&self) {
        // The sender lives as long as `self`.
        let _ = self.closing.subscribe().wait_for(|closing| *closing).await;
    }

    /// Aborts all connections, and makes no more.
    pub fn abandon(&self) {
        self.closing.send_replace(true);
        self.lines().values().for_each(|line| line.abandon());
    }

    /// Why this server is out of reach, if it is.
    pub(crate) fn failure(&self, server: u32) -> Option<Arc<ConnectionError>> {
        self.lines().get(&server)?.failure()
    }

    /// Why servers are out of reach: one failure for each, in the order of their numbers.
    pub(crate) fn failures(&self) -> Vec<Arc<ConnectionError>> {
        let lines = self.lines();
        lines.values().filter_map(|line| line.failure()).collect()
    }

    /// See [`Client::close`](crate::Client::close).
    ///
    /// # Errors
    /// The first connection that is lost, or closed before.
    pub async fn close(&self) -> Result<Vec<FinalCounts>, Arc<ConnectionError>> {
        self.closing.send_replace(true);
        let lines: Vec<_> = self.lines().values().cloned().collect();
        let mut counts = Vec::with_capacity(lines.len());
        let mut first_error = None;
        for line in lines {
            match line.close().await {
                Ok(sum) => counts.push(sum),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        first_error.map_or(Ok(counts), Err)
    }
}
