//! [`run`] and its variants: they start the server's threads, accept connections, and return the final counters.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

use batchkv_protocol::Status;
use batchkv_store::{Dashmap, Engine, Partitioned};
use batchkv_telemetry::kernel_counters::unix_time;
use batchkv_telemetry::{machine, memory_bytes, threads_cpu};
use tokio::sync::watch;

use crate::config::{Config, EngineKind};
use crate::executor::shared_map::SharedMap;
use crate::executor::{Executor, ImmediateExecutor};
use crate::handle::{Handle, Observer};
use crate::native::session::ServerIdentity;
use crate::net::accept::Acceptor;
use crate::net::budget::Budget;
use crate::net::connection::ThreadContext;
use crate::net::connection::protocol::OutputBuffers;
use crate::net::listeners::Listeners;
use crate::net::threads::{ConnectionThread, THREAD_NAME};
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
    run_here(
        config,
        listeners.into(),
        Box::new(started),
        Box::pin(shutdown),
    )
    .await
}

/// The callback that is called when connections are accepted.
pub(crate) type OnStarted<'a> = Box<dyn FnOnce(Handle) + 'a>;
/// A boxed future.
pub(crate) type BoxedFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// [`run`] without type parameters; the other executors have such a function, too. Sessions over both engines are
/// therefore compiled here, once, and not in each program and test that starts a server.
fn run_here<'a>(
    config: Config,
    listeners: Listeners,
    started: OnStarted<'a>,
    shutdown: BoxedFuture<'a, ()>,
) -> BoxedFuture<'a, io::Result<Snapshot>> {
    let partitions = config.map.partitioning().partitions();
    let server_index = config.server_index;
    match config.engine {
        EngineKind::Partitioned => {
            let engine = Partitioned::new(partitions, config.max_memory_bytes);
            let executor = move |map| ImmediateExecutor::new(engine, map, server_index).listing();
            Box::pin(serve_with(config, executor, listeners, started, shutdown))
        }
        EngineKind::Dashmap => {
            let engine = Dashmap::new(partitions, config.max_memory_bytes);
            let executor = move |map| ImmediateExecutor::new(engine, map, server_index).listing();
            Box::pin(serve_with(config, executor, listeners, started, shutdown))
        }
        #[cfg(feature = "lsm")]
        EngineKind::Lsm(_) => Box::pin(std::future::ready(Err(needs_directory()))),
    }
}

/// The error for the engine `lsm` where it cannot serve.
#[cfg(feature = "lsm")]
pub(crate) fn needs_directory() -> io::Error {
    let reason = "the engine lsm serves a data directory outside a cluster";
    io::Error::new(io::ErrorKind::Unsupported, reason)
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
    let executor = |map| ImmediateExecutor::new(engine, map, server_index);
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
    let stats = Arc::new(Stats::new(config.threads));
    let budget = Arc::new(Budget::new(config.buffer_bytes_max));
    let observer = Observer {
        stats: stats.clone(),
        usage: {
            let executor = executor.clone();
            Arc::new(move || executor.usage())
        },
        budget: budget.clone(),
        cluster: None,
        is_ready: None,
    };
    let identity = Arc::new(identity(&config, &map));
    let Listeners { sockets, access } = listeners.into();
    #[cfg(feature = "resp")]
    let resp = crate::resp::ThreadState::for_threads(
        executor.admin_api().is_some(),
        &sockets[0].1,
        &access,
    )?;
    let (stop, stopped) = watch::channel(false);
    let context = |thread| ThreadContext {
        access: access.clone(),
        executor: executor.clone(),
        identity: identity.clone(),
        stats: stats.clone(),
        thread,
        budget: budget.clone(),
        native_buffers: OutputBuffers::default(),
        #[cfg(feature = "resp")]
        resp: resp(),
        scratch: Cell::default(),
        time_limit: config.idle_timeout,
        shutdown: stopped.clone(),
    };
    let threads = (0..config.threads).map(|thread| ConnectionThread::start(context(thread)));
    let threads = threads.collect::<io::Result<Vec<_>>>()?;
    let acceptors = { sockets.into_iter() }
        .map(|listener| Acceptor::new(listener, &threads, &stats, config.max_connections, &access))
        .collect::<io::Result<Vec<_>>>()?;
    let details = Arc::clone(&identity.details);
    started(Handle::new(observer.clone(), map, details));
    accept_until(acceptors, shutdown).await;
    stop.send_replace(true);
    let mut panics = 0;
    for thread in threads {
        panics += thread.join().await;
    }
    Ok(Snapshot {
        panics,
        ..observer.snapshot()
    })
}

/// What the server tells its clients of itself.
fn identity(config: &Config, map: &Arc<SharedMap>) -> ServerIdentity {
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
        details: Arc::default(),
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
