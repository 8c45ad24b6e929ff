//! Lets an accepted connection of any protocol in, or finds the reason to refuse it.

use batchkv_security::{PeerAccess, Rejected, SecureStream};
use tokio::net::TcpStream;

use crate::budget::connection_limit::{OpenConnection, TooManyConnections};
use crate::net::connection::ThreadContext;
use crate::net::protocol_kind::ProtocolKind;
use crate::stats::CloseReason;

/// An accepted connection for the thread that serves it, or refuses it with a reason.
pub(crate) struct AcceptedConnection {
    pub(crate) protocol: ProtocolKind,
    pub(crate) stream: std::net::TcpStream,
    pub(crate) open: Result<OpenConnection, TooManyConnections>,
}

/// The error is the reason for the refused peer.
type Admission = Result<(PeerAccess, OpenConnection), String>;

/// Completes the TLS handshake, if there is one. `None` if the peer cannot be told anything.
pub(crate) async fn admit<X: ?Sized>(
    accepted: AcceptedConnection,
    context: &ThreadContext<X>,
) -> Option<(SecureStream<TcpStream>, Admission)> {
    let stream = TcpStream::from_std(accepted.stream).ok()?;
    let handshake = async {
        let budget = &context.budget;
        let bytes = context
            .access
            .handshake_bytes_max()
            .min(budget.buffer_bytes_max() as usize / 2);
        let _permits = budget.handshakes.acquire_many(bytes as u32).await;
        let mut charge = budget.charge();
        charge.set(bytes);
        let kind = accepted.protocol.listener_kind();
        context.access.admit(stream, kind).await
    };
    let mut shutdown = context.shutdown.clone();
    let admitted = tokio::select! {
        biased;
        admitted = handshake => admitted,
        _ = shutdown.wait_for(|stop| *stop) => return None,
    };
    let plain = match admitted {
        Ok((stream, peer)) => {
            let open = accepted.open.map_err(|refusal| refusal.to_string());
            return Some((stream, open.map(|open| (peer, open))));
        }
        Err(Rejected::Silent) => return None,
        Err(Rejected::Plain(stream)) => Some(SecureStream::plain(stream)),
        Err(Rejected::Handshake(_)) => None,
    };
    context.stats.closed(CloseReason::NotAllowed);
    Some((plain?, Err(Rejected::PLAIN.to_owned())))
}
