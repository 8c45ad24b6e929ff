//! Checks the certificates of other stores, which are often made by a few `openssl` commands: self-signed, of X.509 version 1,
//! or with the name only in the common name. Each must still be signed by the authority, in its time, for servers, and have the
//! expected name.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, TrustAnchor, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, ExtendedKeyPurpose, RootCertStore,
    SignatureScheme,
};

use super::certificate::{Fields, kind_and_bits};
use super::identity::check_signed;

/// See the module.
#[derive(Debug)]
pub(super) struct OtherStoreVerifier {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    /// Expected instead of the host's name, and accepted as the common name, too.
    pub(super) name: Option<String>,
}

impl OtherStoreVerifier {
    /// For the certificates that rustls does not take as a server's. No intermediate may have signed them.
    fn check_signed_by_root(&self, fields: &Fields<'_>, now: UnixTime) -> Result<(), Error> {
        let is_issuer = |root: &&TrustAnchor<'_>| {
            *root.subject == *fields.issuer && root.name_constraints.is_none()
        };
        let issuers = self.roots.roots.iter().filter(is_issuer);
        let signatures: Vec<Option<bool>> = issuers
            .map(|root| {
                let algorithms = self.algorithms.all.iter().copied();
                let algorithms =
                    algorithms.filter(|it| *it.signature_alg_id() == *fields.algorithm);
                verifies(
                    algorithms,
                    &root.subject_public_key_info,
                    fields.signed,
                    fields.signature,
                )
            })
            .collect();
        let is_signed = signatures.contains(&Some(true));
        let is_supported = self
            .algorithms
            .all
            .iter()
            .any(|it| *it.signature_alg_id() == *fields.algorithm);
        // A self-signed certificate shows its signer's key. Another one may be from a namesake of the authority.
        let is_own_issuer = self
            .roots
            .roots
            .iter()
            .any(|root| *root.subject_public_key_info == *fields.key);
        let fault = if !is_signed && signatures.contains(&None) && (!is_supported || is_own_issuer)
        {
            CertificateError::UnsupportedSignatureAlgorithmContext {
                signature_algorithm_id: fields.algorithm.to_vec(),
                supported_algorithms: Vec::new(),
            }
        } else if !is_signed {
            CertificateError::UnknownIssuer
        } else if now.as_secs() < fields.begin {
            CertificateError::NotValidYetContext {
                time: now,
                not_before: UnixTime::since_unix_epoch(Duration::from_secs(fields.begin)),
            }
        } else if now.as_secs() > fields.end {
            CertificateError::ExpiredContext {
                time: now,
                not_after: UnixTime::since_unix_epoch(Duration::from_secs(fields.end)),
            }
        } else if !fields.is_for_servers {
            CertificateError::InvalidPurposeContext {
                required: ExtendedKeyPurpose::ServerAuth,
                presented: Vec::new(),
            }
        } else if fields.has_unknown_critical_extension {
            CertificateError::UnhandledCriticalExtension
        } else {
            return Ok(());
        };
        Err(fault.into())
    }

    fn check_name(
        &self,
        certificate: &CertificateDer<'_>,
        common_names: &[String],
        host: &ServerName<'_>,
    ) -> Result<(), Error> {
        let host = host.to_str();
        let expected = self.name.as_deref().unwrap_or(&host);
        let parsed = ParsedCertificate::try_from(certificate).ok();
        let checked = parsed.zip(ServerName::try_from(expected).ok());
        let checked = checked.map(|(parsed, name)| verify_server_name(&parsed, &name));
        match (checked, common_names.first()) {
            (Some(Ok(())), _) => Ok(()),
            _ if self
                .name
                .as_ref()
                .is_some_and(|name| common_names.contains(name)) =>
            {
                Ok(())
            }
            (_, Some(name)) => Err(Error::General(format!(
                "its certificate does not list {expected} in subjectAltName, and its common name is {name:?}: if that is the \
                 store, add --target-options tls-name=NAME with this name"
            ))),
            (Some(error), None) => error,
            (None, None) => Err(CertificateError::NotValidForName.into()),
        }
    }
}

impl ServerCertVerifier for OtherStoreVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let fields = fields(certificate)?;
        match fields.is_version_1 || fields.issuer == fields.subject {
            true => self.check_signed_by_root(&fields, now)?,
            false => check_signed(&self.roots, certificate, intermediates, now)?,
        }
        self.check_name(certificate, &fields.common_names, host)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let schemes = self.algorithms.mapping.iter();
        let schemes = schemes.filter(|(scheme, _)| *scheme == signature.scheme);
        let algorithms = schemes.flat_map(|(_, algorithms)| algorithms.iter().copied());
        let key = fields(certificate)?.key;
        match verifies(algorithms, key, message, signature.signature()) {
            Some(true) => Ok(HandshakeSignatureValid::assertion()),
            _ => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = fields(certificate)?.key_element.into();
        crypto::verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn fields(certificate: &[u8]) -> Result<Fields<'_>, Error> {
    Fields::of(certificate).ok_or_else(|| CertificateError::BadEncoding.into())
}

/// Whether one of the algorithms finds the signature right; `None` if none fits the key, which is the content of a
/// `SubjectPublicKeyInfo`.
fn verifies(
    algorithms: impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm>,
    key: &[u8],
    message: &[u8],
    signature: &[u8],
) -> Option<bool> {
    let (kind, key) = kind_and_bits(key)?;
    let fitting = algorithms.filter(|it| *it.public_key_alg_id() == *kind);
    fitting
        .map(|it| it.verify_signature(key, message, signature).is_ok())
        .max()
}
