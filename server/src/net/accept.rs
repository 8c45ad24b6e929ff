//! The accept loop of a listener: each new connection goes to the thread with the fewest active connections.
//!
//! The server keeps one file descriptor in reserve. When the process may open no more files, the server uses it to
//! accept a connection and send its client an error. Otherwise the client would wait in the listener's queue without
//! an answer.

use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use batchkv_protocol::limits::{SOCKET_SEND_BYTES, SOCKET_UNSENT_BYTES};
use batchkv_security::AccessControl;
use nix::sys::resource::{Resource, getrlimit};
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::budget::connection_limit::{ConnectionLimit, OpenConnection};
use crate::budget::socket_buffer::{prepare_listener, prepare_unscaled_listener};
use crate::net::admission::AcceptedConnection;
use crate::net::keepalive::KEEPALIVE;
use crate::net::protocol_kind::ProtocolKind;
use crate::net::refusal::refuse;
use crate::net::threads::ConnectionThread;
use crate::stats::{CloseReason, Stats};

/// Time between two attempts to accept, if an attempt failed and no client could get an error.
const RETRY_TIME: Duration = Duration::from_millis(50);
/// Time that a client gets to read the error when no file descriptor is left for the next client.
const REJECT_TIME: Duration = Duration::from_millis(200);

/// Length of the queue of connections to accept. The kernel may allow fewer (net.core.somaxconn).
const CONNECTIONS_WAITING_MAX: i32 = 4096;

/// The listener, and the state that new connections need.
pub(crate) struct Acceptor<'a> {
    protocol: ProtocolKind,
    listener: TcpListener,
    threads: &'a [ConnectionThread],
    stats: &'a Arc<Stats>,
    limit: ConnectionLimit,
    access: &'a AccessControl,
    /// A file descriptor to close when no other is left.
    reserve: Option<File>,
    /// The thread that got the previous connection.
    last_thread: usize,
    /// Whether the kernel lets no small window grow beyond 64 KiB.
    lacks_window_scaling: bool,
}

fn reserve() -> Option<File> {
    File::open("/dev/null").ok()
}

impl<'a> Acceptor<'a> {
    pub(crate) fn new(
        (protocol, listener): (ProtocolKind, std::net::TcpListener),
        threads: &'a [ConnectionThread],
        stats: &'a Arc<Stats>,
        limit: ConnectionLimit,
        access: &'a AccessControl,
    ) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        // The standard library sets a queue of 128. If more clients connect at once, the rest waits for a second or
        // longer.
        SockRef::from(&listener).listen(CONNECTIONS_WAITING_MAX)?;
        Ok(Self {
            lacks_window_scaling: prepare_listener(&listener).is_err(),
            protocol,
            listener: TcpListener::from_std(listener)?,
            threads,
            stats,
            limit: ConnectionLimit {
                has_reserve: limit.has_reserve && protocol == ProtocolKind::Native,
                ..limit
            },
            access,
            reserve: reserve(),
            last_thread: threads.len().saturating_sub(1),
        })
    }

    /// Accepts connections until the future is dropped.
    pub(crate) async fn accept(mut self) {
        loop {
            if self.lacks_window_scaling
                && let Err(error) =
                    prepare_unscaled_listener(&self.listener, self.stats.connections())
            {
                tracing::debug!("the receive buffers of new sockets were not prepared: {error}");
            }
            match self.listener.accept().await {
                Ok((stream, peer)) => self.assign(stream, peer.ip().to_canonical()),
                Err(error) => self.failed(&error).await,
            }
        }
    }

    fn assign(&mut self, stream: TcpStream, address: IpAddr) {
        // All of these calls fail only for a socket that is already closed.
        let _ = stream.set_nodelay(true);
        let socket = SockRef::from(&stream);
        let _ = socket.set_send_buffer_size(SOCKET_SEND_BYTES);
        let _ = socket.set_tcp_notsent_lowat(SOCKET_UNSENT_BYTES);
        let _ = socket.set_tcp_keepalive(&KEEPALIVE);
        let Ok(stream) = stream.into_std() else {
            return;
        };
        let index = self.stats.idlest(self.last_thread);
        self.last_thread = index;
        self.threads[index].assign(AcceptedConnection {
            protocol: self.protocol,
            stream,
            open: OpenConnection::admit(self.stats, index, self.limit)
                .map(|it| it.with_address(address)),
        });
    }

    /// Handles a failed accept. If no file descriptor was left, the first client in the queue gets an error.
    async fn failed(&mut self, error: &io::Error) {
        let out_of_descriptors = [nix::libc::EMFILE, nix::libc::ENFILE].map(Some);
        if !out_of_descriptors.contains(&error.raw_os_error()) {
            tracing::warn!("a connection could not be accepted: {error}");
            return sleep(RETRY_TIME).await;
        }
        drop(self.reserve.take());
        match timeout(RETRY_TIME, self.listener.accept()).await {
            Ok(Ok((stream, _))) => {
                self.stats.closed(CloseReason::NoDescriptor);
                // A client that does not read the error in time is disconnected all the same.
                let _ = timeout(REJECT_TIME, self.reject(stream)).await;
            }
            Ok(Err(_)) => sleep(RETRY_TIME).await,
            Err(_) => {}
        }
        self.reserve = reserve();
    }

    async fn reject(&self, stream: TcpStream) -> io::Result<()> {
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft);
        let text = format!(
            "the server has no file descriptor left for a connection: its limit of open files is {files} (ulimit -n)"
        );
        refuse(stream, self.protocol, self.access, text).await
    }
}
