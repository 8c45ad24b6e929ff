//! The threads that serve connections. Each has its own runtime.

use std::io;
use std::rc::Rc;

use batchkv_protocol::limits::DRAIN_TIME_MAX;
use batchkv_security::{ListenerKind, Rejected, SecureStream};
use tokio::net::TcpStream;
use tokio::runtime;
use tokio::sync::mpsc;
use tokio::task::LocalSet;

use crate::executor::Executor;
use crate::native::session::Session;
use crate::net::connection::protocol::Protocol;
use crate::net::connection::{self, ThreadContext};
use crate::net::listeners::ProtocolKind;
use crate::stats::{CloseReason, OpenConnection};

/// The prefix of the names of threads that serve connections.
pub(crate) const THREAD_NAME: &str = "server-";

/// An accepted connection for the thread that serves it, or refuses it with a reason.
pub(crate) struct AcceptedConnection {
    pub(crate) protocol: ProtocolKind,
    pub(crate) stream: std::net::TcpStream,
    pub(crate) open: Result<OpenConnection, String>,
}

/// One of these threads.
pub(crate) struct ConnectionThread {
    accepted: mpsc::UnboundedSender<AcceptedConnection>,
    handle: std::thread::JoinHandle<u64>,
}

impl ConnectionThread {
    pub(crate) fn start<X: Executor>(context: ThreadContext<X>) -> io::Result<Self> {
        let (accepted, inbox) = mpsc::unbounded_channel();
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let handle = std::thread::Builder::new()
            .name(format!("{THREAD_NAME}{}", context.thread))
            .spawn(move || LocalSet::new().block_on(&runtime, serve_connections(context, inbox)))?;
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
async fn serve<X: Executor, P: Protocol<X>>(
    AcceptedConnection { stream, open, .. }: AcceptedConnection,
    context: Rc<ThreadContext<X>>,
) {
    let Ok(stream) = TcpStream::from_std(stream) else {
        return;
    };
    let mut handshake = context.budget.charge();
    if !handshake.set(context.access.handshake_bytes_max()) {
        return context.stats.closed(CloseReason::Exhausted);
    }
    let mut shutdown = context.shutdown.clone();
    let admitted = tokio::select! {
        biased;
        admitted = context.access.admit(stream, ListenerKind::Clients) => admitted,
        _ = shutdown.wait_for(|stop| *stop) => return,
    };
    drop(handshake);
    let context = &*context;
    let refuse = |stream, text: String| async move {
        connection::refuse::<X, P>(stream, context, &text).await;
    };
    match (admitted, open) {
        (Ok(admitted), Ok(open)) => connection::serve::<X, P>(admitted, open, context).await,
        (Ok((stream, _)), Err(text)) => refuse(stream, text).await,
        (Err(Rejected::Silent), _) => {}
        (Err(rejected), _open) => {
            context.stats.closed(CloseReason::NotAllowed);
            if let Rejected::Plain(stream) = rejected {
                refuse(SecureStream::plain(stream), Rejected::PLAIN.to_owned()).await;
            }
        }
    }
}

/// Serves the connections from `inbox` until the server stops. Returns the number of connections that ended in a
/// panic. A panic is a fault of the server and affects no other connection.
async fn serve_connections<X: Executor>(
    context: ThreadContext<X>,
    mut inbox: mpsc::UnboundedReceiver<AcceptedConnection>,
) -> u64 {
    let context = Rc::new(context);
    let mut connections = tokio::task::JoinSet::new();
    let mut shutdown = context.shutdown.clone();
    let mut panics = 0;
    loop {
        let accepted = tokio::select! {
            accepted = inbox.recv() => accepted,
            Some(ended) = connections.join_next() => {
                panics += u64::from(ended.is_err());
                continue;
            }
            _ = shutdown.wait_for(|stop| *stop) => break,
        };
        let Some(accepted) = accepted else {
            break;
        };
        let context = context.clone();
        match accepted.protocol {
            ProtocolKind::Native => {
                connections.spawn_local(serve::<X, Session<X::Resumption>>(accepted, context))
            }
            #[cfg(feature = "resp")]
            ProtocolKind::Resp => {
                connections.spawn_local(serve::<X, crate::resp::Session<X>>(accepted, context))
            }
        };
    }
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
