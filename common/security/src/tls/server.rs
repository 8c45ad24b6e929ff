//! The side that accepts connections: its certificates, the authority of its cluster, and its users.

use std::sync::Arc;

use rustls::pki_types::UnixTime;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{ServerConfig, ServerConnection};

use super::client::ClientSide;
use super::identity::{Authority, Chain};
use super::session::{NAMELESS, TlsSession};
use super::users::Users;
use super::{PEER_PROTOCOL, provider};
use crate::file_error::FileError;
use crate::server_settings::{ListenerKind, PeerSettings, ServerFiles};

/// The contents of a server's files.
#[derive(Clone)]
pub(crate) struct ServerSide {
    clients: Arc<ServerConfig>,
    http: Arc<ServerConfig>,
    grpc: Arc<ServerConfig>,
    peers: Arc<ServerConfig>,
    /// For connections to other servers of the cluster.
    pub(crate) to_servers: ClientSide,
    users: Option<Users>,
    /// False if the server has no authority for peers. A client's certificate then proves nothing.
    pub(crate) has_peer_authority: bool,
    /// When the first certificate of the server's chains ends, in seconds since 1970.
    pub(crate) certificate_end: u64,
    /// Faults of the files that lock out only some clients.
    pub(crate) warnings: Vec<FileError>,
}

impl ServerSide {
    pub(crate) fn load(files: &ServerFiles, peers: &PeerSettings) -> Result<Self, FileError> {
        let authority = Authority::read(&files.ca)?;
        let chain = Chain::read(&files.certificate)?;
        let mut certificate_end = chain.check_as_server(&authority)?;
        let for_clients = chain.with_key(&files.key)?;
        let peer_authority = peer_authority(files, peers, &authority)?;
        let has_peer_authority = peer_authority.is_some();
        let peer_authority = peer_authority.unwrap_or(authority);
        let mut for_peers = for_clients.clone();
        if let Some((certificate, key)) = &peers.identity {
            let chain = Chain::read(certificate)?;
            certificate_end = certificate_end.min(check_as_peer(&chain, &peer_authority)?);
            for_peers = chain.with_key(key)?;
        } else if peers.connects {
            let end = check_as_peer(&chain, &peer_authority).map_err(|mut error| {
                error.reason += ". This server connects to itself or to other servers with it: \
                                 --tls-peer-cert, --tls-peer-key and --tls-peer-ca name other files for that";
                error
            })?;
            certificate_end = certificate_end.min(end);
        }
        let config = |is_for_peers: bool, protocol: Option<&[u8]>| {
            let identities = Identities {
                for_clients: if is_for_peers {
                    &for_peers
                } else {
                    &for_clients
                }
                .clone(),
                for_peers: for_peers.clone(),
            };
            let mut config = ServerConfig::builder_with_provider(provider())
                .with_protocol_versions(&[&TLS13])
                .expect("the provider has the ciphers of TLS 1.3")
                .with_client_cert_verifier(peer_authority.client_verifier(is_for_peers)?)
                .with_cert_resolver(Arc::new(identities));
            config.alpn_protocols.extend(protocol.map(<[u8]>::to_vec));
            // Connections are long, so nothing is gained by resuming them.
            config.send_tls13_tickets = 0;
            Ok::<_, FileError>(Arc::new(config))
        };
        let users = files.users.as_deref().map(Users::load).transpose()?;
        Ok(Self {
            clients: config(false, None)?,
            http: config(false, Some(b"http/1.1"))?,
            grpc: config(false, Some(b"h2"))?,
            peers: config(true, None)?,
            to_servers: ClientSide::of_server(&peer_authority, for_peers.clone())?,
            warnings: warnings(files, &chain, certificate_end, users.as_ref()),
            users,
            has_peer_authority,
            certificate_end,
        })
    }

    /// The same certificates, with the users that the file has now.
    pub(crate) fn with_present_users(&self, files: &ServerFiles) -> Result<Self, FileError> {
        let users = files.users.as_deref().map(Users::load).transpose()?;
        Ok(Self {
            users,
            ..self.clone()
        })
    }

    /// A session with a peer that has connected to a listener of this kind.
    pub(crate) fn session(&self, kind: ListenerKind) -> std::io::Result<TlsSession> {
        let config = match kind {
            ListenerKind::Clients => &self.clients,
            ListenerKind::Http => &self.http,
            ListenerKind::Grpc => &self.grpc,
            ListenerKind::Peers => &self.peers,
        };
        let connection = ServerConnection::new(config.clone()).map_err(std::io::Error::other)?;
        Ok(TlsSession::new(connection))
    }

    pub(crate) fn users(&self) -> Option<&Users> {
        self.users.as_ref()
    }
}

/// The authority whose certificates grant all rights, if there is one.
/// `authority` counts only if batchkv-admin has made it, because a company's CA also signs the certificates of strangers.
fn peer_authority<'a>(
    files: &ServerFiles,
    peers: &'a PeerSettings,
    authority: &Authority<'a>,
) -> Result<Option<Authority<'a>>, FileError> {
    if let Some(path) = &peers.ca {
        return Authority::read(path).map(Some);
    }
    // Without users, a client has all rights even without a certificate.
    if files.users.is_none() {
        return Ok(Some(authority.clone()));
    }
    let of_cluster = authority.of_cluster()?;
    if of_cluster.is_none() && (peers.connects || peers.identity.is_some()) {
        let reason = "the members identify each other by certificates that grant all rights, and this CA may also sign for strangers: \
                      name the cluster's own CA in --tls-peer-ca. That may be this file, if its CA signs for nothing else";
        return Err(FileError::new(authority.path, reason));
    }
    Ok(of_cluster)
}

/// Peers both accept connections and open them. Returns the chain's end.
fn check_as_peer(chain: &Chain<'_>, authority: &Authority<'_>) -> Result<u64, FileError> {
    chain.check_as_client(authority)?;
    chain.check_as_server(authority)
}

fn warnings(
    files: &ServerFiles,
    chain: &Chain<'_>,
    certificate_end: u64,
    users: Option<&Users>,
) -> Vec<FileError> {
    let expired = "a certificate in this file or its authority has expired, and some clients refuse that: renew it";
    let no_users = "there is no user in this file, so every token is refused: `batchkv-admin user add` adds one";
    let has_expired = certificate_end < UnixTime::now().as_secs();
    let is_empty = users.is_some_and(|users| users.iter().next().is_none());
    let found = [
        (chain.is_nameless(), Some(&files.certificate), NAMELESS),
        (has_expired, Some(&files.certificate), expired),
        (is_empty, files.users.as_ref(), no_users),
    ];
    let found = found.into_iter().filter(|(applies, ..)| *applies);
    let warnings = found.filter_map(|(_, path, reason)| Some(FileError::new(path?, reason)));
    warnings.collect()
}

/// Servers also connect to the ports for clients, and must not trust all that the clients' authority signs. So the certificate
/// depends on who connects.
#[derive(Debug)]
struct Identities {
    for_clients: Arc<CertifiedKey>,
    for_peers: Arc<CertifiedKey>,
}

impl ResolvesServerCert for Identities {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let mut protocols = hello.alpn().into_iter().flatten();
        Some(match protocols.any(|protocol| protocol == PEER_PROTOCOL) {
            true => self.for_peers.clone(),
            false => self.for_clients.clone(),
        })
    }
}
