//! Certificates as companies and public authorities issue them, and files as people save them.

#![expect(
    clippy::unwrap_used,
    reason = "a test stops at the first thing that fails"
)]

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use batchkv_security::users::new_user;
use batchkv_security::{
    AccessControl, CredentialFiles, Credentials, FileError, ListenerKind, PeerAccess, PeerSettings,
    Rights, ServerFiles,
};
use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use tokio::net::{TcpListener, TcpStream};

const BOTH: &[ExtendedKeyUsagePurpose] = &[ServerAuth, ClientAuth];

struct Files(PathBuf);

/// An authority, and the intermediates that its certificates are sent with.
struct Signer(Issuer<'static, KeyPair>, String);

fn pem(label: &str, der: &[u8]) -> String {
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        STANDARD.encode(der)
    )
}

impl Files {
    fn new(name: &str) -> Self {
        let path = Path::new(env!("CARGO_TARGET_TMPDIR"))
            .join("chains")
            .join(name);
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).unwrap();
        let files = Self(path);
        let (token, line) = new_user("alice", Rights::READ).unwrap();
        files.write("users", format!("# people\n{line}"));
        files.write("token", token + "\n");
        files
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.0.join(name), content).unwrap();
        self.set_mode(name, 0o600);
    }

    fn set_mode(&self, name: &str, mode: u32) {
        fs::set_permissions(self.0.join(name), Permissions::from_mode(mode)).unwrap();
    }

    fn authority(&self, name: &str, parent: Option<&Signer>, end_year: i32) -> Signer {
        let (mut parameters, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.not_after = date_time_ymd(end_year, 1, 1);
        let certificate = match parent {
            Some(parent) => parameters.signed_by(&key, &parent.0),
            None => parameters.self_signed(&key),
        };
        let text = pem("CERTIFICATE", certificate.unwrap().der());
        self.write(name, &text);
        Signer(
            Issuer::new(parameters, key),
            parent.map_or(String::new(), |_| text),
        )
    }

    fn certificate(
        &self,
        name: &str,
        signer: &Signer,
        hosts: &[&str],
        usages: &[ExtendedKeyUsagePurpose],
    ) {
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        let (mut parameters, key) = (
            CertificateParams::new(hosts).unwrap(),
            KeyPair::generate().unwrap(),
        );
        parameters.extended_key_usages = usages.to_vec();
        let certificate = parameters.signed_by(&key, &signer.0).unwrap();
        self.write(name, pem("CERTIFICATE", certificate.der()) + &signer.1);
        self.write(
            &format!("{name}.key"),
            pem("PRIVATE KEY", key.serialized_der()),
        );
    }

    fn identity(&self, name: &str) -> (PathBuf, PathBuf) {
        (self.0.join(name), self.0.join(format!("{name}.key")))
    }

    /// A member's settings.
    fn peers(&self, ca: Option<&str>, identity: Option<&str>) -> PeerSettings {
        PeerSettings {
            ca: ca.map(|name| self.0.join(name)),
            identity: identity.map(|name| self.identity(name)),
            connects: true,
        }
    }

    fn server(&self, name: &str, peers: PeerSettings) -> Result<AccessControl, FileError> {
        let (certificate, key) = self.identity(name);
        let files = ServerFiles {
            certificate,
            key,
            ca: self.0.join("root"),
            users: Some(self.0.join("users")),
            is_optional: false,
        };
        AccessControl::load(files, peers)
    }

    fn client(&self, identity: Option<&str>) -> Result<Credentials, FileError> {
        let (certificate, key) = identity.map(|name| self.identity(name)).unzip();
        Credentials::load(&CredentialFiles {
            ca: Some(self.0.join("root")),
            certificate,
            key,
            token: Some(self.0.join("token")),
        })
    }
}

/// The client's access, if both sides accept each other.
async fn connect(
    client: &Credentials,
    server: &AccessControl,
    kind: ListenerKind,
) -> Option<PeerAccess> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dial = || TcpStream::connect(listener.local_addr().unwrap());
    let accept = async { server.admit(listener.accept().await.unwrap().0, kind).await };
    let (client, server) = tokio::join!(client.connect("kv1", dial), accept);
    client.ok().and(server.ok()).map(|(_, peer)| peer)
}

async fn rights(client: &Credentials, server: &AccessControl) -> Option<Rights> {
    let peer = connect(client, server, ListenerKind::Clients).await;
    peer.map(|peer| peer.rights())
}

#[tokio::test]
async fn only_the_authority_of_peers_grants_rights() {
    let files = Files::new("peers");
    let root = files.authority("root", None, 3000);
    let ours = files.authority("ours", Some(&root), 3000);
    let sibling = files.authority("sibling", Some(&root), 3000);
    files.certificate("kv1", &ours, &["kv1"], BOTH);
    files.certificate("stranger", &sibling, &["kv1"], BOTH);
    let stranger = files.client(Some("stranger")).unwrap();
    let error = files.server("kv1", files.peers(None, None)).unwrap_err();
    assert!(error.reason.contains("--tls-peer-ca"), "{error}");
    let single = files.server("kv1", PeerSettings::default()).unwrap();
    assert_eq!(rights(&stranger, &single).await, Some(Rights::NONE));
    let trusting = files
        .server("kv1", files.peers(Some("root"), None))
        .unwrap();
    assert_eq!(rights(&stranger, &trusting).await, Some(Rights::ALL));

    let server = files
        .server("kv1", files.peers(Some("ours"), None))
        .unwrap();
    assert_eq!(rights(&stranger, &server).await, None);
    assert!(
        connect(&stranger, &server, ListenerKind::Peers)
            .await
            .is_none()
    );
    assert_eq!(
        rights(&files.client(None).unwrap(), &server).await,
        Some(Rights::NONE)
    );
    assert_eq!(
        rights(&server.credentials(), &server).await,
        Some(Rights::ALL)
    );
    let impostor = files
        .server("stranger", files.peers(Some("root"), None))
        .unwrap();
    assert_eq!(rights(&server.credentials(), &impostor).await, None);
}

#[tokio::test]
async fn a_public_certificate_serves_clients_and_another_one_serves_peers() {
    let files = Files::new("public");
    let (root, ours) = (
        files.authority("root", None, 3000),
        files.authority("ours", None, 3000),
    );
    files.certificate("kv1", &root, &["kv1"], &[ServerAuth]);
    files.certificate("peer", &ours, &["other"], BOTH);
    files.server("kv1", PeerSettings::default()).unwrap();
    let error = files
        .server("kv1", files.peers(Some("root"), None))
        .unwrap_err();
    assert!(
        error.reason.contains("clientAuth") && error.reason.contains("--tls-peer-cert"),
        "{error}"
    );
    let error = files.client(Some("kv1")).unwrap_err();
    assert!(error.reason.contains("clientAuth"), "{error}");

    let server = files
        .server("kv1", files.peers(Some("ours"), Some("peer")))
        .unwrap();
    for kind in [ListenerKind::Clients, ListenerKind::Peers] {
        let peer = connect(&server.credentials(), &server, kind).await;
        assert_eq!(peer.unwrap().rights(), Rights::ALL);
    }
    assert_eq!(
        rights(&files.client(None).unwrap(), &server).await,
        Some(Rights::NONE)
    );
    assert_eq!(
        rights(&files.client(Some("peer")).unwrap(), &server).await,
        Some(Rights::ALL)
    );
}

#[test]
fn the_end_is_the_earliest_of_the_chain() {
    let files = Files::new("end");
    let seconds = |year| u64::try_from(date_time_ymd(year, 1, 1).unix_timestamp()).ok();
    for (root_year, intermediate_year) in [(3000, 2900), (2900, 3000)] {
        files.authority("unrelated", None, 2000);
        let root = files.authority("root", None, root_year);
        let bundle = ["unrelated", "root"].map(|name| fs::read(files.0.join(name)).unwrap());
        files.write("root", bundle.concat());
        let intermediate = files.authority("intermediate", Some(&root), intermediate_year);
        files.certificate("kv1", &intermediate, &["kv1"], BOTH);
        let server = files
            .server("kv1", files.peers(Some("root"), None))
            .unwrap();
        assert_eq!(
            (server.certificate_end(), server.warnings()),
            (seconds(2900), vec![])
        );
    }
}

#[test]
fn a_fault_is_named_with_its_file() {
    let files = Files::new("faults");
    let root = files.authority("root", None, 3000);
    let expired = files.authority("expired", Some(&root), 2000);
    files.certificate("late", &expired, &["kv1"], BOTH);
    let Signer(issuer, _) = files.authority("intermediate", Some(&root), 3000);
    files.certificate("alone", &Signer(issuer, String::new()), &["kv1"], BOTH);
    files.certificate("client", &root, &["kv1"], &[ClientAuth]);
    files.certificate("p521", &root, &["kv1"], BOTH);
    // SEC 1: version 1, a scalar of 66 bytes, and the curve secp521r1.
    let key = [
        &b"\x30\x50\x02\x01\x01\x04\x42"[..],
        &[1; 66],
        b"\xA0\x07\x06\x05\x2B\x81\x04\x00\x23",
    ];
    files.write("p521.key", pem("EC PRIVATE KEY", &key.concat()));
    for (name, file, reason) in [
        ("late", "late", "intermediate, number 2"),
        ("alone", "alone", "append"),
        ("client", "client", "serverAuth"),
        ("p521", "p521.key", "P-256 and P-384"),
    ] {
        let error = files.server(name, PeerSettings::default()).unwrap_err();
        assert!(
            error.path.ends_with(file) && error.reason.contains(reason),
            "{error}"
        );
    }
}

#[test]
fn faults_that_some_clients_tolerate_are_warnings() {
    let files = Files::new("warnings");
    files.certificate("kv1", &files.authority("root", None, 2000), &[], BOTH);
    files.write("users", "# nobody\n");
    let warnings = files
        .server("kv1", files.peers(Some("root"), None))
        .unwrap()
        .warnings();
    let warnings = format!("{warnings:?}");
    for reason in ["subjectAltName", "has expired", "no user"] {
        assert!(warnings.contains(reason), "{warnings}");
    }
}

#[tokio::test]
async fn files_work_however_they_were_saved_and_as_systemd_provides_them() {
    let saves: [fn(String) -> Vec<u8>; 3] = [
        |text| format!("\u{FEFF}{text}").into(),
        |text| text.replace('\n', "\r").into(),
        |text| {
            let text = format!("\u{FEFF}{}", text.replace('\n', "\r\n"));
            text.encode_utf16().flat_map(u16::to_le_bytes).collect()
        },
    ];
    for (save, mode) in saves.into_iter().zip([0o400, 0o440, 0o600]) {
        let files = Files::new("saved");
        files.certificate("kv1", &files.authority("root", None, 3000), &["kv1"], BOTH);
        for name in ["root", "kv1", "kv1.key", "users", "token"] {
            files.write(name, save(fs::read_to_string(files.0.join(name)).unwrap()));
            files.set_mode(name, mode);
        }
        let server = files
            .server("kv1", files.peers(Some("root"), None))
            .unwrap();
        let client = files.client(None).unwrap();
        let mut peer = connect(&client, &server, ListenerKind::Clients)
            .await
            .unwrap();
        peer.log_in(None, client.token().unwrap().as_bytes())
            .unwrap();
        assert_eq!(peer.rights(), Rights::READ);
    }
}

#[tokio::test]
async fn the_role_metrics_has_no_right_on_the_store() {
    let files = Files::new("metrics");
    files.certificate("kv1", &files.authority("root", None, 3000), &["kv1"], BOTH);
    let (token, line) = new_user("prometheus", "metrics".parse().unwrap()).unwrap();
    files.write("users", line);
    let server = files.server("kv1", PeerSettings::default()).unwrap();
    let client = files.client(None).unwrap();
    let mut peer = connect(&client, &server, ListenerKind::Http).await.unwrap();
    assert!(!peer.may_read_metrics());
    peer.log_in(None, token.as_bytes()).unwrap();
    assert_eq!(
        (peer.may_read_metrics(), peer.rights()),
        (true, Rights::NONE)
    );
}
