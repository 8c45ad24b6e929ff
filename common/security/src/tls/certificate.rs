//! The fields of a certificate that rustls does not show, in the form in which rustls compares them: without tag and length.

use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::time::ASN1Time;
use x509_parser::x509::{X509Name, X509Version};

/// See the module.
pub(super) struct Fields<'a> {
    /// With tag and length, as is `key_element`.
    pub(super) signed: &'a [u8],
    pub(super) algorithm: &'a [u8],
    pub(super) signature: &'a [u8],
    pub(super) is_version_1: bool,
    pub(super) issuer: Vec<u8>,
    /// In seconds since 1970, as is `end`.
    pub(super) begin: u64,
    pub(super) end: u64,
    pub(super) subject: Vec<u8>,
    pub(super) common_names: Vec<String>,
    pub(super) key: &'a [u8],
    pub(super) key_element: &'a [u8],
    /// Whether its extended key usage, if it has one, includes serverAuth.
    pub(super) is_for_servers: bool,
    pub(super) has_unknown_critical_extension: bool,
}

impl<'a> Fields<'a> {
    /// `None` if the certificate is malformed.
    pub(super) fn of(der: &'a [u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let (parts, _) = content(der)?;
        let (_, after_signed) = content(parts)?;
        let (algorithm, signature) = kind_and_bits(after_signed)?;
        let usage = certificate.extended_key_usage().ok()?;
        let names = certificate.subject().iter_common_name();
        let mut critical = certificate.iter_extensions().filter(|it| it.critical);
        let key_element = certificate.tbs_certificate.subject_pki.raw;
        // The library lends its names only as long as `certificate` lives.
        let name = |name: &X509Name<'_>| Some(content(name.as_raw())?.0.to_vec());
        Some(Self {
            signed: parts.strip_suffix(after_signed)?,
            algorithm,
            signature,
            is_version_1: certificate.version() == X509Version::V1,
            issuer: name(certificate.issuer())?,
            begin: seconds(certificate.validity().not_before),
            end: seconds(certificate.validity().not_after),
            subject: name(certificate.subject())?,
            common_names: names
                .filter_map(|it| String::from_utf8(it.attr_value().data.to_vec()).ok())
                .collect(),
            key: content(key_element)?.0,
            key_element,
            is_for_servers: usage.is_none_or(|usage| usage.value.server_auth),
            has_unknown_critical_extension: critical.any(|it| {
                matches!(
                    it.parsed_extension(),
                    ParsedExtension::UnsupportedExtension { .. }
                )
            }),
        })
    }
}

/// The end of a certificate's validity, in seconds since 1970. `None` if the certificate is malformed.
pub(super) fn end(certificate: &[u8]) -> Option<u64> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(seconds(certificate.validity().not_after))
}

/// An algorithm and the string of whole bytes after it: a key or a signature.
pub(super) fn kind_and_bits(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (kind, rest) = content(bytes)?;
    Some((kind, content(rest)?.0.strip_prefix(&[0])?))
}

/// The content of the first element, and the bytes after it.
fn content(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, element) = Any::from_der(bytes).ok()?;
    Some((element.data, rest))
}

/// A time before 1970 is 0.
fn seconds(time: ASN1Time) -> u64 {
    time.timestamp().try_into().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_that_of_the_certificate_and_no_cut_panics() {
        let mut parameters = rcgen::CertificateParams::new(vec!["kv1".to_owned()]).unwrap();
        parameters.not_after = rcgen::date_time_ymd(2031, 5, 9);
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = parameters.self_signed(&key).unwrap();
        let der = certificate.der();
        assert_eq!(end(der), Some(1_936_051_200));
        for length in 0..200 {
            assert_eq!(end(&der[..length]), None);
        }
    }
}
