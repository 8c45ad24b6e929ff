//! The threads that serve connections. Each has its own runtime.
//!
//! The threads share the engine, the partition map, the memory budget and the counters. Outside the engine they rarely write to these:
//!
//! - They write the budget when a socket is full or a value is long, and the gateway's budget once per HTTP or gRPC request.
//! - Scripts and transactions share the lock of the key queues.
//! - With `--data-dir` they also share the key locks and the log.

use std::rc::Rc;
use std::{io, mem};

use batchkv_protocol::limits::DRAIN_TIME_MAX;
use tokio::runtime;
use tokio::sync::{mpsc, watch};
use tokio::task::LocalSet;

use crate::native::session::Session;
use crate::net::admission::{AcceptedConnection, admit};
use crate::net::connection::protocol::Protocol;
use crate::net::connection::{self, ThreadContext};
use crate::net::dyn_executor::DynExecutor;
use crate::net::protocol_kind::ProtocolKind;

/// The prefix of the names of threads that serve connections.
pub(crate) const THREAD_NAME: &str = "server-";

/// One of these threads.
pub(crate) struct ConnectionThread {
    accepted: mpsc::UnboundedSender<AcceptedConnection>,
    handle: std::thread::JoinHandle<u64>,
}

impl ConnectionThread {
    pub(crate) fn start<X: DynExecutor + ?Sized>(context: ThreadContext<X>) -> io::Result<Self> {
        let (accepted, inbox) = mpsc::unbounded_channel();
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let handle = std::thread::Builder::new()
            .name(format!("{THREAD_NAME}{}", context.thread))
            .spawn(move || {
                let tasks = LocalSet::new();
                // This loop is a task, because `block_on` polls its own future whenever any connection wakes.
                let serving = tasks.spawn_local(serve_connections(context, inbox));
                let ended = tasks.block_on(&runtime, serving);
                // The result is the number of panics. If the loop itself has panicked, that is one.
                ended.unwrap_or(1)
            })?;
        Ok(Self { accepted, handle })
    }

    /// Passes a connection to the thread. If the thread has ended, the connection is closed.
    pub(crate) fn assign(&self, accepted: AcceptedConnection) {
        let _ = self.accepted.send(accepted);
    }

    /// Waits for the thread's end. Returns the number of panics on it.
    pub(crate) async fn join(self) -> u64 {
        drop(self.accepted);
        let joined = tokio::task::spawn_blocking(|| self.handle.join()).await;
        // The thread itself panics only if its runtime does.
        joined.map_or(1, |panics| panics.unwrap_or(1))
    }
}

/// Serves or refuses one connection.
async fn serve<X: DynExecutor + ?Sized, P: Protocol<X>>(
    accepted: AcceptedConnection,
    context: Rc<ThreadContext<X>>,
) {
    match admit(accepted, &context).await {
        Some((stream, Ok((peer, open)))) => {
            connection::serve::<X, P>((stream, peer), open, &context).await
        }
        Some((stream, Err(text))) => connection::refuse::<X, P>(stream, &context, &text).await,
        None => {}
    }
}

/// Serves the connections from `inbox` until the server stops. Returns the number of connections that ended in a
/// panic. A panic is a fault of the server and affects no other connection.
async fn serve_connections<X: DynExecutor + ?Sized>(
    mut context: ThreadContext<X>,
    mut inbox: mpsc::UnboundedReceiver<AcceptedConnection>,
) -> u64 {
    // Connections register with these two signals. The thread relays them, so that it shares no lock for that.
    let mut map_changes = context.identity.map.subscribe();
    let (stop, own_shutdown) = watch::channel(false);
    let mut shutdown = mem::replace(&mut context.shutdown, own_shutdown);
    let context = Rc::new(context);
    let mut connections = tokio::task::JoinSet::new();
    let mut panics = 0;
    loop {
        let accepted = tokio::select! {
            accepted = inbox.recv() => accepted,
            Some(ended) = connections.join_next() => {
                panics += u64::from(ended.is_err());
                continue;
            }
            Ok(()) = map_changes.changed() => {
                context.map_changes.send_replace(());
                continue;
            }
            _ = shutdown.wait_for(|stop| *stop) => break,
        };
        let Some(accepted) = accepted else {
            break;
        };
        let context = context.clone();
        match accepted.protocol {
            #[cfg(feature = "gateway")]
            ProtocolKind::Http | ProtocolKind::Grpc { .. } => {
                connections.spawn_local(crate::net::gateway::serve(accepted, context))
            }
            ProtocolKind::Native => {
                connections.spawn_local(serve::<X, Session<X::Resumption>>(accepted, context))
            }
            #[cfg(feature = "resp")]
            ProtocolKind::Resp | ProtocolKind::Sentinel => {
                connections.spawn_local(serve::<X, crate::resp::Session<X>>(accepted, context))
            }
        };
    }
    stop.send_replace(true);
    let drained = async {
        while let Some(ended) = connections.join_next().await {
            panics += u64::from(ended.is_err());
        }
    };
    // Connections that are unfinished by then are closed. They count as dropped when their `OpenConnection` is
    // dropped.
    let _ = tokio::time::timeout(DRAIN_TIME_MAX, drained).await;
    panics
}
