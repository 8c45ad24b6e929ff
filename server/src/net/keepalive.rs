//! Lets the kernel close the connections of peers that have vanished. A peer that is only quiet answers the kernel's probes.
//!
//! The calls here fail only for a socket that is already closed.

use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

/// It closes a connection after two minutes of silence.
pub(super) const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(10))
    .with_retries(6);
/// The kernel takes only whole seconds.
const FAST_KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(1))
    .with_interval(Duration::from_secs(1));
/// The kernel sends no probes while an answer is unacknowledged, so this `TCP_USER_TIMEOUT` covers that case.
/// It also applies to unanswered probes. With this value, the kernel closes the connection when the second probe is due.
const FAST_TIMEOUT: Duration = Duration::from_millis(1500);

/// Closes a connection after two seconds of silence, until it is stopped.
pub(super) struct FastKeepalive {
    usual_timeout: Option<Duration>,
}

impl FastKeepalive {
    #[cold]
    pub(super) fn start(stream: &TcpStream) -> Self {
        let socket = SockRef::from(stream);
        let usual_timeout = socket.tcp_user_timeout().unwrap_or_default();
        let _ = socket.set_tcp_user_timeout(Some(FAST_TIMEOUT));
        let _ = socket.set_tcp_keepalive(&FAST_KEEPALIVE);
        Self { usual_timeout }
    }

    #[cold]
    pub(super) fn stop(self, stream: &TcpStream) {
        let socket = SockRef::from(stream);
        let _ = socket.set_tcp_user_timeout(self.usual_timeout);
        let _ = socket.set_tcp_keepalive(&KEEPALIVE);
    }
}
