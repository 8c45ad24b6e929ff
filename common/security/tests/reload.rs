//! Connections between real sockets while a server's files change.

#![expect(
    clippy::unwrap_used,
    reason = "a test stops at the first thing that fails"
)]

use std::fs;
use std::path::{Path, PathBuf};

use batchkv_fakes::certificates::Authority;
use batchkv_security::users::new_user;
use batchkv_security::{
    AccessControl, CredentialFiles, Credentials, ListenerKind, PeerAccess, Rights, SecureStream,
    ServerFiles,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

fn directory(name: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    if path.exists() {
        fs::remove_dir_all(&path).unwrap();
    }
    path
}

struct Server {
    authority: Authority,
    access: AccessControl,
    listener: TcpListener,
    credentials: Credentials,
}

type Stream = SecureStream<TcpStream>;

impl Server {
    async fn start(files: &Path) -> Self {
        let authority = Authority::new(files);
        authority.issue(files, "kv1", 10);
        let ca = files.join("ca.pem");
        let access = AccessControl::load(
            ServerFiles {
                certificate: files.join("kv1.pem"),
                key: files.join("kv1.key"),
                ca: ca.clone(),
                users: Some(files.join("users")),
                is_optional: false,
            },
            Default::default(),
        );
        let of_client = CredentialFiles {
            ca: Some(ca),
            ..CredentialFiles::default()
        };
        Self {
            authority,
            access: access.unwrap(),
            listener: TcpListener::bind("127.0.0.1:0").await.unwrap(),
            credentials: Credentials::load(&of_client).unwrap(),
        }
    }

    /// Both ends of a new connection.
    async fn connect(&self) -> (Stream, (Stream, PeerAccess)) {
        let address = self.listener.local_addr().unwrap();
        let dial = || TcpStream::connect(address);
        let accept = async {
            let (socket, _) = self.listener.accept().await.unwrap();
            self.access.admit(socket, ListenerKind::Clients).await
        };
        let (client, server) = tokio::join!(self.credentials.connect("kv1", dial), accept);
        (client.unwrap(), server.unwrap())
    }
}

/// Sends a megabyte each way, which both ends can do only if they read and write at the same time.
async fn exchange(client: &mut Stream, server: &mut Stream) {
    let bytes: Vec<u8> = (0..1_u32 << 18).flat_map(u32::to_le_bytes).collect();
    let (mut at_server, mut at_client) = (vec![0; bytes.len()], vec![0; bytes.len()]);
    let client = async {
        client.write_all(&bytes).await.unwrap();
        client.flush().await.unwrap();
        client.read_exact(&mut at_client).await.unwrap();
    };
    let server = async {
        server.read_exact(&mut at_server).await.unwrap();
        server.write_all(&at_server).await.unwrap();
        server.flush().await.unwrap();
    };
    tokio::join!(client, server);
    assert!(at_client == bytes);
}

#[tokio::test]
async fn new_files_hold_for_new_connections_and_broken_ones_for_none() {
    let files = directory("reload");
    fs::create_dir(&files).unwrap();
    let users = files.join("users");
    let (token, line) = new_user("alice", Rights::READ).unwrap();
    fs::write(&users, &line).unwrap();
    let server = Server::start(&files).await;
    let (mut client, (mut stream, mut alice)) = server.connect().await;
    assert_eq!(alice.rights(), Rights::NONE);
    alice.log_in(None, token.as_bytes()).unwrap();
    assert_eq!(alice.rights(), Rights::READ);
    exchange(&mut client, &mut stream).await;

    let end = server.access.certificate_end().unwrap();
    server.authority.issue(&files, "kv1", 20);
    fs::write(&users, "").unwrap();
    server.access.reload().unwrap();
    assert!(server.access.certificate_end().unwrap() > end + 9 * 86_400);
    exchange(&mut client, &mut stream).await;
    let (_, (_, mut other)) = server.connect().await;
    other.log_in(None, token.as_bytes()).unwrap_err();
    assert_eq!(server.access.failed_logins(), 1);

    for (name, content, reason) in [
        ("users", "alice\n", "line 1"),
        ("kv1.key", "", "no private key"),
        ("kv1.pem", "", "no certificate"),
        ("ca.pem", "", "no certificate"),
    ] {
        let path = files.join(name);
        let before = fs::read(&path).unwrap();
        fs::write(&path, content).unwrap();
        let error = server.access.reload().unwrap_err();
        assert!(
            error.path == path && error.reason.contains(reason),
            "{error}"
        );
        fs::remove_file(&path).unwrap();
        let error = server.access.reload().unwrap_err();
        assert_eq!(error.path, path);
        server.connect().await;
        fs::write(&path, before).unwrap();
        // The file is new, so it has the usual mode again.
        server.authority.issue(&files, "kv1", 20);
    }
    server.access.reload().unwrap();
}

#[tokio::test]
async fn a_user_is_removed_even_while_the_certificate_is_unusable() {
    let files = directory("half-renewed");
    fs::create_dir(&files).unwrap();
    let (token, line) = new_user("alice", Rights::READ).unwrap();
    fs::write(files.join("users"), &line).unwrap();
    let server = Server::start(&files).await;
    fs::write(files.join("kv1.pem"), "").unwrap();
    server.access.reload().unwrap_err();
    let (_, (_, mut before)) = server.connect().await;
    before.log_in(None, token.as_bytes()).unwrap();

    fs::write(files.join("users"), "").unwrap();
    assert_eq!(
        server.access.reload().unwrap_err().path,
        files.join("kv1.pem")
    );
    let (_, (_, mut after)) = server.connect().await;
    after.log_in(None, token.as_bytes()).unwrap_err();
}
