//! The sockets on which a server accepts connections, one for each protocol that it speaks.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use batchkv_security::AccessControl;

use super::protocol_kind::ProtocolKind;
use super::starting::StartingResponder;
pub use crate::budget::connection_limit::RESERVED_CONNECTIONS;

/// The listeners of a server. A single [`TcpListener`] is one for the native protocol.
#[derive(Debug)]
pub struct Listeners {
    pub(crate) sockets: Vec<(ProtocolKind, TcpListener)>,
    pub(crate) access: AccessControl,
    /// The address that a member advertises, if it differs from the one on which it listens.
    #[cfg_attr(not(feature = "resp"), allow(dead_code))]
    pub(crate) member_address: Option<String>,
    pub(crate) starting: Option<StartingResponder>,
}

impl From<TcpListener> for Listeners {
    fn from(native: TcpListener) -> Self {
        Self {
            sockets: vec![(ProtocolKind::Native, native)],
            access: AccessControl::default(),
            member_address: None,
            starting: None,
        }
    }
}

impl Listeners {
    /// The listener for the native protocol, which each server has.
    #[must_use]
    pub fn native(&self) -> &TcpListener {
        &self.sockets[0].1
    }

    /// Adds a listener for clients that speak `protocol`.
    #[must_use]
    pub fn and(mut self, protocol: ProtocolKind, listener: TcpListener) -> Self {
        self.sockets.push((protocol, listener));
        self
    }

    /// Lets `access` decide who may connect. Otherwise everybody may, and may do everything.
    #[must_use]
    pub fn guarded_by(self, access: AccessControl) -> Self {
        Self { access, ..self }
    }

    /// Tells the clients of all protocols but the native one that the server is starting, until it serves them. Call it last.
    ///
    /// # Errors
    /// When no thread or file descriptor is left.
    pub fn answered_while_starting(mut self) -> io::Result<Self> {
        if let [_native, others @ ..] = &self.sockets[..]
            && !others.is_empty()
        {
            self.starting = Some(StartingResponder::start(others, &self.access)?);
        }
        Ok(self)
    }
}

/// The address at which a client on this machine reaches a listener that is bound to `bound`.
#[must_use]
pub(crate) fn local_address(mut bound: SocketAddr) -> SocketAddr {
    if bound.ip().is_unspecified() {
        bound.set_ip(match bound.is_ipv4() {
            true => Ipv4Addr::LOCALHOST.into(),
            false => Ipv6Addr::LOCALHOST.into(),
        });
    }
    bound
}
