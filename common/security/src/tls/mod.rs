//! TLS 1.3 by rustls, and the users that a server knows. No other module knows rustls.

mod certificate;
mod client;
mod server;
mod session;
pub mod users;

pub(crate) use client::ClientSide;
pub(crate) use server::ServerSide;
pub(crate) use session::{TlsSession, is_no_tls};

use std::path::Path;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::file_error::{FileError, PUBLIC, SECRET, read};

#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, and is built in half the time of what has"
)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// A certificate with those that connect it to the authority, and its key.
struct Identity {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

/// The certificates in a file, in PEM.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let bytes = read(path, PUBLIC)?;
    let found = CertificateDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>();
    let found = found.map_err(|error| FileError::new(path, format!("this is no PEM: {error}")))?;
    match found.is_empty() {
        true => Err(FileError::new(
            path,
            "there is no certificate in this file: it needs one in PEM, which begins with -----BEGIN CERTIFICATE-----",
        )),
        false => Ok(found),
    }
}

fn roots(path: &Path) -> Result<Arc<RootCertStore>, FileError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        let added = roots.add(certificate);
        added.map_err(|error| {
            let reason = session::explained(&error);
            FileError::new(path, format!("this is no certificate authority: {reason}"))
        })?;
    }
    Ok(Arc::new(roots))
}

impl Identity {
    fn read(certificate: &Path, key: &Path) -> Result<Self, FileError> {
        let chain = certificates(certificate)?;
        let bytes = read(key, SECRET)?;
        let found = PrivateKeyDer::from_pem_slice(&bytes).map_err(|_| {
            let reason =
                "there is no private key in this file: it needs one in PEM, without a password";
            FileError::new(key, reason)
        })?;
        Ok(Self { chain, key: found })
    }
}
