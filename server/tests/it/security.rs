//! Who is let in by a server with TLS and users, and what the others are told.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::time::Instant;

use batchkv_fakes::certificates::Authority;
use batchkv_protocol::control::FEATURE_CLUSTER;
use batchkv_protocol::operator::OperatorRequest;
use batchkv_protocol::{Control, Hello, Login, ReceiveBuffer, Role, SendBuffer};
use batchkv_security::users::new_user;
use batchkv_security::{
    AccessControl, BlockingStream, CredentialFiles, Credentials, HANDSHAKE_TIME_MAX, Rights,
    ServerFiles,
};
use batchkv_server::net::listeners::Listeners;

use crate::common::{Peer, Server, directory, wait_until};
use crate::in_process::with_server;

/// A cluster's files, and a user for each set of roles.
struct Files(PathBuf, Authority);

impl Files {
    fn make(name: &str) -> Self {
        let path = directory(name);
        let authority = Authority::new(&path);
        authority.issue(&path, "kv1", 10);
        authority.issue(&path, "kv2", 10);
        let files = Self(path, authority);
        let mut users = String::new();
        for (name, roles) in [
            ("reader", "read"),
            ("writer", "read,write"),
            ("root", "admin"),
            ("prometheus", "metrics"),
        ] {
            let (token, line) = new_user(name, roles.parse::<Rights>().unwrap()).unwrap();
            users += &line;
            files.write(name, &token, "600");
        }
        files.write("users", &users, "600");
        files
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).to_str().unwrap().to_owned()
    }

    fn write(&self, name: &str, text: &str, mode: &str) {
        fs::write(self.0.join(name), text).unwrap();
        let changed = std::process::Command::new("chmod")
            .args([mode, &self.path(name)])
            .status();
        assert!(changed.unwrap().success());
    }

    /// A server's flags, in which one file can be another.
    fn flags(&self, (flag, name): (&str, &str)) -> Vec<String> {
        let usual = [
            ("--tls-cert", "kv1.pem"),
            ("--tls-key", "kv1.key"),
            ("--tls-ca", "ca.pem"),
            ("--auth-file", "users"),
        ];
        let named = |(of, usual): (&str, &str)| match of == flag {
            true => [of.to_owned(), self.path(name)],
            false => [of.to_owned(), self.path(usual)],
        };
        usual.into_iter().flat_map(named).collect()
    }

    fn start(&self) -> Server {
        let flags = self.flags(("", ""));
        Server::start(&flags.iter().map(String::as_str).collect::<Vec<_>>())
    }
}

/// The server's answer to the last of these frames, or why there is none.
fn ask(
    server: &Server,
    host: &str,
    files: &CredentialFiles,
    frames: &[Control],
) -> Result<Control, String> {
    connect(server.address, host, files, frames).map(|(answer, _)| answer)
}

/// The same, and the connection.
fn connect(
    server: SocketAddr,
    host: &str,
    files: &CredentialFiles,
    frames: &[Control],
) -> Result<(Control, BlockingStream), String> {
    let credentials = Credentials::load(files).map_err(|error| error.to_string())?;
    let socket = TcpStream::connect(server).unwrap();
    let stream = BlockingStream::connect(socket, host, &credentials);
    let mut stream = stream.map_err(|error| error.to_string())?;
    let mut out = SendBuffer::default();
    if let Some(token) = credentials.token() {
        let token = token.to_owned();
        Control::Login(Login { token }).write(&mut out);
    }
    frames.iter().for_each(|frame| frame.write(&mut out));
    stream.write_all(out.pending()).unwrap();
    let (mut input, mut answered) = (ReceiveBuffer::default(), 0);
    loop {
        if let Some(body) = input.body().unwrap() {
            answered += 1;
            match Control::decode(body).unwrap() {
                Control::Error(error) => return Err(error.text),
                answer if answered == frames.len() => return Ok((answer, stream)),
                _ => input.consume(),
            }
            continue;
        }
        match stream
            .read(input.spare())
            .map_err(|error| error.to_string())?
        {
            0 => return Err("closed".to_owned()),
            bytes => input.filled(bytes),
        }
    }
}

fn client() -> Control {
    Hello::new(Role::Client { id: [1; 16] }, 0).into()
}

#[test]
fn peers_are_let_in_by_certificate_or_token_and_others_are_told_why_not() {
    let files = Files::make("let_in");
    let foreign = Files::make("let_in_foreign");
    let server = files.start();
    let path = |files: &Files, name: &str| Some(PathBuf::from(files.path(name)));
    let none = CredentialFiles::default();
    let trusting = CredentialFiles {
        ca: path(&files, "ca.pem"),
        ..none.clone()
    };
    let user = |name: &str| CredentialFiles {
        token: path(&files, name),
        ..trusting.clone()
    };
    let showing = |of: &Files, name: &str| CredentialFiles {
        certificate: path(of, &format!("{name}.pem")),
        key: path(of, &format!("{name}.key")),
        ..trusting.clone()
    };
    files.write("wrong", "bkv_0", "600");
    files.write("open", "bkv_0", "644");
    let elsewhere = CredentialFiles {
        ca: path(&foreign, "ca.pem"),
        ..none.clone()
    };
    for (host, credentials, refused) in [
        ("kv1", user("reader"), None),
        ("kv1", showing(&files, "kv2"), None),
        ("kv1", trusting.clone(), Some("has users")),
        ("kv1", user("prometheus"), Some("has users")),
        ("kv1", user("wrong"), Some("no user has this token")),
        ("kv1", user("open"), Some("mode is 0644")),
        ("kv1", user("missing"), Some("missing: No such file")),
        ("kv9", user("reader"), Some("and not for kv9")),
        ("kv1", elsewhere, Some("not signed by the authority")),
        ("kv1", showing(&foreign, "kv2"), Some("has not signed")),
        ("kv1", none, Some("this server speaks TLS only")),
    ] {
        let answer = ask(&server, host, &credentials, &[client()]);
        match (answer, refused) {
            (Ok(Control::ServerHello(_)), None) => {}
            (Err(reason), Some(expected)) if reason.contains(expected) => {}
            other => panic!("{host} {credentials:?}: {other:?}"),
        }
    }
    let plain = Server::start(&[]);
    let reason = ask(&plain, "127.0.0.1", &user("reader"), &[client()]).unwrap_err();
    assert!(reason.contains("it speaks no TLS"), "{reason}");
}

#[test]
fn operators_need_the_role_admin() {
    let files = Files::make("operators");
    let mut flags = files.flags(("", ""));
    flags.extend(["--cluster".to_owned(), "--bootstrap".to_owned()]);
    let server = Server::start(&flags.iter().map(String::as_str).collect::<Vec<_>>());
    let status = [
        Hello::new(Role::Operator, FEATURE_CLUSTER).into(),
        Control::OperatorRequest(OperatorRequest::Status),
    ];
    for name in ["root", "writer"] {
        let credentials = CredentialFiles {
            ca: Some(files.path("ca.pem").into()),
            token: Some(files.path(name).into()),
            ..CredentialFiles::default()
        };
        match ask(&server, "kv1", &credentials, &status) {
            Ok(Control::OperatorAnswer(_)) if name == "root" => {}
            Err(reason) if name == "writer" && reason.contains("role admin") => {}
            other => panic!("{name}: {other:?}"),
        }
    }
}

/// The exit code and the complaints of a server that does not keep running.
fn ended(first: &str, flags: &[String]) -> (Option<i32>, String) {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_batchkv-server"));
    let output = command.arg(first).args(flags).output().unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stderr).unwrap(),
    )
}

#[test]
fn a_check_knows_which_files_the_other_flags_need() {
    let (files, foreign) = (Files::make("check"), Files::make("check_foreign"));
    let peer_ca = format!("--tls-peer-ca={}", foreign.path("ca.pem"));
    for (added, code) in [
        (vec![peer_ca.clone()], 0),
        (vec![peer_ca.clone(), "--http-listen=127.0.0.1:0".into()], 0),
        (vec![peer_ca, "--cluster".into(), "--bootstrap".into()], 1),
        (vec![format!("--data-dir={}", files.path("new/data"))], 0),
        (vec![format!("--data-dir={}", files.path("users/data"))], 1),
        (vec![format!("--stats-file={}", files.path("new/stats"))], 1),
    ] {
        let (found, complaint) = ended("--check", &[files.flags(("", "")), added].concat());
        assert_eq!(found, Some(code), "{complaint}");
    }
}

#[test]
fn a_server_names_the_file_with_which_it_cannot_start() {
    let files = Files::make("start");
    let foreign = Files::make("start_foreign");
    files.1.issue(&files.0, "old", 0);
    fs::copy(foreign.0.join("kv1.pem"), files.0.join("foreign.pem")).unwrap();
    files.write("empty", "", "600");
    files.write("broken", "# users\nalice\n", "600");
    files.write(
        "open.key",
        &fs::read_to_string(files.path("kv1.key")).unwrap(),
        "644",
    );
    for (flag, name, reason) in [
        ("--tls-cert", "absent", "No such file"),
        ("--tls-cert", "empty", "no certificate in this file"),
        ("--tls-cert", "old.pem", "expired"),
        (
            "--tls-cert",
            "foreign.pem",
            "not signed by the authority in",
        ),
        ("--tls-cert", "ca.pem", "a CA's or self-signed"),
        ("--tls-cert", "kv2.pem", "not the key of the certificate"),
        ("--tls-key", "open.key", "mode is 0644"),
        ("--tls-key", "empty", "no private key"),
        ("--auth-file", "broken", "line 2: 1 words"),
    ] {
        let flags = files.flags((flag, name));
        let (code, complaint) = ended("--listen=127.0.0.1:0", &flags);
        assert_eq!(code, Some(1), "{complaint}");
        let (code, checked) = ended("--check", &flags);
        assert!(code == Some(1) && checked.contains(reason), "{checked}");
        let is_one = complaint.lines().count() == 1;
        assert!(is_one && complaint.contains(reason), "{name}: {complaint}");
        let named = if reason.contains("the key") {
            "kv1.key"
        } else {
            name
        };
        assert!(complaint.contains(&files.path(named)), "{complaint}");
    }
}

#[test]
fn a_thousand_unfinished_handshakes_delay_nobody() {
    // A stalled machine can outlast the handshakes once. A server that makes clients wait for them does so every time.
    const ATTEMPTS: usize = 5;
    let files = Files::make("unfinished");
    batchkv_cli::open_file_limit::raise_limit();
    let is_served = (0..ATTEMPTS).any(|_| serves_before_handshakes_time_out(&files));
    assert!(is_served, "each client waited for the handshakes to end");
}

/// Whether a new server answers a client while the oldest of many unfinished handshakes is still open.
fn serves_before_handshakes_time_out(files: &Files) -> bool {
    const UNFINISHED: usize = 1000;
    let server = files.start();
    let before = server.status_kb("VmRSS");
    let began = Instant::now();
    let unfinished: Vec<Peer> = { 0..UNFINISHED }
        .map(|_| {
            let mut peer = Peer::silent(server.address);
            // The beginning of a TLS record of 16 KiB.
            peer.send(&[0x16, 3, 1, 0x40, 0, 1]);
            peer
        })
        .collect();
    let credentials = CredentialFiles {
        ca: Some(files.path("ca.pem").into()),
        token: Some(files.path("reader").into()),
        ..CredentialFiles::default()
    };
    let answer = ask(&server, "kv1", &credentials, &[client()]);
    assert!(matches!(answer, Ok(Control::ServerHello(_))), "{answer:?}");
    if !unfinished[0].is_open() {
        let has_timed_out = began.elapsed() >= HANDSHAKE_TIME_MAX;
        assert!(has_timed_out, "the server closed it to free a slot");
        return false;
    }
    let each_kb = (server.status_kb("VmRSS") - before) / UNFINISHED as u64;
    assert!(each_kb < 64, "{each_kb} kB for each");
    true
}

#[test]
fn tls_sessions_are_part_of_the_memory_for_connections() {
    const BUDGET_BYTES: u64 = 1 << 20;
    const PEERS_MAX: usize = 90;
    let files = Files::make("budget");
    let access = AccessControl::load(
        ServerFiles {
            certificate: files.path("kv1.pem").into(),
            key: files.path("kv1.key").into(),
            ca: files.path("ca.pem").into(),
            users: None,
            is_optional: false,
        },
        Default::default(),
    );
    let trusting = CredentialFiles {
        ca: Some(files.path("ca.pem").into()),
        ..CredentialFiles::default()
    };
    let listener = Listeners::from(TcpListener::bind("127.0.0.1:0").unwrap());
    let listener = listener.guarded_by(access.unwrap());
    with_server(listener, BUDGET_BYTES, |address| {
        let open = || connect(address, "kv1", &trusting, &[client()]);
        // Their own buffers would fit, and the sessions of a third of them.
        let peers: Vec<_> = (0..PEERS_MAX).map_while(|_| open().ok()).collect();
        assert!((8..=32).contains(&peers.len()), "{} peers", peers.len());
        drop(peers);
        wait_until("no memory is given back", || open().is_ok());
    });
}
