//! What the file of a store provides, and the connection to the store.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use batchkv_protocol::{Answer, Counters, Malformed, Operation};
use batchkv_security::SecureStream;
use tokio::io::{AsyncRead, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;

use crate::contents::Contents;
use crate::endpoint::Endpoint;
use crate::run_settings::RunSettings;
use crate::traffic;

/// A connection to a store, plain or by TLS.
pub(crate) type StoreSocket = SecureStream<TcpStream>;

/// Most bytes of one read from a store.
const READ_BYTES: usize = 64 << 10;
/// A store may fail at random, or shed load. So an error in reply to a check counts only after this many attempts.
pub(crate) const ATTEMPTS_MAX: u32 = 12;
/// Each failed attempt lengthens the pause before the next one by this time.
pub(crate) const ATTEMPT_PAUSE: Duration = Duration::from_millis(10);
/// The likely causes of a reply that does not fit its command.
pub(crate) const OUT_OF_STEP: &str =
    "another protocol, or answers out of order, which --target-options serial avoids";
/// A message has at most this many characters of a store's error.
const ERROR_CHARS_MAX: usize = 200;

/// Why a store cannot be used, or not any more.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Fault {
    text: String,
    /// Whether the store may go on with another server.
    pub(crate) is_loss: bool,
    /// Whether the connection has ended, with or without an error reply. A new connection may succeed.
    pub(crate) is_hang_up: bool,
    is_breach: bool,
    /// Whether the store wants a login that the address lacks, or refuses the given one.
    pub(crate) is_of_login: bool,
    /// Whether the client leaves a member because of an error reply. The protocol has the words of that reply.
    pub(crate) is_error_reply: bool,
}

impl Fault {
    /// Whether the store breaks a rule of its contract. The text then has several lines, with the cause and the cure.
    #[must_use]
    pub fn is_breach(&self) -> bool {
        self.is_breach
    }

    pub(crate) fn breach(text: String) -> Self {
        Self {
            is_breach: true,
            ..Self::new(text)
        }
    }

    pub(crate) fn of_login(text: String) -> Self {
        Self {
            is_of_login: true,
            ..Self::new(text)
        }
    }

    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            is_loss: false,
            is_hang_up: false,
            is_breach: false,
            is_of_login: false,
            is_error_reply: false,
        }
    }

    /// A server is lost, or does not lead its store any more.
    pub(crate) fn lost(text: impl Into<String>) -> Self {
        Self {
            is_loss: true,
            is_hang_up: true,
            ..Self::new(text)
        }
    }

    pub(crate) fn error_reply() -> Self {
        Self {
            is_error_reply: true,
            ..Self::lost("the member has answered with an error")
        }
    }

    /// The first bytes of an answer that does not belong to the store's protocol.
    pub(crate) fn foreign(store: &str, received: &[u8]) -> Self {
        let text = String::from_utf8_lossy(&received[..received.len().min(40)]);
        Self::new(format!(
            "its answer {text:?} is not what {store} answers here: {OUT_OF_STEP}"
        ))
    }
}

/// The words for a store's error reply.
pub(crate) fn answers_text(error: &[u8]) -> String {
    let error = String::from_utf8_lossy(error);
    let shown: String = error.chars().take(ERROR_CHARS_MAX).collect();
    format!("it answers {shown:?}")
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        Self::lost(format!("the connection to the store failed: {error}"))
    }
}

impl From<Malformed> for Fault {
    fn from(error: Malformed) -> Self {
        Self::new(error.to_string())
    }
}

/// What begins a buffer of received bytes, and its length there; `None` if it is incomplete.
pub(crate) type Parsed<T> = Result<Option<(usize, T)>, Fault>;

/// A part of a store's replies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reply<'a> {
    /// The answer to the next operation.
    Answer(Answer<'a>),
    /// Bytes that answer no operation.
    Nothing,
    /// The store has confirmed all answers before. Only protocols that [confirm](StoreProtocol::confirms) send this.
    Confirmed,
    /// The next operation was not executed, and another server must get it. Only members, and protocols that
    /// [redirect](StoreProtocol::redirects), send this.
    Redirected,
}

/// The server that has the key of an operation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Redirect {
    /// `host:port`.
    pub(crate) host: String,
    /// Whether the store's map has changed. If not, the key is still moving.
    pub(crate) is_lasting: bool,
}

/// What a store tells of itself. A field that it does not tell is empty.
#[derive(Debug, Default)]
pub(crate) struct StoreStatus {
    /// Nanoseconds since 1970 by the store's clock.
    pub(crate) unix_nanos: u64,
    /// CPU time of each thread that executes commands.
    pub(crate) threads_cpu_micros: Vec<u64>,
    /// The operations of all clients since the store's start.
    pub(crate) counters: Counters,
    /// Version and settings, each with its name.
    pub(crate) settings: Vec<(String, String)>,
    pub(crate) removed: Option<Removed>,
}

impl StoreStatus {
    /// Adds the status of another server of the same store.
    pub(crate) fn add(&mut self, other: Self) {
        self.unix_nanos = self.unix_nanos.max(other.unix_nanos);
        self.threads_cpu_micros.extend(other.threads_cpu_micros);
        self.counters += other.counters;
        if self.settings.is_empty() {
            self.settings = other.settings;
        }
        self.removed = self.removed.zip(other.removed).map(|(own, other)| Removed {
            evicted: own.evicted + other.evicted,
            expired: own.expired + other.expired,
        });
    }
}

/// Records that a store has removed by itself since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Removed {
    /// To free memory.
    pub(crate) evicted: u64,
    /// Because their time was over.
    pub(crate) expired: u64,
}

/// The protocol of a store on one connection: operations become commands, and replies become answers, in the same order. Only the
/// methods that return futures wait for the store.
pub(crate) trait StoreProtocol: Clone + Send + Sync + 'static {
    /// The beginning of the store's addresses.
    const SCHEME: &'static str;
    /// The store's usual port.
    const PORT: u16;
    /// How much early or late a record may expire; `None` if the protocol translates no updates.
    const EXPIRY_ERROR: Option<Duration> = None;

    /// A protocol with these options, each a word or `NAME=VALUE`.
    ///
    /// # Errors
    /// When the store has no such option. The text names the allowed ones.
    fn new(options: &[String]) -> Result<Self, String>;

    /// The protocol with only the get and the set of the [contract](crate::contract); `None` if the store has no contract.
    fn of_contract() -> Option<Self> {
        None
    }

    /// The bytes with which the contract gives this answer for `key`.
    fn contract_reply(_key: &str, _answer: Answer<'_>) -> Vec<u8> {
        Vec::new()
    }

    /// The commands that the protocol can do without, in the order in which they are [tried](Self::takes_command).
    fn optional_commands(&self, _run: &RunSettings) -> Vec<&'static str> {
        Vec::new()
    }

    /// Logs in on a new connection for the detection of optional commands, and makes sure that the store answers a get.
    fn begin_detection(
        &self,
        _endpoint: &Endpoint,
        _store: &mut StoreStream,
    ) -> impl Future<Output = Result<(), Fault>> + Send {
        async { Ok(()) }
    }

    /// Whether the store takes an optional command. Only after `Ok(true)` the connection is still usable.
    fn takes_command(
        &self,
        _command: &'static str,
        _store: &mut StoreStream,
    ) -> impl Future<Output = Result<bool, Fault>> + Send {
        async { Ok(true) }
    }

    /// Logs in on a new connection, and makes sure that the store speaks this protocol.
    fn open(
        &mut self,
        endpoint: &Endpoint,
        store: &mut StoreStream,
    ) -> impl Future<Output = Result<(), Fault>> + Send;

    /// Asks for the store's status.
    fn status(
        &mut self,
        store: &mut StoreStream,
    ) -> impl Future<Output = Result<StoreStatus, Fault>> + Send;

    /// What the server holds, as far as it tells that.
    fn contents(
        &mut self,
        store: &mut StoreStream,
    ) -> impl Future<Output = Result<Contents, Fault>> + Send;

    /// What a user should know before a run, as sentences with their cure. Fails if the run is not possible.
    fn warnings(
        &mut self,
        _run: &RunSettings,
        _store: &mut StoreStream,
    ) -> impl Future<Output = Result<Vec<String>, Fault>> + Send {
        async { Ok(Vec::new()) }
    }

    /// The number of the store's threads that serve connections, as [`open`](Self::open) has found it.
    fn threads(&self) -> u32 {
        1
    }

    /// The addresses of all servers that hold a part of the keys, as [`open`](Self::open) has found them. Empty: this server
    /// holds all keys.
    fn servers(&self) -> &[String] {
        &[]
    }

    /// Present if this server is a sentinel: the epoch of its view. A sentinel that is cut off keeps an old one.
    fn sentinel_epoch(&self) -> Option<u64> {
        None
    }

    /// The index in [`servers`](Self::servers) of the server that holds `key`.
    fn server_of(&self, _key: &[u8]) -> usize {
        0
    }

    /// Whether the store may move keys between its [`servers`](Self::servers), and then sends [`Reply::Redirected`].
    fn redirects(&self) -> bool {
        false
    }

    /// The redirect that the last reply had, once. An empty host name, or `?`, stands for that of this connection.
    fn take_redirect(&mut self) -> Option<Redirect> {
        None
    }

    /// Appends what must precede the command for a key that is still moving.
    fn announce_redirected(&mut self, _commands: &mut Vec<u8>) {}

    /// Asks a server again which servers have which keys.
    fn read_map(
        &mut self,
        _store: &mut StoreStream,
    ) -> impl Future<Output = Result<(), Fault>> + Send {
        async { Ok(()) }
    }

    /// Whether a refused operation may go to another member. The protocol then refuses it with `Refusal::NoLeader`.
    fn changes_members(&self, run: &RunSettings) -> bool {
        run.has_members && self.servers().is_empty() && !self.confirms()
    }

    /// Whether answers must wait for [`Reply::Confirmed`].
    fn confirms(&self) -> bool {
        false
    }

    /// How many of the `waiting` bytes of commands one write may have. `all` includes those that were written.
    fn write_bytes(&self, waiting: usize, _all: usize) -> usize {
        waiting
    }

    /// Whether consecutive operations of a kind share a command, so that long runs of them pay.
    fn joins(&self) -> bool {
        false
    }

    /// Appends the command for an operation. It may be incomplete until [`end_frame`](Self::end_frame).
    ///
    /// # Errors
    /// When the protocol has no command for it.
    fn ask(&mut self, operation: Operation<'_>, commands: &mut Vec<u8>) -> Result<(), Fault>;

    /// Completes the commands. `is_last` says that a batch ends here.
    fn end_frame(&mut self, _is_last: bool, _commands: &mut Vec<u8>) {}

    /// Whether a command has no complete reply yet.
    fn awaits_reply(&self) -> bool;

    /// The next reply at the start of `received`, and its length in bytes; `None` if it is incomplete, or none is due.
    ///
    /// # Errors
    /// When the bytes are no reply to the next command, or an error after which the connection is of no use.
    fn reply<'a>(&'a mut self, received: &'a [u8]) -> Parsed<Reply<'a>>;

    /// Hands `take` the values that [`reply`](Self::reply) would give next, until it refuses one. Returns the length of the
    /// taken replies in bytes. This is a fast path: it may stop at any reply.
    fn take_values(&mut self, _received: &[u8], _take: impl FnMut(&[u8]) -> bool) -> usize {
        0
    }

    /// The store's own reason for a failed operation since the last call, with the cure.
    /// An [`Answer`] has only batchkv's nearest reason.
    fn take_refusal(&mut self) -> Option<String>;
}

/// Received bytes that are not used yet: `bytes[start..end]`.
#[derive(Debug, Default)]
pub(crate) struct Received {
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    /// Whether the connection has ended.
    pub(crate) is_lost: bool,
    /// The number of reads that have brought bytes.
    pub(crate) reads: u64,
}

impl Received {
    #[cfg(test)]
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self {
            bytes: bytes.to_vec(),
            start: 0,
            end: bytes.len(),
            ..Self::default()
        }
    }

    pub(crate) fn held(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    pub(crate) fn consume(&mut self, count: usize) {
        self.start += count;
        debug_assert!(self.start <= self.end);
    }

    /// The next reply of a protocol.
    pub(crate) fn reply<'a>(
        &'a mut self,
        protocol: &'a mut impl StoreProtocol,
    ) -> Result<Option<Reply<'a>>, Fault> {
        let Self {
            bytes, start, end, ..
        } = self;
        let reply = protocol.reply(&bytes[*start..*end])?;
        Ok(reply.map(|(used, reply)| {
            *start += used;
            reply
        }))
    }

    /// See [`StoreProtocol::take_values`].
    #[inline(always)]
    pub(crate) fn take_values(
        &mut self,
        protocol: &mut impl StoreProtocol,
        take: impl FnMut(&[u8]) -> bool,
    ) {
        self.start += protocol.take_values(self.held(), take);
    }

    /// Reads once.
    pub(crate) fn poll_read(
        &mut self,
        socket: &mut StoreSocket,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Fault>> {
        if self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
        }
        // A long value needs few reads, since the buffer doubles.
        let wanted = self.end + self.end.max(READ_BYTES);
        if self.bytes.len() < wanted {
            self.bytes.resize(wanted, 0);
        }
        let mut space = ReadBuf::new(&mut self.bytes[self.end..]);
        let read = ready!(Pin::new(socket).poll_read(context, &mut space));
        self.is_lost = space.filled().is_empty();
        read?;
        match space.filled().len() {
            0 => Poll::Ready(Err(Fault::lost("the store has closed the connection"))),
            count => {
                traffic::count_received(count);
                self.end += count;
                self.reads += 1;
                Poll::Ready(Ok(()))
            }
        }
    }
}

/// What all connections to a store know of the run.
#[derive(Debug, Default)]
pub(crate) struct StreamSettings {
    pub(crate) run: RunSettings,
    /// Whether a connection has one command at a time.
    pub(crate) is_serial: bool,
}

/// A connection to a store.
#[derive(Debug)]
pub(crate) struct StoreStream {
    /// `host:port`.
    pub(crate) host: String,
    pub(crate) socket: StoreSocket,
    pub(crate) received: Received,
    /// The last reply to [`ask`](Self::ask), if that was an error.
    pub(crate) last_error: Option<String>,
    /// The [optional commands](StoreProtocol::optional_commands) that the store does not take.
    pub(crate) missing: Arc<[&'static str]>,
    pub(crate) settings: Arc<StreamSettings>,
}

impl StoreStream {
    pub(crate) fn scratch_key(&self) -> String {
        self.settings.run.scratch_key()
    }

    /// Sends an optional command and a get, as far as the connection may have both at once. Returns the part that must wait for
    /// the first reply. A store that ignores the command then shows that at once, by its reply to the get.
    pub(crate) async fn send_with_get<'a>(
        &mut self,
        command: &[u8],
        get: &'a [u8],
    ) -> Result<&'a [u8], Fault> {
        let (now, later) = get.split_at(if self.settings.is_serial {
            0
        } else {
            get.len()
        });
        self.ask(&[command, now].concat(), |_| Ok(Some((0, ()))))
            .await?;
        Ok(later)
    }

    pub(crate) fn lacks(&self, command: &str) -> bool {
        self.missing.contains(&command)
    }

    /// A full store sends an error, and then closes the connection.
    pub(crate) fn explain(&self, fault: Fault) -> Fault {
        match &self.last_error {
            Some(error) if fault.is_loss => Fault {
                text: format!(
                    "{} answered {error:?} and closed the connection; if it limits its clients, raise that limit or lower --connections",
                    self.host
                ),
                is_loss: false,
                ..fault
            },
            _ => fault,
        }
    }

    /// Sends commands, and takes what `parse` makes of the reply once that is complete. For what is asked seldom.
    ///
    /// # Errors
    /// When the connection fails, and the errors of `parse`.
    pub(crate) async fn ask<T>(
        &mut self,
        commands: &[u8],
        mut parse: impl FnMut(&[u8]) -> Parsed<T> + Send,
    ) -> Result<T, Fault> {
        self.socket.write_all(commands).await?;
        traffic::count_sent(commands.len());
        loop {
            if let Some((used, value)) = parse(self.received.held())? {
                self.last_error = error_text(&self.received.held()[..used]);
                self.received.consume(used);
                return Ok(value);
            }
            poll_fn(|context| self.received.poll_read(&mut self.socket, context)).await?;
        }
    }
}

/// The text of a reply that is an error of Redis or memcached.
fn error_text(reply: &[u8]) -> Option<String> {
    let is_error = ["-", "ERROR", "SERVER_ERROR"]
        .iter()
        .any(|start| reply.starts_with(start.as_bytes()));
    is_error.then(|| {
        String::from_utf8_lossy(reply)
            .trim_matches(['-', '\r', '\n'])
            .to_owned()
    })
}
