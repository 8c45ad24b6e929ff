//! Turns the clients of Redis, HTTP and gRPC away while the server reads its data directory, or waits for its cluster.
//!
//! The ports are bound before that, so that a port in use stops the start at once. Without an answer, a client or a load balancer
//! would wait for its timeout, although it could try another server.

use std::io;
use std::net::TcpListener;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use batchkv_security::AccessControl;
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::protocol_kind::ProtocolKind;
use super::refusal::refuse;

const REASON: &str =
    "the server is starting: it reads its data directory, or waits for its cluster";
/// The time that a client has for its handshake, and for reading the reason.
const REFUSAL_TIME: Duration = Duration::from_secs(2);
/// Most clients of one port that are being refused. They must leave file descriptors for the start.
const REFUSALS_MAX: usize = 64;
const RETRY_TIME: Duration = Duration::from_millis(50);

/// A thread that refuses connections until this is dropped. The start may block its own thread for long.
#[derive(Debug)]
pub(crate) struct StartingResponder(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl StartingResponder {
    pub(super) fn start(
        sockets: &[(ProtocolKind, TcpListener)],
        access: &AccessControl,
    ) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        for (protocol, listener) in sockets {
            listener.set_nonblocking(true)?;
            let _context = runtime.enter();
            let listener = tokio::net::TcpListener::from_std(listener.try_clone()?)?;
            runtime.spawn(refuse_all(*protocol, listener, access.clone()));
        }
        let (stop, stopped) = oneshot::channel();
        let thread = thread::Builder::new().name("starting".to_owned());
        let thread = thread.spawn(move || _ = runtime.block_on(stopped))?;
        Ok(Self(Some((stop, thread))))
    }
}

impl Drop for StartingResponder {
    /// Waits for the thread, so that it takes no connection from the server.
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            // A panic has printed its message.
            let _panicked = thread.join();
        }
    }
}

async fn refuse_all(
    protocol: ProtocolKind,
    listener: tokio::net::TcpListener,
    access: AccessControl,
) {
    let mut refusals = JoinSet::new();
    loop {
        if refusals.len() == REFUSALS_MAX {
            refusals.join_next().await;
        }
        match listener.accept().await {
            Ok((stream, _)) => {
                _ = refusals.spawn(timeout(
                    REFUSAL_TIME,
                    refuse_one(stream, protocol, access.clone()),
                ))
            }
            Err(error) => {
                tracing::debug!("a connection could not be accepted: {error}");
                sleep(RETRY_TIME).await;
            }
        }
    }
}

async fn refuse_one(
    stream: TcpStream,
    protocol: ProtocolKind,
    access: AccessControl,
) -> io::Result<()> {
    match protocol {
        #[cfg(feature = "resp")]
        ProtocolKind::Resp => {
            let (stream, _) = access.admit(stream, protocol.listener_kind()).await?;
            super::refusal::send_last(stream, format!("-LOADING {REASON}\r\n").as_bytes()).await
        }
        // Libraries ask the next sentinel after a lost connection, but some of them fail at an error.
        #[cfg(feature = "resp")]
        ProtocolKind::Sentinel => Ok(()),
        _ => refuse(stream, protocol, &access, REASON.to_owned()).await,
    }
}
