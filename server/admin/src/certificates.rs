//! Makes certificates for clusters that have none: an authority, and a certificate for each server.
//!
//! The authority always has the same name, so its key signs further certificates later. The command never replaces an authority,
//! and replaces a server's files only if that authority has signed them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use batchkv_security::CLUSTER_AUTHORITY;
use batchkv_security::text_file::decode_pem;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

use super::file_replacement::{NewFile, lock, replace};

const AUTHORITY_DAYS: u32 = 3650;
/// Every server is reached by these names from its own machine.
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const PEM_LINE_BYTES: usize = 64;

/// Writes a certificate and a key into `directory` for each of `hosts`, and before that an authority unless there is one. A host
/// is a name or an address, or several joined by `+`, and may have a port.
pub(crate) fn make(directory: &Path, hosts: &[String], days: u32) -> anyhow::Result<String> {
    let servers = servers(hosts, days)?;
    fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
    let _lock = lock(directory);
    let (mut files, mut lines) = (Vec::new(), Vec::new());
    let (ca, ca_paths) = (authority()?, Paths::new(directory, "ca"));
    let ca_key = match existing_authority(directory, &ca_paths)? {
        Some(key) => key,
        None => {
            let key = new_key()?;
            files.extend(ca_paths.contents(ca.self_signed(&key)?.der(), &key));
            let path = ca_paths.certificate.display();
            lines.push(format!(
                "{path}: the authority; keep ca.key in a safe place"
            ));
            key
        }
    };
    let ca_identifier = ca.key_identifier(&ca_key);
    let issuer = Issuer::new(ca, ca_key);
    for (file, names, parameters) in servers {
        let paths = Paths::new(directory, &file);
        paths.check_replaceable(&ca_identifier)?;
        let key = new_key()?;
        files.extend(paths.contents(parameters.signed_by(&key, &issuer)?.der(), &key));
        let (path, names) = (paths.certificate.display(), names.join(", "));
        lines.push(format!("{path}: for {names}, {days} days"));
    }
    replace(&files)?;
    Ok(lines.join("\n"))
}

/// For each server the name of its files, its host names and its certificate.
fn servers(
    hosts: &[String],
    days: u32,
) -> anyhow::Result<Vec<(String, Vec<&str>, CertificateParams)>> {
    let mut servers: Vec<(String, Vec<&str>, _)> = Vec::new();
    for host in hosts {
        let names: Vec<&str> = host.split('+').map(without_port).collect();
        let file = names[0].replace('*', "any").replace(':', "-");
        ensure!(
            !names.contains(&"") && !file.contains('/') && file != "ca",
            "--hosts {host}: name a host, as in kv1 or 10.0.0.1"
        );
        if let Some((_, earlier, _)) = servers.iter().find(|(other, ..)| *other == file) {
            ensure!(
                *earlier == names,
                "--hosts {host}: an earlier host has the file {file}.pem, too; join all names of one server by +"
            );
            continue;
        }
        let parameters = server(&names, days).with_context(|| format!("--hosts {host}"))?;
        servers.push((file, names, parameters));
    }
    Ok(servers)
}

/// The key of the directory's authority; `None` if it never had one.
fn existing_authority(directory: &Path, ca: &Paths) -> anyhow::Result<Option<KeyPair>> {
    let (certificate, key) = (ca.certificate.display(), ca.key.display());
    let cure =
        "or name another DIR for a new authority, which present clients and servers will refuse";
    match (exists(&ca.certificate), exists(&ca.key)) {
        (true, false) => {
            bail!("{key} is missing, and only it can sign for {certificate}: copy it back, {cure}")
        }
        (false, true) => bail!("{certificate} is missing: copy it back from a server, {cure}"),
        (true, true) => {
            let found = read_key(&ca.key)?;
            let is_pair = blocks(&ca.certificate)?.iter().any(|der| {
                contains(der, CLUSTER_AUTHORITY.as_bytes()) && contains(der, found.public_key_raw())
            });
            ensure!(
                is_pair,
                "{certificate} is no authority that this command made with {key}: copy the right files back, {cure}"
            );
            Ok(Some(found))
        }
        (false, false) => {
            let entries =
                fs::read_dir(directory).with_context(|| directory.display().to_string())?;
            let paths = entries.flatten().map(|entry| entry.path());
            let mut certificates = paths.filter(|path| path.extension() == Some("pem".as_ref()));
            if let Some(signed) = certificates.find(|path| has(path, CLUSTER_AUTHORITY.as_bytes()))
            {
                let signed = signed.display();
                bail!(
                    "{certificate} and {key} are missing, but {signed} has an authority: copy them back, {cure}"
                );
            }
            Ok(None)
        }
    }
}

/// The files of a certificate and its key.
struct Paths {
    certificate: PathBuf,
    key: PathBuf,
}

impl Paths {
    fn new(directory: &Path, name: &str) -> Self {
        Self {
            certificate: directory.join(format!("{name}.pem")),
            key: directory.join(format!("{name}.key")),
        }
    }

    /// An existing certificate must name the authority's key, and an existing key must be that certificate's. This guards
    /// against mistakes, not forgeries, so it checks no signature, and holds for expired certificates, too.
    fn check_replaceable(&self, ca_identifier: &[u8]) -> anyhow::Result<()> {
        let (certificate, key) = (self.certificate.display(), self.key.display());
        ensure!(
            !exists(&self.certificate) || has(&self.certificate, ca_identifier),
            "{certificate} is not from this directory's authority: move it and its key away, or name another DIR"
        );
        ensure!(
            !exists(&self.key) || has(&self.certificate, read_key(&self.key)?.public_key_raw()),
            "{key} is not the key of {certificate}: move it away, or name another DIR"
        );
        Ok(())
    }

    fn contents(&self, certificate: &[u8], key: &KeyPair) -> [NewFile; 2] {
        let file = |path: &Path, label, der, mode| NewFile {
            path: path.to_owned(),
            text: pem(label, der),
            mode,
        };
        [
            file(&self.key, "PRIVATE KEY", key.serialized_der(), 0o600),
            file(&self.certificate, "CERTIFICATE", certificate, 0o644),
        ]
    }
}

/// A link to a file that is absent exists, too: its disk may not be mounted.
fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Whether the first block of a PEM file contains these bytes.
fn has(path: &Path, part: &[u8]) -> bool {
    blocks(path).is_ok_and(|blocks| blocks.first().is_some_and(|der| contains(der, part)))
}

fn contains(der: &[u8], part: &[u8]) -> bool {
    der.windows(part.len()).any(|candidate| candidate == part)
}

fn without_port(host: &str) -> &str {
    let host = match host.rsplit_once(':') {
        Some((name, _)) if !name.contains(':') || name.ends_with(']') => name,
        _ => host,
    };
    host.trim_matches(['[', ']'])
}

fn authority() -> anyhow::Result<CertificateParams> {
    let mut parameters = lasting(CertificateParams::new([])?, AUTHORITY_DAYS)?;
    parameters
        .distinguished_name
        .push(DnType::CommonName, CLUSTER_AUTHORITY);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(parameters)
}

fn server(names: &[&str], days: u32) -> anyhow::Result<CertificateParams> {
    let mut all: Vec<String> = names
        .iter()
        .chain(&LOCAL_NAMES)
        .map(ToString::to_string)
        .collect();
    all.sort_unstable();
    all.dedup();
    let mut parameters = lasting(CertificateParams::new(all)?, days)?;
    parameters
        .distinguished_name
        .push(DnType::CommonName, names[0]);
    parameters.use_authority_key_identifier_extension = true;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    // A server also connects to the others.
    parameters.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    Ok(parameters)
}

/// Valid for this many days from an hour ago, because clocks differ.
fn lasting(mut parameters: CertificateParams, days: u32) -> anyhow::Result<CertificateParams> {
    const HOUR: Duration = Duration::from_secs(3600);
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
    parameters.not_before = rcgen::date_time_ymd(1970, 1, 1) + now.saturating_sub(HOUR);
    parameters.not_after = parameters.not_before + 24 * days * HOUR;
    parameters.distinguished_name = rcgen::DistinguishedName::new();
    Ok(parameters)
}

/// With the curve on which handshakes cost least.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn read_key(path: &Path) -> anyhow::Result<KeyPair> {
    let mut blocks = blocks(path)?.into_iter();
    let key = blocks.find_map(|der| KeyPair::try_from(der).ok());
    key.with_context(|| {
        let path = path.display();
        format!("{path}: this is no key of `batchkv-admin certificates`; name another DIR, or move it away")
    })
}

/// The contents of a PEM file's blocks.
fn blocks(path: &Path) -> anyhow::Result<Vec<Vec<u8>>> {
    let text = decode_pem(&fs::read(path).with_context(|| path.display().to_string())?);
    let text = text.map_err(|reason| anyhow::anyhow!("{}: {reason}", path.display()))?;
    let blocks = text.split("-----BEGIN ").skip(1).filter_map(|block| {
        let lines = block
            .lines()
            .skip(1)
            .take_while(|line| !line.starts_with("-----"));
        STANDARD.decode(lines.collect::<String>()).ok()
    });
    Ok(blocks.collect())
}

fn pem(label: &str, der: &[u8]) -> String {
    // Base64 has four characters for three bytes.
    let lines = der.chunks(PEM_LINE_BYTES / 4 * 3);
    let lines: String = lines.map(|bytes| STANDARD.encode(bytes) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}
