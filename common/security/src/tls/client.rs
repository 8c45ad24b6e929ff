//! The side that connects: it checks the server's certificate.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use super::identity::{Authority, Chain, check_signed};
use super::other_store::OtherStoreVerifier;
use super::session::{TlsSession, explained};
use super::{PEER_PROTOCOL, provider};
use crate::file_error::FileError;

/// The settings of connections that a program opens.
#[derive(Debug, Clone)]
pub(crate) struct ClientSide {
    config: Arc<ClientConfig>,
    roots: Arc<RootCertStore>,
}

impl ClientSide {
    /// Accepts servers with a certificate of the authority in `ca` for the name by which they are reached.
    pub(crate) fn load(ca: &Path, identity: Option<(&Path, &Path)>) -> Result<Self, FileError> {
        let authority = Authority::read(ca)?;
        let identity = identity.map(|(certificate, key)| {
            let chain = Chain::read(certificate)?;
            chain.check_time_and_purpose(&authority)?;
            chain.with_key(key)
        });
        let config = config(verifier(&authority)?, identity.transpose()?);
        Ok(Self {
            config: Arc::new(config),
            roots: authority.roots,
        })
    }

    /// The same authority and identity for another store: see [`OtherStoreVerifier`].
    pub(crate) fn for_other_store(&self, name: Option<&str>) -> Self {
        let verifier = OtherStoreVerifier {
            roots: self.roots.clone(),
            algorithms: provider().signature_verification_algorithms,
            name: name.map(str::to_owned),
        };
        let config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13, &TLS12])
            .expect("the provider has the ciphers of both versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(self.config.client_auth_cert_resolver.clone());
        Self {
            config: Arc::new(config),
            roots: self.roots.clone(),
        }
    }

    /// Shows this server's certificate, and accepts any server with a certificate of the same authority: the servers of a
    /// cluster trust each other, and one may be reached by names that its certificate lacks.
    pub(super) fn of_server(
        authority: &Authority<'_>,
        identity: Arc<CertifiedKey>,
    ) -> Result<Self, FileError> {
        let (roots, signatures) = (authority.roots.clone(), verifier(authority)?);
        let mut config = config(Arc::new(AnyName { roots, signatures }), Some(identity));
        config.alpn_protocols = vec![PEER_PROTOCOL.to_vec()];
        Ok(Self {
            config: Arc::new(config),
            roots: authority.roots.clone(),
        })
    }

    /// A session with the server at `host`, a name or an IP address.
    pub(crate) fn session(&self, host: &str) -> io::Result<TlsSession> {
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            let reason =
                format!("'{host}' is no host name, which the server's certificate could have");
            io::Error::new(io::ErrorKind::InvalidInput, reason)
        })?;
        let connection = ClientConnection::new(self.config.clone(), name);
        let connection = connection.map_err(|error| io::Error::other(explained(&error)))?;
        Ok(TlsSession::new(connection))
    }
}

fn verifier(authority: &Authority<'_>) -> Result<Arc<WebPkiServerVerifier>, FileError> {
    let builder = WebPkiServerVerifier::builder_with_provider(authority.roots.clone(), provider());
    { builder.build() }.map_err(|error| FileError::new(authority.path, error))
}

fn config(
    verifier: Arc<dyn ServerCertVerifier>,
    identity: Option<Arc<CertifiedKey>>,
) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .expect("the provider has the ciphers of TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    match identity {
        None => builder.with_no_client_auth(),
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
    }
}

/// Accepts certificates of an authority, whatever their names.
#[derive(Debug)]
struct AnyName {
    roots: Arc<RootCertStore>,
    signatures: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for AnyName {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let signed = check_signed(&self.roots, end_entity, intermediates, now);
        signed.map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signatures.supported_verify_schemes()
    }
}
