//! The system's services that connections use: sockets and random numbers. With the feature `simulation` the module
//! `system_simulation` replaces this one.

use batchkv_protocol::limits;
use socket2::SockRef;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;

pub(crate) use tokio::net::TcpStream;

/// Looks up the current addresses of `host:port`.
pub(crate) async fn lookup(host: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(tokio::net::lookup_host(host).await?.collect())
}

/// Sets the options of a new socket.
pub(crate) fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    // socket2 has this option only for Linux. Elsewhere the send buffer alone bounds the unsent bytes.
    #[cfg(any(target_os = "linux", target_os = "android"))]
    socket.set_tcp_notsent_lowat(limits::SOCKET_UNSENT_BYTES)?;
    socket.set_send_buffer_size(limits::SOCKET_SEND_BYTES)
}

/// Makes the socket's close a reset. The kernel then discards the undelivered bytes, and does not retransmit them later.
pub(crate) fn discard_at_close(stream: &TcpStream) -> io::Result<()> {
    stream.set_zero_linger()
}

/// A random 64-bit number.
pub(crate) fn random_word() -> u64 {
    RandomState::new().hash_one("client")
}
