//! The settings from which a server's TLS is built: its files, and the kind of each listener.

use std::path::PathBuf;

/// The files by which a server knows itself and others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerFiles {
    /// The server's certificate, followed by those that connect it to the authority, in PEM.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
    /// The certificate of the cluster's own authority. Every certificate that it has signed gives all rights.
    pub ca: PathBuf,
    /// The [users](crate::users); `None`: clients need no token.
    pub users: Option<PathBuf>,
    /// Whether plain connections and clients without a token are let in, too.
    pub is_optional: bool,
}

/// The peers that connect to a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerKind {
    /// Clients of a protocol that TLS does not name.
    Clients,
    /// Clients of HTTP/1.1.
    Http,
    /// Clients of gRPC.
    Grpc,
    /// Other servers, which must show a certificate.
    Peers,
}
