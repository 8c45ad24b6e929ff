//! Makes certificates for clusters that have none: an authority, and a certificate for each server.
//!
//! The authority always has the same name, so its key is all that is needed to sign further certificates later.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

const AUTHORITY: &str = "batchkv cluster";
const AUTHORITY_FILES: [&str; 2] = ["ca.pem", "ca.key"];
const AUTHORITY_DAYS: u32 = 3650;
/// Every server is reached by these names from its own machine.
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const PEM_LINE_BYTES: usize = 64;

/// Writes a certificate and a key into `directory` for each of `hosts`, and before that an authority unless there is one. A host
/// is a name or an address, or several joined by `+`, and may have a port.
pub(crate) fn make(directory: &Path, hosts: &[String], days: u32) -> anyhow::Result<String> {
    fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
    let [ca_path, ca_key_path] = AUTHORITY_FILES.map(|name| directory.join(name));
    let is_new = !ca_key_path.exists();
    let ca_key = match is_new {
        true => new_key()?,
        false => read_key(&ca_key_path)?,
    };
    let ca = authority()?;
    if is_new {
        write(&ca_key_path, "PRIVATE KEY", ca_key.serialized_der(), 0o600)?;
        write(
            &ca_path,
            "CERTIFICATE",
            ca.self_signed(&ca_key)?.der(),
            0o644,
        )?;
    }
    let issuer = Issuer::new(ca, ca_key);
    let mut text = match is_new {
        true => format!(
            "{}: the authority; keep {} in a safe place\n",
            ca_path.display(),
            AUTHORITY_FILES[1]
        ),
        false => String::new(),
    };
    for host in hosts {
        let names: Vec<&str> = host.split('+').map(without_port).collect();
        let file = names[0].replace('*', "any").replace(':', "-");
        ensure!(
            !file.is_empty() && !file.contains('/') && file != "ca",
            "--hosts {host}: name a host, as in kv1 or 10.0.0.1"
        );
        let key = new_key()?;
        let server = server(&names, days).with_context(|| format!("--hosts {host}"))?;
        let certificate = server.signed_by(&key, &issuer)?;
        let path = directory.join(format!("{file}.pem"));
        write(
            &path.with_extension("key"),
            "PRIVATE KEY",
            key.serialized_der(),
            0o600,
        )?;
        write(&path, "CERTIFICATE", certificate.der(), 0o644)?;
        text += &format!(
            "{}: for {}, {days} days\n",
            path.display(),
            names.join(", ")
        );
    }
    text.pop();
    Ok(text)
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
        .push(DnType::CommonName, AUTHORITY);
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
    let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
    let lines = text.lines().filter(|line| !line.starts_with("-----"));
    let der = STANDARD.decode(lines.collect::<String>());
    let key = der.ok().and_then(|der| KeyPair::try_from(der).ok());
    key.with_context(|| {
        let path = path.display();
        format!("{path}: this is no key of `batchkv-admin certificates`; name another DIR, or move it away")
    })
}

fn write(path: &Path, label: &str, der: &[u8], mode: u32) -> anyhow::Result<()> {
    let mut text = format!("-----BEGIN {label}-----\n");
    let encoded = STANDARD.encode(der);
    let mut rest = encoded.as_str();
    while !rest.is_empty() {
        let (line, later) = rest.split_at(rest.len().min(PEM_LINE_BYTES));
        text += line;
        text.push('\n');
        rest = later;
    }
    text += &format!("-----END {label}-----\n");
    write_file(path, &text, mode).with_context(|| path.display().to_string())
}

/// Replaces the file as a whole: a server may read it at any time.
fn write_file(path: &Path, text: &str, mode: u32) -> std::io::Result<()> {
    let new = path.with_extension("new");
    // A file that is left of an interrupted call could have another mode.
    let _ = fs::remove_file(&new);
    let mut options = OpenOptions::new();
    let file = options.write(true).create_new(true).mode(mode).open(&new);
    file?.write_all(text.as_bytes())?;
    fs::rename(new, path)
}
