//! The side that accepts connections: its certificate, the authority of its cluster, and its users.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::UnixTime;
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{RootCertStore, ServerConfig, ServerConnection};

use super::client::{ClientSide, check_signed};
use super::session::{TlsSession, explained};
use super::users::Users;
use super::{Identity, certificate, provider, roots};
use crate::file_error::FileError;
use crate::server_settings::{ListenerKind, ServerFiles};

/// The contents of a server's files.
pub(crate) struct ServerSide {
    clients: Arc<ServerConfig>,
    http: Arc<ServerConfig>,
    grpc: Arc<ServerConfig>,
    peers: Arc<ServerConfig>,
    /// For connections to other servers of the cluster.
    pub(crate) to_servers: ClientSide,
    users: Option<Users>,
    /// When the server's certificate ends, in seconds since 1970.
    pub(crate) certificate_end: u64,
}

impl ServerSide {
    pub(crate) fn load(files: &ServerFiles) -> Result<Self, FileError> {
        let roots = roots(&files.ca)?;
        let identity = || Identity::read(&files.certificate, &files.key);
        let certificate_end = check(&roots, &identity()?, files)?;
        let clients = config(&roots, identity()?, false, files)?;
        let speaking = |protocol: &[u8]| {
            let mut config = clients.clone();
            config.alpn_protocols = vec![protocol.to_vec()];
            Arc::new(config)
        };
        let users = files.users.as_deref().map(Users::load).transpose()?;
        Ok(Self {
            http: speaking(b"http/1.1"),
            grpc: speaking(b"h2"),
            peers: Arc::new(config(&roots, identity()?, true, files)?),
            clients: Arc::new(clients),
            to_servers: ClientSide::of_server(roots, (identity()?, &files.certificate))?,
            users,
            certificate_end,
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

fn config(
    roots: &Arc<RootCertStore>,
    Identity { chain, key }: Identity,
    is_for_peers: bool,
    files: &ServerFiles,
) -> Result<ServerConfig, FileError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider());
    let verifier = match is_for_peers {
        true => verifier.build(),
        false => verifier.allow_unauthenticated().build(),
    };
    let verifier = verifier.map_err(|error| FileError::new(&files.ca, error))?;
    let config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .expect("the provider has the ciphers of TLS 1.3")
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key);
    let mut config = config.map_err(|error| mismatch(&files.certificate, &files.key, &error))?;
    // Connections are long, so nothing is gained by resuming them.
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn mismatch(certificate: &Path, key: &Path, error: &rustls::Error) -> FileError {
    match error {
        rustls::Error::InconsistentKeys(_) => {
            let certificate = certificate.display();
            FileError::new(
                key,
                format!("this is not the key of the certificate in {certificate}"),
            )
        }
        error => FileError::new(certificate, explained(error)),
    }
}

/// Checks that others will accept the server's certificate, and returns when it ends.
fn check(
    roots: &RootCertStore,
    identity: &Identity,
    files: &ServerFiles,
) -> Result<u64, FileError> {
    let wrong = |reason: String| FileError::new(&files.certificate, reason);
    let (own, intermediates) = { identity.chain.split_first() }
        .ok_or_else(|| wrong("there is no certificate in this file".to_owned()))?;
    check_signed(roots, own, intermediates, UnixTime::now()).map_err(|error| {
        wrong(explained(&error).replace("--tls-ca", &files.ca.display().to_string()))
    })?;
    certificate::end(own).ok_or_else(|| wrong("the certificate has no expiry date".to_owned()))
}
