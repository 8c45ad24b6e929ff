//! The real server program, and peers that exchange raw bytes with it.

#![allow(dead_code, reason = "each test program uses a part")]
#![allow(
    clippy::unwrap_used,
    reason = "a test stops at the first thing that fails"
)]

pub(crate) mod cluster;
pub(crate) mod running;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use batchkv_protocol::control::{FEATURE_REFERENCES, FEATURE_SERVER_TIME, MAGIC, VERSION};
use batchkv_protocol::{
    Answer, AnswerFrame, ClientHello, Control, Counters, ErrorFrame, PartitionMap, ReceiveBuffer,
    RequestWriter, SendBuffer,
};

/// Longer than any step of these tests takes. It only bounds tests that would hang, and measures nothing.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(240);

/// Waits for what other threads or programs do. `otherwise` says what is wrong if it never comes.
pub(crate) fn wait_until(otherwise: &str, mut is_there: impl FnMut() -> bool) {
    let begin = Instant::now();
    while !is_there() {
        assert!(begin.elapsed() < TIMEOUT, "{otherwise}");
        // Looking all the time would take a core from those that are waited for.
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// An empty directory for one test, which `name` identifies.
pub(crate) fn directory(name: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    if path.exists() {
        std::fs::remove_dir_all(&path).unwrap();
    }
    path
}

/// An address that stays free while its server is down. The system would give a free port of 127.0.0.1 to the next test that
/// asks for one, so each address has a loopback IP of its own.
pub(crate) fn exclusive_address() -> String {
    static NEXT_HOST: AtomicU32 = AtomicU32::new(1);
    let host = u8::try_from(NEXT_HOST.fetch_add(1, Ordering::Relaxed)).unwrap();
    let [.., pid_high, pid_low] = std::process::id().to_be_bytes();
    let ip = Ipv4Addr::new(127, 128 | pid_high, pid_low, host);
    let listener = TcpListener::bind((ip, 0)).unwrap();
    listener.local_addr().unwrap().to_string()
}

/// Runs `batchkv-admin`, which a build of the workspace puts beside the server.
pub(crate) fn admin(words: &[&str]) -> String {
    let program = Path::new(env!("CARGO_BIN_EXE_batchkv-server")).with_file_name("batchkv-admin");
    let output = Command::new(program)
        .args(words)
        .output()
        .expect("cargo build --workspace");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Reads once. Linux does not restart a read with a timeout after a signal or a suspension.
pub(crate) fn read_some(stream: &mut TcpStream, buffer: &mut [u8]) -> std::io::Result<usize> {
    loop {
        match stream.read(buffer) {
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// A running server program; killed when dropped.
pub(crate) struct Server {
    child: Child,
    pub address: SocketAddr,
    lines: BufReader<std::process::ChildStdout>,
    complaints: BufReader<std::process::ChildStderr>,
}

impl Server {
    pub(crate) fn start(arguments: &[&str]) -> Self {
        Self::start_after("", arguments)
    }

    /// Starts the server from a shell that has executed `preparation`.
    pub(crate) fn start_after(preparation: &str, arguments: &[&str]) -> Self {
        let mut child = Command::new("sh")
            .args(["-c", &format!("{preparation}\nexec \"$0\" \"$@\"")])
            .arg(env!("CARGO_BIN_EXE_batchkv-server"))
            .args(["--listen", "127.0.0.1:0"])
            .args(arguments)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap());
        let mut ready = String::new();
        // The addresses of other listeners come first.
        while lines.read_line(&mut ready).unwrap() > 0 && ready.starts_with("http ") {
            ready.clear();
        }
        let address = ready
            .trim()
            .strip_prefix("ready ")
            .expect(&ready)
            .parse()
            .unwrap();
        let complaints = BufReader::new(child.stderr.take().unwrap());
        Self {
            child,
            address,
            lines,
            complaints,
        }
    }

    /// Waits for the next line of the server's error output.
    pub(crate) fn complaint(&mut self) -> String {
        let mut complaint = String::new();
        self.complaints.read_line(&mut complaint).unwrap();
        complaint
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// A number of kB from `/proc/PID/status`.
    pub(crate) fn status_kb(&self, field: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let line = status.lines().find(|line| line.starts_with(field)).unwrap();
        line.split_whitespace().nth(1).unwrap().parse().unwrap()
    }

    /// Ends the server with SIGTERM. Returns its exit status, its remaining output, and its error output.
    pub(crate) fn stop(mut self) -> (ExitStatus, String, String) {
        let killed = Command::new("kill")
            .args(["-TERM", &self.pid().to_string()])
            .status()
            .unwrap();
        assert!(killed.success(), "the server was gone already");
        let (mut printed, mut complaints) = (String::new(), String::new());
        self.lines.read_to_string(&mut printed).unwrap();
        self.complaints.read_to_string(&mut complaints).unwrap();
        (self.child.wait().unwrap(), printed, complaints)
    }

    /// Waits until the server ends by itself. Returns its exit code and its error output.
    pub(crate) fn end(mut self) -> (Option<i32>, String) {
        let mut complaints = String::new();
        self.complaints.read_to_string(&mut complaints).unwrap();
        (self.child.wait().unwrap().code(), complaints)
    }

    /// Like [`stop`](Self::stop), but the server must end successfully and without a complaint.
    pub(crate) fn stop_well(self) -> String {
        let (status, printed, complaints) = self.stop();
        assert!(status.success(), "{status}: {complaints}");
        assert_eq!(complaints, "");
        printed
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// A connection whose bytes the test writes and reads.
pub(crate) struct Peer {
    pub stream: TcpStream,
    input: ReceiveBuffer,
    map: PartitionMap,
    requests: u64,
}

/// An answer that owns its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answered {
    Value(Vec<u8>),
    Other(Answer<'static>),
}

impl Peer {
    /// Connects and sends nothing.
    pub(crate) fn silent(address: SocketAddr) -> Self {
        Self::silent_on(TcpStream::connect(address).unwrap())
    }

    fn silent_on(stream: TcpStream) -> Self {
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_write_timeout(Some(TIMEOUT)).unwrap();
        Self {
            stream,
            input: ReceiveBuffer::default(),
            map: PartitionMap::fixed(1, 1).unwrap(),
            requests: 0,
        }
    }

    /// Connects and sends a hello.
    pub(crate) fn greeted(address: SocketAddr) -> Self {
        Self::greeted_on(TcpStream::connect(address).unwrap())
    }

    pub(crate) fn greeted_on(stream: TcpStream) -> Self {
        let mut peer = Self::silent_on(stream);
        peer.send(&hello(VERSION, VERSION));
        let hello = peer.receive_control();
        assert!(matches!(hello, Control::ServerHello(_)), "{hello:?}");
        peer
    }

    /// Whether the server has neither sent anything nor closed the connection.
    pub(crate) fn is_open(&self) -> bool {
        self.stream.set_nonblocking(true).unwrap();
        let peeked = self.stream.peek(&mut [0]);
        self.stream.set_nonblocking(false).unwrap();
        peeked.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).unwrap();
    }

    /// The next frame's body, or `None` at the end of the stream.
    pub(crate) fn receive(&mut self) -> Option<Vec<u8>> {
        loop {
            if let Some(body) = self.input.body().unwrap() {
                let body = body.to_vec();
                self.input.consume();
                return Some(body);
            }
            match read_some(&mut self.stream, self.input.spare()).unwrap() {
                0 => return None,
                count => self.input.filled(count),
            }
        }
    }

    pub(crate) fn receive_control(&mut self) -> Control {
        let control = Control::decode(&self.receive().expect("a frame")).unwrap();
        if let Control::ServerHello(hello) = &control {
            self.map = PartitionMap::new(hello.partitions.clone().into()).unwrap();
        }
        control
    }

    /// The text of the server's error frame, which must be its last frame.
    pub(crate) fn receive_error(&mut self) -> String {
        loop {
            let body = self.receive().expect("an error frame");
            if let Ok(Control::Error(ErrorFrame { text })) = Control::decode(&body) {
                assert_eq!(self.receive(), None, "the server closes behind an error");
                return text;
            }
        }
    }

    /// The frames of a request. Each call of `write` adds one operation.
    pub(crate) fn request(
        &mut self,
        operations: usize,
        mut write: impl FnMut(usize, &mut Placing<'_, '_>) -> bool,
    ) -> Vec<u8> {
        let mut out = SendBuffer::default();
        self.requests += 1;
        let mut writer = RequestWriter::begin(&mut out, self.requests);
        let mut at = 0;
        while at < operations {
            if write(
                at,
                &mut Placing {
                    writer: &mut writer,
                    map: &self.map,
                },
            ) {
                at += 1;
            } else {
                writer.finish(false);
                writer = RequestWriter::begin(&mut out, self.requests);
            }
        }
        writer.finish(true);
        out.pending().to_vec()
    }

    /// Reads `count` answers, in the order in which the server sends them.
    pub(crate) fn answers(&mut self, count: usize) -> Vec<Answered> {
        let mut answered = Vec::new();
        while answered.len() < count {
            let body = self.receive().expect("more answers");
            let mut frame = AnswerFrame::parse(&body).unwrap();
            while frame.next_piece().unwrap().is_some() {
                while let Some(answer) = frame.next_answer().unwrap() {
                    answered.push(own(answer));
                }
            }
            assert_eq!(
                frame.last,
                answered.len() == count,
                "the last mark stands on the last frame"
            );
        }
        answered
    }

    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) -> Answered {
        let frames = self.request(1, |_, place| place.put(key, value));
        self.send(&frames);
        self.answers(1).remove(0)
    }

    pub(crate) fn get(&mut self, key: &[u8]) -> Answered {
        let frames = self.request(1, |_, place| place.get(key));
        self.send(&frames);
        self.answers(1).remove(0)
    }

    pub(crate) fn delete(&mut self, key: &[u8]) -> Answered {
        let frames = self.request(1, |_, place| place.delete(key));
        self.send(&frames);
        self.answers(1).remove(0)
    }

    pub(crate) fn counters(&mut self) -> Counters {
        let mut out = SendBuffer::default();
        Control::CountersRequest.write(&mut out);
        self.send(out.pending());
        match self.receive_control() {
            Control::Counters(counters) => counters,
            other => panic!("{other:?}"),
        }
    }
}

/// Adds operations to the group of their key's partition.
pub(crate) struct Placing<'w, 'o> {
    writer: &'w mut RequestWriter<'o>,
    map: &'w PartitionMap,
}

impl Placing<'_, '_> {
    pub(crate) fn get(&mut self, key: &[u8]) -> bool {
        self.writer.get(self.map.partition_of(key), 1, key)
    }

    pub(crate) fn delete(&mut self, key: &[u8]) -> bool {
        self.writer.delete(self.map.partition_of(key), 1, key)
    }

    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) -> bool {
        let target = self
            .writer
            .put(self.map.partition_of(key), 1, key, value.len());
        target.map(|target| target.copy_from_slice(value)).is_some()
    }
}

pub(crate) fn own(answer: Answer<'_>) -> Answered {
    match answer {
        Answer::Value(value) => Answered::Value(value.to_vec()),
        Answer::Missing => Answered::Other(Answer::Missing),
        Answer::Stored => Answered::Other(Answer::Stored),
        Answer::Deleted { existed } => Answered::Other(Answer::Deleted { existed }),
        Answer::Refused(reason) => Answered::Other(Answer::Refused(reason)),
        Answer::WrongOwner(known) => Answered::Other(Answer::WrongOwner(known)),
        Answer::Opened { session } => Answered::Other(Answer::Opened { session }),
        Answer::StoredAs { version } => Answered::Other(Answer::StoredAs { version }),
        Answer::Records(records) => Answered::Value(records.as_bytes().to_vec()),
        _ => unreachable!("only plain operations are sent"),
    }
}

/// A hello frame for a range of versions.
pub(crate) fn hello(version_min: u16, version_max: u16) -> Vec<u8> {
    // Unknown bits are ignored. Features that change answers are offered only where a test needs them.
    let features = !(FEATURE_REFERENCES | FEATURE_SERVER_TIME);
    hello_frame(version_min, version_max, features)
}

/// A hello frame that offers `features`.
pub(crate) fn hello_offering(features: u64) -> Vec<u8> {
    hello_frame(VERSION, VERSION, features)
}

fn hello_frame(version_min: u16, version_max: u16, features: u64) -> Vec<u8> {
    let mut out = SendBuffer::default();
    let hello = ClientHello {
        magic: MAGIC,
        version_min,
        version_max,
        features,
        client_id: [1; 16],
    };
    Control::ClientHello(hello).write(&mut out);
    out.pending().to_vec()
}

/// A frame around `body`.
pub(crate) fn framed(body: &[u8]) -> Vec<u8> {
    let mut frame = (body.len() as u32).to_le_bytes().to_vec();
    frame.extend(body);
    frame
}
