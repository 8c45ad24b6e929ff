//! Reads certificates and keys, and finds the faults for which a peer would refuse them.

use std::path::Path;
use std::sync::Arc;

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, Error, RootCertStore};

use super::session::{KEY_KINDS, explained};
use super::{certificate, provider};
use crate::file_error::{FileError, PUBLIC, SECRET, read};
use crate::server_settings::CLUSTER_AUTHORITY;
use crate::text_file::decode_pem;

/// The certificates in a file, in PEM; at least one.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let text = decode_pem(&read(path, PUBLIC)?)
        .map_err(|fault| FileError::new(path, fault.to_string()))?;
    let found = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let found = found.map_err(|error| FileError::new(path, format!("this is no PEM: {error}")))?;
    match found.is_empty() {
        true => Err(FileError::new(
            path,
            "there is no certificate in this file: it needs one in PEM, which begins with -----BEGIN CERTIFICATE-----",
        )),
        false => Ok(found),
    }
}

/// The trusted certificates of one file.
#[derive(Clone)]
pub(super) struct Authority<'a> {
    pub(super) path: &'a Path,
    pub(super) roots: Arc<RootCertStore>,
    /// In the order of `roots`.
    certificates: Vec<CertificateDer<'static>>,
}

impl<'a> Authority<'a> {
    pub(super) fn read(path: &'a Path) -> Result<Self, FileError> {
        Self::of(path, certificates(path)?)
    }

    /// Those of the certificates that `batchkv-admin certificates` has made; `None` if there is no such one.
    pub(super) fn of_cluster(&self) -> Result<Option<Self>, FileError> {
        let is_of_cluster = |der: &&CertificateDer<'_>| {
            certificate::Fields::of(der).is_some_and(|it| it.common_names == [CLUSTER_AUTHORITY])
        };
        let found: Vec<_> = self
            .certificates
            .iter()
            .filter(is_of_cluster)
            .cloned()
            .collect();
        (!found.is_empty())
            .then(|| Self::of(self.path, found))
            .transpose()
    }

    fn of(path: &'a Path, certificates: Vec<CertificateDer<'static>>) -> Result<Self, FileError> {
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots.add(certificate.clone()).map_err(|error| {
                let reason = explained(&error);
                FileError::new(path, format!("this is no certificate authority: {reason}"))
            })?;
        }
        Ok(Self {
            path,
            roots: Arc::new(roots),
            certificates,
        })
    }

    /// Accepts clients with a certificate of this authority, and unless `is_required` those without any.
    pub(super) fn client_verifier(
        &self,
        is_required: bool,
    ) -> Result<Arc<dyn ClientCertVerifier>, FileError> {
        let builder = WebPkiClientVerifier::builder_with_provider(self.roots.clone(), provider());
        let verifier = match is_required {
            true => builder.build(),
            false => builder.allow_unauthenticated().build(),
        };
        verifier.map_err(|error| FileError::new(self.path, error))
    }
}

/// A program's certificate, followed by those that connect it to the authority.
pub(super) struct Chain<'a> {
    path: &'a Path,
    certificates: Vec<CertificateDer<'static>>,
}

impl<'a> Chain<'a> {
    pub(super) fn read(path: &'a Path) -> Result<Self, FileError> {
        let certificates = certificates(path)?;
        Ok(Self { path, certificates })
    }

    /// Checks that those who trust `authority` accept the chain from a server. Returns the earliest end of its certificates and
    /// of the authority's, in seconds since 1970.
    pub(super) fn check_as_server(&self, authority: &Authority<'_>) -> Result<u64, FileError> {
        let (own, intermediates) = (&self.certificates[0], &self.certificates[1..]);
        let check = |roots: &_| check_signed(roots, own, intermediates, UnixTime::now());
        check(&authority.roots).map_err(|error| self.fault(&error, authority))?;
        // A file of authorities may have unrelated ones, and a renewed one beside the old.
        let roots = authority.roots.roots.iter().zip(&authority.certificates);
        let signers = roots.filter(|(root, _)| {
            let roots = vec![(*root).clone()];
            check(&RootCertStore { roots }).is_ok()
        });
        let signer_end = signers.filter_map(|(_, it)| certificate::end(it)).max();
        let ends = self.certificates.iter().map(|it| certificate::end(it));
        let end = ends.flatten().chain(signer_end).min();
        end.ok_or_else(|| FileError::new(self.path, "the certificate has no expiry date"))
    }

    /// Checks that a server that trusts `authority` accepts the chain from a client.
    pub(super) fn check_as_client(&self, authority: &Authority<'_>) -> Result<(), FileError> {
        let error = self.refusal_as_client(authority)?;
        error.map_or(Ok(()), |error| Err(self.fault(&error, authority)))
    }

    /// Finds the faults for which every server refuses the chain from a client. Servers may trust another `authority`.
    pub(super) fn check_time_and_purpose(
        &self,
        authority: &Authority<'_>,
    ) -> Result<(), FileError> {
        match self.refusal_as_client(authority)? {
            Some(
                error @ Error::InvalidCertificate(
                    CertificateError::ExpiredContext { .. }
                    | CertificateError::NotValidYetContext { .. }
                    | CertificateError::InvalidPurposeContext { .. },
                ),
            ) => Err(self.fault(&error, authority)),
            _ => Ok(()),
        }
    }

    fn refusal_as_client(&self, authority: &Authority<'_>) -> Result<Option<Error>, FileError> {
        let (own, intermediates) = (&self.certificates[0], &self.certificates[1..]);
        let verifier = authority.client_verifier(true)?;
        let verified = verifier.verify_client_cert(own, intermediates, UnixTime::now());
        Ok(verified.err())
    }

    fn fault(&self, error: &Error, authority: &Authority<'_>) -> FileError {
        let reason = explained(error).replace("--tls-ca", &authority.path.display().to_string());
        let advice = match error {
            Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. }) => {
                let has_ended =
                    |it: &CertificateDer<'_>| certificate::end(it) == Some(not_after.as_secs());
                match self.certificates.iter().position(has_ended) {
                    Some(index @ 1..) => {
                        format!(" (the intermediate, number {} in the file)", index + 1)
                    }
                    _ => String::new(),
                }
            }
            Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
                "; if an intermediate has signed it, append that to this file".to_owned()
            }
            Error::InvalidCertificate(CertificateError::Other(_))
                if self.certificates.len() > 1 =>
            {
                "; the program's own certificate must be the first in this file".to_owned()
            }
            _ => String::new(),
        };
        FileError::new(self.path, reason + &advice)
    }

    /// Whether the certificate lacks subjectAltName, so that clients that check names refuse it.
    pub(super) fn is_nameless(&self) -> bool {
        let checked = ParsedCertificate::try_from(&self.certificates[0]).and_then(|own| {
            verify_server_name(&own, &ServerName::from(std::net::Ipv4Addr::UNSPECIFIED))
        });
        matches!(checked, Err(Error::InvalidCertificate(
            CertificateError::NotValidForNameContext { presented, .. }
        )) if presented.is_empty())
    }

    /// Reads the certificate's key.
    pub(super) fn with_key(&self, path: &Path) -> Result<Arc<CertifiedKey>, FileError> {
        let text = decode_pem(&read(path, SECRET)?)
            .map_err(|fault| FileError::new(path, fault.to_string()))?;
        let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
            let reason =
                "there is no private key in this file: it needs one in PEM, without a password";
            FileError::new(path, reason)
        })?;
        let key = provider().key_provider.load_private_key(key).map_err(|_| {
            let reason = format!("this key is damaged or of an unsupported kind: {KEY_KINDS}");
            FileError::new(path, reason)
        })?;
        let certified = CertifiedKey::new(self.certificates.clone(), key);
        match certified.keys_match() {
            Ok(()) => Ok(Arc::new(certified)),
            Err(Error::InconsistentKeys(_)) => {
                let certificate = self.path.display();
                let reason = format!("this is not the key of the certificate in {certificate}");
                Err(FileError::new(path, reason))
            }
            Err(error) => Err(FileError::new(self.path, explained(&error))),
        }
    }
}

/// Checks the authority and the time of a server's certificate, and not its names.
pub(super) fn check_signed(
    roots: &RootCertStore,
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), Error> {
    let parsed = ParsedCertificate::try_from(certificate)?;
    let algorithms = provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms)
}
