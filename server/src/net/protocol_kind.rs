//! The protocols that a server speaks with its clients.

use batchkv_security::ListenerKind;

/// A protocol of a server's clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProtocolKind {
    /// The protocol of batchkv's own library and programs.
    Native,
    /// The protocol of Redis' clients, see `resp`.
    #[cfg(feature = "resp")]
    Resp,
    /// The same protocol, on a listener that is only a sentinel. It names the listener for [`Resp`](Self::Resp), which the server
    /// must have. The listeners of both kinds need different port numbers, even on different IP addresses.
    #[cfg(feature = "resp")]
    Sentinel,
    /// HTTP/1.1.
    #[cfg(feature = "gateway")]
    Http,
    /// gRPC.
    #[cfg(feature = "gateway")]
    Grpc {
        /// Whether clients may ask for a description of the services.
        has_reflection: bool,
    },
}

impl ProtocolKind {
    pub(crate) fn listener_kind(self) -> ListenerKind {
        match self {
            #[cfg(feature = "gateway")]
            Self::Http => ListenerKind::Http,
            #[cfg(feature = "gateway")]
            Self::Grpc { .. } => ListenerKind::Grpc,
            _ => ListenerKind::Clients,
        }
    }
}
