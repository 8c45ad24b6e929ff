//! [`run`] and its variants: they start the server's threads, accept connections, and return the final counters.

#[cfg(feature = "cluster")]
mod container_memory;
pub(crate) mod durable;
pub(crate) mod handle;
#[cfg(feature = "cluster")]
mod host_load;
#[cfg(feature = "cluster")]
pub(crate) mod member;
mod memory_engine;
mod startup;

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

use batchkv_protocol::Status;
use batchkv_store::{Engine, Exportable};
use batchkv_telemetry::steady_clock::unix_time;
use batchkv_telemetry::{machine, memory_bytes, threads_cpu};
use tokio::sync::watch;

use crate::budget::Budget;
use crate::budget::buffers::OutputBuffers;
use crate::budget::connection_limit::ConnectionLimit;
use crate::config::Config;
use crate::executor::shared_map::SharedMap;
use crate::executor::sweeper::Sweeper;
use crate::executor::{Executor, ImmediateExecutor};
use crate::native::handshake::StatusDetails;
use crate::native::session::ServerIdentity;
use crate::net::accept::Acceptor;
use crate::net::connection::ThreadContext;
use crate::net::dyn_executor::DynExecutor;
use crate::net::listeners::Listeners;
use crate::net::threads::{ConnectionThread, THREAD_NAME};
use crate::observer::Observer;
use crate::service::handle::Handle;
use crate::service::startup::{Server, Service, Startup};
use crate::stats::{Snapshot, Stats};

/// Serves connections of `listeners` until `shutdown` is ready. The server then accepts no more connections, and
/// answers the frames that it has read, within [`DRAIN_TIME_MAX`](batchkv_protocol::limits::DRAIN_TIME_MAX). It
/// returns the final counters. `started` is called once, when connections are accepted.
///
/// # Errors
/// When the threads or the listener cannot be set up.
pub async fn run(
    config: Config,
    listeners: impl Into<Listeners>,
    started: impl FnOnce(Handle),
    shutdown: impl Future<Output = ()>,
) -> io::Result<Snapshot> {
    InMemory
        .run(Startup::new(config, listeners, started, shutdown))
        .await
}

/// A server outside a cluster, without a data directory.
struct InMemory;

impl Service for InMemory {
    type Totals = Snapshot;
    type Error = io::Error;

    const ADMITS_PUTS: bool = false;

    fn run(self, startup: Startup<'_>) -> Server<'_, Self> {
        startup.start(self)
    }

    async fn serve<E: Exportable>(
        self,
        startup: Startup<'_>,
        engine: impl Fn(u32) -> E,
    ) -> io::Result<Snapshot> {
        let config = startup.config;
        let engine = engine(config.map.partitioning().partitions());
        let server_index = config.server_index;
        let max_bytes = config.max_memory_bytes;
        let evictor = config.evictor();
        let executor = |map| {
            ImmediateExecutor::new(engine, map, server_index)
                .within(max_bytes)
                .listing()
                .evicting(evictor)
        };
        serve_with(
            config,
            executor,
            startup.listeners,
            startup.started,
            startup.shutdown,
        )
        .await
    }
}

/// [`run`] with an engine that the caller provides.
///
/// # Errors
/// As [`run`].
pub async fn serve<E: Engine>(
    config: Config,
    engine: E,
    listeners: impl Into<Listeners>,
    started: impl FnOnce(Handle),
    shutdown: impl Future<Output = ()>,
) -> io::Result<Snapshot> {
    let server_index = config.server_index;
    let max_bytes = config.max_memory_bytes;
    let executor = |map| ImmediateExecutor::new(engine, map, server_index).within(max_bytes);
    serve_with(config, executor, listeners, started, shutdown).await
}

/// [`run`] with an executor that the caller provides. It is built from the map that the server sends to clients.
///
/// # Errors
/// As [`run`].
pub async fn serve_with<X: Executor>(
    config: Config,
    executor: impl FnOnce(Arc<SharedMap>) -> X,
    listeners: impl Into<Listeners>,
    started: impl FnOnce(Handle),
    shutdown: impl Future<Output = ()>,
) -> io::Result<Snapshot> {
    let map = Arc::new(SharedMap::new(&config.map, config.addresses.clone()));
    let executor = Arc::new(executor(map.clone()));
    let mut sweeper = Sweeper::start(executor.clone(), config.map.partitioning().partitions())?;
    let stats = Arc::new(Stats::new(config.threads));
    let budget = Arc::new(budget(&config, &*executor));
    let observer = Observer::new(executor.clone(), stats.clone(), budget.clone());
    let executor: Arc<dyn DynExecutor<Resumption = X::Resumption>> = executor;
    let identity = Arc::new(identity(&config, &map, observer.clone()));
    let listeners: Listeners = listeners.into();
    #[cfg(feature = "resp")]
    let redis_state = crate::net::redis::server_state(&config, &listeners, executor.member())?;
    let Listeners {
        sockets,
        access,
        starting,
        ..
    } = listeners;
    drop(starting);
    #[cfg(feature = "dispatch")]
    let dispatcher = dispatcher(
        &config,
        &executor,
        (&sockets[0].1, &access),
        &stats,
        &budget,
    )?;
    let (stop, stopped) = watch::channel(false);
    #[cfg(feature = "gateway")]
    let (gateway, shutdown) = crate::net::gateway::start(
        (dispatcher.clone(), observer.clone()),
        &sockets,
        config.idle_timeout,
        shutdown,
    );
    let context = |thread| ThreadContext {
        access: access.clone(),
        executor: executor.clone(),
        #[cfg(feature = "dispatch")]
        dispatcher: dispatcher.clone(),
        interruptions: executor.member().map(|member| member.interruptions()),
        identity: identity.clone(),
        stats: stats.clone(),
        thread,
        budget: budget.clone(),
        native_buffers: OutputBuffers::default(),
        #[cfg(feature = "resp")]
        redis_buffers: OutputBuffers::default(),
        #[cfg(feature = "resp")]
        redis_state: redis_state.clone(),
        scratch: Cell::default(),
        time_limit: config.idle_timeout,
        shutdown: stopped.clone(),
        map_changes: watch::Sender::new(()),
        #[cfg(feature = "gateway")]
        gateway: gateway.clone(),
    };
    let threads = (0..config.threads).map(|thread| ConnectionThread::start(context(thread)));
    let threads = threads.collect::<io::Result<Vec<_>>>()?;
    let limit = ConnectionLimit {
        clients_max: config.max_connections,
        has_reserve: executor.is_member(),
    };
    let acceptors = { sockets.into_iter() }
        .map(|listener| Acceptor::new(listener, &threads, &stats, limit, &access))
        .collect::<io::Result<Vec<_>>>()?;
    started(Handle::new(observer.clone(), map));
    accept_until(acceptors, shutdown).await;
    stop.send_replace(true);
    let mut panics = sweeper.stop();
    for thread in threads {
        panics += thread.join().await;
    }
    Ok(Snapshot {
        panics,
        ..observer.snapshot()
    })
}

/// The way in for the other protocols. `native` accepts native clients.
#[cfg(feature = "dispatch")]
fn dispatcher<X: DynExecutor + ?Sized>(
    config: &Config,
    executor: &Arc<X>,
    (native, access): (&std::net::TcpListener, &batchkv_security::AccessControl),
    stats: &Arc<Stats>,
    budget: &Arc<Budget>,
) -> io::Result<Arc<crate::dispatch::Dispatcher<X>>> {
    let (address, stats) = (
        crate::net::listeners::local_address(native.local_addr()?),
        stats.clone(),
    );
    let count = move |counters, ruled_out| {
        stats.thread(0).add(&crate::stats::ConnectionDelta {
            counters,
            ruled_out,
            ..Default::default()
        });
    };
    Ok(crate::dispatch::Dispatcher::new(
        executor.clone(),
        config.map.partitioning(),
        address.to_string(),
        access.clone(),
        Arc::clone(budget),
        count,
    ))
}

fn budget(config: &Config, executor: &(impl DynExecutor + ?Sized)) -> Budget {
    let has_engine_files = executor.records().is_some_and(|it| it.on_disk().is_some());
    Budget::new(config.buffer_bytes_max)
        .beside_records(config.max_memory_bytes)
        .beside_engine_files(has_engine_files)
}

/// The description of this server that clients receive.
fn identity(config: &Config, map: &Arc<SharedMap>, observer: Observer) -> ServerIdentity {
    let description = config.description.clone();
    ServerIdentity {
        server_index: config.server_index,
        threads: config.threads as u32,
        map: Arc::clone(map),
        status,
        memory_bytes: match config.engine.is_in_memory() {
            true => memory_bytes(),
            false => 0,
        },
        max_memory_bytes: config.max_memory_bytes,
        details: Some(StatusDetails(Box::new(move || {
            observer.details(&description)
        }))),
        clock: Instant::now,
    }
}

/// Accepts connections on all listeners until `shutdown` is ready, and then closes the listeners.
async fn accept_until(acceptors: Vec<Acceptor<'_>>, shutdown: impl Future<Output = ()>) {
    let mut accepting: Vec<_> = { acceptors.into_iter() }
        .map(|acceptor| Box::pin(acceptor.accept()))
        .collect();
    let accepting = poll_fn(|context| {
        // They never end.
        for accepting in &mut accepting {
            let _ = accepting.as_mut().poll(context);
        }
        Poll::<()>::Pending
    });
    tokio::select! {
        // `shutdown` sets gRPC's health before the first client asks.
        biased;
        () = shutdown => {}
        () = accepting => {}
    }
}

/// The server's present status, for a client's status request.
fn status() -> Status {
    let threads = threads_cpu(THREAD_NAME);
    Status {
        unix_nanos: u64::try_from(unix_time().as_nanos()).unwrap_or(u64::MAX),
        machine: machine(),
        threads_cpu_micros: threads.iter().map(|secs| (secs * 1e6) as u64).collect(),
    }
}
