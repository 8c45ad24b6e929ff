//! An authority and servers' certificates, in the files that `batchkv-admin certificates` makes.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

const DAY: Duration = Duration::from_secs(86_400);

pub struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    /// A new one, whose certificate is `ca.pem` in `directory`.
    pub fn new(directory: &Path) -> Self {
        let mut parameters = CertificateParams::default();
        parameters
            .distinguished_name
            .push(DnType::CommonName, "batchkv cluster");
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        fs::create_dir_all(directory).unwrap();
        let certificate = parameters.self_signed(&key).unwrap();
        write_pem(&directory.join("ca.pem"), "CERTIFICATE", certificate.der());
        Self(Issuer::new(parameters, key))
    }

    /// Writes `HOST.pem` and `HOST.key`, which also serve for this machine's own names. With 0 days the certificate has expired.
    pub fn issue(&self, directory: &Path, host: &str, days: u32) {
        let names = [host, "localhost", "127.0.0.1"].map(String::from);
        let mut parameters = CertificateParams::new(names).unwrap();
        parameters.extended_key_usages = vec![ServerAuth, ClientAuth];
        parameters.not_after = (SystemTime::now() + DAY * days - Duration::from_secs(1)).into();
        let key = KeyPair::generate().unwrap();
        let certificate = parameters.signed_by(&key, &self.0).unwrap();
        write_pem(
            &directory.join(format!("{host}.pem")),
            "CERTIFICATE",
            certificate.der(),
        );
        write_pem(
            &directory.join(format!("{host}.key")),
            "PRIVATE KEY",
            &key.serialize_der(),
        );
    }
}

fn write_pem(path: &Path, label: &str, der: &[u8]) {
    let body = STANDARD.encode(der);
    fs::write(
        path,
        format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n"),
    )
    .unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
}
