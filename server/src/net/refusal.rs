//! Tells a client in its own protocol why the server does not serve it.

use std::io;

use batchkv_protocol::SendBuffer;
use batchkv_security::{AccessControl, SecureStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::native::protocol_error::write_error;
use crate::net::protocol_kind::ProtocolKind;

/// Completes the TLS handshake, if there is one, and sends `text` as an error.
pub(super) async fn refuse(
    stream: TcpStream,
    protocol: ProtocolKind,
    access: &AccessControl,
    text: String,
) -> io::Result<()> {
    let (stream, _) = access.admit(stream, protocol.listener_kind()).await?;
    let error = match protocol {
        #[cfg(feature = "gateway")]
        ProtocolKind::Http | ProtocolKind::Grpc { .. } => {
            batchkv_gateway::refuse(crate::net::gateway::protocol(protocol), stream, text).await;
            return Ok(());
        }
        ProtocolKind::Native => {
            let mut out = SendBuffer::default();
            write_error(&text, &mut out);
            out.pending().to_vec()
        }
        #[cfg(feature = "resp")]
        ProtocolKind::Resp | ProtocolKind::Sentinel => crate::resp::error_line(&text),
    };
    send_last(stream, &error).await
}

/// Sends the bytes, and waits for the peer to close: closing with unread input would destroy them.
pub(super) async fn send_last(mut stream: SecureStream<TcpStream>, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.shutdown().await?;
    let mut discarded = [0; 1024];
    while stream.read(&mut discarded).await? > 0 {}
    Ok(())
}
