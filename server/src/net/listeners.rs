//! The sockets on which a server accepts connections, one for each protocol that it speaks.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use batchkv_security::{AccessControl, ListenerKind};

pub use crate::net::connection_limit::RESERVED_CONNECTIONS;

/// A protocol of a server's clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProtocolKind {
    /// The protocol of batchkv's own library and programs.
    Native,
    /// The protocol of Redis' clients, see `resp`.
    #[cfg(feature = "resp")]
    Resp,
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

/// The job of a listener. Unlike the released [`ProtocolKind`], it may gain variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PortKind {
    Native,
    #[cfg(feature = "resp")]
    Resp,
    #[cfg(feature = "resp")]
    Sentinel,
    #[cfg(feature = "gateway")]
    Http,
    #[cfg(feature = "gateway")]
    Grpc {
        has_reflection: bool,
    },
}

impl PortKind {
    fn of(protocol: ProtocolKind) -> Self {
        match protocol {
            ProtocolKind::Native => Self::Native,
            #[cfg(feature = "resp")]
            ProtocolKind::Resp => Self::Resp,
            #[cfg(feature = "gateway")]
            ProtocolKind::Http => Self::Http,
            #[cfg(feature = "gateway")]
            ProtocolKind::Grpc { has_reflection } => Self::Grpc { has_reflection },
        }
    }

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

/// The listeners of a server. A single [`TcpListener`] is one for the native protocol.
#[derive(Debug)]
pub struct Listeners {
    pub(crate) sockets: Vec<(PortKind, TcpListener)>,
    pub(crate) access: AccessControl,
    /// Whether Redis' clients get an error for a transaction on several keys.
    pub has_single_key_transactions: bool,
    /// The address that Redis' clients are told in Sentinel mode, as `host:port`. With two listeners for Redis, only the clients of
    /// the second are told it. Port 0 stands for that listener's port.
    pub redis_address: Option<String>,
    /// The same for the listeners that are only sentinels.
    pub sentinel_address: Option<String>,
    /// The name by which clients in Sentinel mode ask for the primary. The default is `batchkv`.
    pub sentinel_name: Option<String>,
    /// The address that a member advertises, if it differs from the one on which it listens.
    #[cfg_attr(not(feature = "resp"), allow(dead_code))]
    pub(crate) member_address: Option<String>,
}

impl Listeners {
    /// The listener for the native protocol, which each server has.
    #[must_use]
    pub fn native(&self) -> &TcpListener {
        &self.sockets[0].1
    }
}

impl From<TcpListener> for Listeners {
    fn from(native: TcpListener) -> Self {
        Self {
            sockets: vec![(PortKind::Native, native)],
            access: AccessControl::default(),
            has_single_key_transactions: false,
            redis_address: None,
            sentinel_address: None,
            sentinel_name: None,
            member_address: None,
        }
    }
}

impl Listeners {
    /// Adds a listener for clients that speak `protocol`.
    #[must_use]
    pub fn and(mut self, protocol: ProtocolKind, listener: TcpListener) -> Self {
        self.sockets.push((PortKind::of(protocol), listener));
        self
    }

    /// Adds a listener that is only a Redis sentinel. It names the listener for [`ProtocolKind::Resp`], which the server must have.
    /// All these listeners need different port numbers, even on different IP addresses.
    #[cfg(feature = "resp")]
    #[must_use]
    pub fn and_sentinel(mut self, listener: TcpListener) -> Self {
        self.sockets.push((PortKind::Sentinel, listener));
        self
    }

    /// Lets `access` decide who may connect. Otherwise everybody may, and may do everything.
    #[must_use]
    pub fn guarded_by(self, access: AccessControl) -> Self {
        Self { access, ..self }
    }
}

/// The address at which a client on this machine reaches a listener that is bound to `bound`.
#[must_use]
pub fn local_address(mut bound: SocketAddr) -> SocketAddr {
    if bound.ip().is_unspecified() {
        bound.set_ip(match bound.is_ipv4() {
            true => Ipv4Addr::LOCALHOST.into(),
            false => Ipv6Addr::LOCALHOST.into(),
        });
    }
    bound
}
