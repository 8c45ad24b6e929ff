//! The settings from which a server's TLS is built: its files, and the kind of each listener.

use std::path::PathBuf;

/// The common name of each authority that `batchkv-admin certificates` makes. Such an authority signs only for one cluster.
pub const CLUSTER_AUTHORITY: &str = "batchkv cluster";

/// The files by which a server knows itself and others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerFiles {
    /// The server's certificate, followed by those that connect it to the authority, in PEM.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
    /// The authority that has signed `certificate`. See [`PeerSettings::ca`] for the rights that its certificates give.
    pub ca: PathBuf,
    /// The [users](crate::users); `None`: clients need no token.
    pub users: Option<PathBuf>,
    /// Whether plain connections and clients without a token are let in, too.
    pub is_optional: bool,
}

/// How the servers of a cluster identify each other. By default they use the [`ServerFiles`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerSettings {
    /// The only authority whose certificates give all rights. A server with users takes [`ServerFiles::ca`] in its place only if that
    /// has the name [`CLUSTER_AUTHORITY`].
    pub ca: Option<PathBuf>,
    /// The certificate that the server shows to other servers and to itself, and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Whether the server connects to others or to itself, so that its certificate must be valid for a client, too.
    pub connects: bool,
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
