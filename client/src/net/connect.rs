//! Makes connections: looks up addresses, opens a socket, and exchanges hellos with the server.

use crate::error::{ConnectError, Loss};
use crate::net::connection::{Connection, ConnectionShared, Traffic};
use crate::net::dial;
use crate::net::io_task::IoTask;
use crate::net::system::{TcpStream, prepare, random_word};
use crate::net::system_limits::SystemLimit;
use crate::net::transport::Transport;
use crate::routing::routing_table::RoutingTable;
use crate::wire::handshake::{self, HandshakeOffer};
use crate::wire::pipelined_request::PipelinedRequest;
use batchkv_protocol::control::{
    FEATURE_CLUSTER, FEATURE_MAP, FEATURE_REFERENCES, FEATURE_SCANS, FEATURE_SERVER_TIME,
    FEATURE_STATUS, FEATURE_STORE_STATE, FEATURE_THREAD_TIMES, FEATURE_UPDATES,
};
use batchkv_protocol::{Control, Login, PartitionMap, ReceiveBuffer, SendBuffer, ServerHello};
use batchkv_security::Credentials;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Default time limit for finding, reaching and greeting a server. It lets a program report an error within 5 seconds.
pub const CONNECT_TIME: Duration = Duration::from_secs(4);
/// Default of [`ConnectOptions::silence_time`].
pub const SILENCE_TIME: Duration = Duration::from_secs(10);

/// Time between two attempts to connect to a cluster that is starting.
const START_PAUSE: Duration = Duration::from_millis(100);

/// How the client makes and keeps connections.
#[derive(Debug, Clone)]
pub struct ConnectOptions {
    /// Time limit for finding, reaching and greeting a server, for all its addresses together.
    pub connect_time: Duration,
    /// The client drops a connection when the server owes answers and no byte has moved in either direction for this time.
    pub silence_time: Duration,
    /// The client's id on all its connections. `None` stands for a random id: one for each [`Client`](crate::Client), and one
    /// for each connection that belongs to no `Client`.
    pub client_id: Option<[u8; 16]>,
    /// Lets servers answer a repeated get with a reference to a value that is already in the same frame. The connection fails
    /// if the server lacks this feature.
    pub dedup_answers: bool,
    /// Lets the server report in each answer frame how long it took; see [`PipelinedRequest::served`]. It costs both sides
    /// 8 bytes per answer frame, and the server one clock reading. The connection fails if the server lacks this feature.
    pub server_time: bool,
    /// Lets the client ask for the server's status, if the server supports that; see [`Connection::status`].
    pub status: bool,
    /// Lets statuses have the state of the store and the CPU times of the server's threads. That doubles the server's work for each.
    pub thread_times: bool,
    /// Lets the server push maps, if it has that feature; see [`Greeting::into_learning`].
    pub maps: bool,
    /// Lets groups use the options of a cluster, if the server is a member of one; see
    /// [`options`](batchkv_protocol::group_options).
    pub cluster: bool,
    /// Whom the client trusts, and who it is. By default connections are plain.
    pub credentials: Credentials,
}

impl ConnectOptions {
    fn offer(&self) -> HandshakeOffer {
        let dedup_answers = u64::from(self.dedup_answers) * FEATURE_REFERENCES;
        let server_time = u64::from(self.server_time) * FEATURE_SERVER_TIME;
        let status = u64::from(self.status) * FEATURE_STATUS;
        let thread_times =
            u64::from(self.thread_times) * (FEATURE_THREAD_TIMES | FEATURE_STORE_STATE);
        let maps = u64::from(self.maps) * FEATURE_MAP;
        let cluster = u64::from(self.cluster) * FEATURE_CLUSTER;
        HandshakeOffer {
            client_id: self.client_id.unwrap_or_else(random_id),
            required: FEATURE_UPDATES | dedup_answers | server_time,
            optional: status | thread_times | maps | cluster | FEATURE_SCANS,
        }
    }
}

impl Default for ConnectOptions {
    /// [`CONNECT_TIME`], [`SILENCE_TIME`], a random id, and no optional feature.
    fn default() -> Self {
        Self {
            connect_time: CONNECT_TIME,
            silence_time: SILENCE_TIME,
            client_id: None,
            dedup_answers: false,
            server_time: false,
            status: false,
            thread_times: false,
            maps: false,
            cluster: false,
            credentials: Credentials::default(),
        }
    }
}

/// Sixteen random bytes, which identify a client.
pub(crate) fn random_id() -> [u8; 16] {
    let mut id = [0; 16];
    for half in id.as_chunks_mut().0 {
        *half = random_word().to_le_bytes();
    }
    id
}

/// A connected server that has sent its hello.
pub struct Greeting {
    address: String,
    stream: Transport,
    /// Bytes received after the hello.
    receive: ReceiveBuffer,
    traffic: Traffic,
    hello: ServerHello,
    map: PartitionMap,
    silence_time: Duration,
}

impl Greeting {
    /// The server's hello.
    #[must_use]
    pub fn hello(&self) -> &ServerHello {
        &self.hello
    }

    /// Whether the server pushes maps. The owners of partitions may then change.
    #[must_use]
    pub(crate) fn pushes_maps(&self) -> bool {
        self.hello.features & FEATURE_MAP != 0
    }

    /// Whether the server is a member of a cluster and accepts groups with options.
    #[must_use]
    pub fn is_of_cluster(&self) -> bool {
        self.hello.features & FEATURE_CLUSTER != 0
    }

    /// Whether the server accepts [scans](crate::Batch::scan). A scan covers all its records.
    #[must_use]
    pub fn can_scan(&self) -> bool {
        self.hello.features & FEATURE_SCANS != 0
    }

    /// The server's partition map.
    #[must_use]
    pub fn map(&self) -> &PartitionMap {
        &self.map
    }

    /// Turns the greeting into a connection. Spawn the [`IoTask`] on any runtime with time and network enabled, with
    /// `tokio::spawn`, or with `spawn_local` if `X` is not `Send`.
    pub fn into_connection<X: PipelinedRequest>(self) -> (Connection<X>, IoTask<X>) {
        self.connection(None)
    }

    /// Like [`into_connection`](Self::into_connection), but `routes` are updated from the maps that the server pushes.
    pub fn into_learning<X: PipelinedRequest>(
        self,
        routes: Arc<RoutingTable>,
    ) -> (Connection<X>, IoTask<X>) {
        self.connection(Some(routes))
    }

    fn connection<X: PipelinedRequest>(
        self,
        routes: Option<Arc<RoutingTable>>,
    ) -> (Connection<X>, IoTask<X>) {
        let shared = ConnectionShared::new(self.address, self.hello, self.map, self.traffic);
        let shared = Arc::new(shared);
        let io_task = IoTask::new(
            Arc::clone(&shared),
            self.stream,
            self.receive,
            self.silence_time,
            routes,
        );
        (Connection::new(shared), io_task)
    }
}

impl fmt::Debug for Greeting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Greeting")
            .field("address", &self.address)
            .field("hello", &self.hello)
            .finish_non_exhaustive()
    }
}

/// Connects to the server at `address` (`host:port`) and exchanges hellos. If the host has several addresses, the client
/// tries them concurrently and takes the first server that says hello.
///
/// ```no_run
/// # async fn example() -> Result<(), batchkv_client::ConnectError> {
/// use batchkv_client::internal::connect::{ConnectOptions, greet};
///
/// let greeting = greet("127.0.0.1:8080", &ConnectOptions::default()).await?;
/// println!("{} partitions", greeting.map().partitions().len());
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// When no batchkv server answers in time. The error names the address.
pub async fn greet(address: &str, options: &ConnectOptions) -> Result<Greeting, ConnectError> {
    greet_that(address, options, |_| Ok(())).await
}

/// [`greet`], until a server passes `is_meant`: one name may lead to several servers.
pub(crate) async fn greet_that(
    address: &str,
    options: &ConnectOptions,
    is_meant: impl Fn(&Greeting) -> Result<(), ConnectError>,
) -> Result<Greeting, ConnectError> {
    within(address, options, |stage| async move {
        let addresses = dial::addresses(address).await;
        let addresses = addresses.map_err(|error| match SystemLimit::reached() {
            Some(limit) => ConnectError::limit(address, limit),
            None => ConnectError::unreachable(address, error),
        })?;
        reach(&addresses, address, options, stage, is_meant).await
    })
    .await
}

/// [`greet`] for a server in this process, at the other end of `pipe`; `name` identifies it in errors.
/// The connection tries to read after each write, so the server may do its work inside the reads.
///
/// # Errors
/// As [`greet`].
pub async fn greet_over_pipe(
    pipe: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    name: &str,
    options: &ConnectOptions,
) -> Result<Greeting, ConnectError> {
    let greeting = say_hello(Transport::pipe(pipe), name, options);
    let greeting = timeout(options.connect_time, greeting).await;
    greeting.unwrap_or_else(|_| Err(timed_out(name, "hello", options)))
}

/// [Greets](greet) all `hosts` concurrently, within the time limit of one. Returns the greetings in the order of `hosts`.
///
/// ```no_run
/// # async fn example() -> Result<(), batchkv_client::ConnectError> {
/// use batchkv_client::internal::connect::{ConnectOptions, greet_all};
///
/// for greeting in greet_all(&["a:8080", "b:8080"], &ConnectOptions::default()).await? {
///     println!("server {}", greeting.hello().server_index);
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// The first error.
pub async fn greet_all(
    hosts: &[impl AsRef<str>],
    options: &ConnectOptions,
) -> Result<Vec<Greeting>, ConnectError> {
    // `try_join_all` would return the errors of many hosts in their order, and so wait for a silent one.
    let mut greetings = FuturesUnordered::new();
    for (index, host) in hosts.iter().enumerate() {
        greetings.push(async move { Ok((index, greet(host.as_ref(), options).await?)) });
    }
    let mut greeted = Vec::with_capacity(hosts.len());
    while let Some(greeting) = greetings.next().await {
        greeted.push(greeting?);
    }
    greeted.sort_by_key(|(index, _)| *index);
    Ok(greeted.into_iter().map(|(_, greeting)| greeting).collect())
}

/// [Greets](greet) all `hosts` concurrently, within the time limit of one. Returns each result in the order of `hosts`. Tries again
/// while the servers of a cluster are starting and none of them knows the cluster yet.
pub async fn greet_each(
    hosts: &[impl AsRef<str>],
    options: &ConnectOptions,
) -> Vec<Result<Greeting, ConnectError>> {
    let last_attempt = Instant::now() + options.connect_time - START_PAUSE;
    loop {
        let greetings: Vec<_> = hosts
            .iter()
            .map(|host| greet(host.as_ref(), options))
            .collect();
        let greeted = join_all(greetings).await;
        let mut errors = greeted.iter().filter_map(|it| it.as_ref().err());
        let is_starting =
            errors.clone().count() == hosts.len() && errors.any(ConnectError::is_starting);
        if !is_starting || Instant::now() > last_attempt {
            return greeted;
        }
        sleep(START_PAUSE).await;
    }
}

/// [Greets](greet) the server at `address` and turns the greeting into a connection, see
/// [`Greeting::into_connection`].
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use batchkv_client::internal::connect::{ConnectOptions, open};
/// use batchkv_client::internal::pipelined_request::NoRequest;
///
/// let options = ConnectOptions {
///     status: true,
///     ..ConnectOptions::default()
/// };
/// let (connection, io_task) = open::<NoRequest>("127.0.0.1:8080", &options).await?;
/// tokio::spawn(io_task);
/// println!("{:?}", connection.status().await?);
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// As [`greet`].
pub async fn open<X: PipelinedRequest>(
    address: &str,
    options: &ConnectOptions,
) -> Result<(Connection<X>, IoTask<X>), ConnectError> {
    Ok(greet(address, options).await?.into_connection())
}

/// Exchanges hellos over a stream that is already connected; `address` identifies it in errors.
///
/// # Errors
/// As [`greet`].
pub async fn over<X: PipelinedRequest>(
    stream: TcpStream,
    address: &str,
    options: &ConnectOptions,
) -> Result<(Connection<X>, IoTask<X>), ConnectError> {
    let deadline = Instant::now() + options.connect_time;
    let greeting = async {
        let stream = options.credentials.secure(address, stream).await;
        let stream = stream.map_err(|error| ConnectError::unreachable(address, error))?;
        say_hello(Transport::Socket(stream), address, options).await
    };
    let greeting = timeout_at(deadline, greeting).await;
    let greeting = greeting.unwrap_or_else(|_| Err(timed_out(address, "hello", options)));
    Ok(greeting?.into_connection())
}

/// The furthest stage that any attempt to reach a server has got to, as an index into [`MISSING`].
#[derive(Debug, Clone, Default)]
struct ConnectStage(Arc<AtomicUsize>);

/// The missing step at each stage.
const MISSING: [&str; 3] = ["address", "connection", "hello"];

impl ConnectStage {
    fn reached(&self, stage: usize) {
        self.0.fetch_max(stage, Ordering::Relaxed);
    }
}

/// Runs `reaching` with the time limit of `options`.
async fn within<F>(
    name: &str,
    options: &ConnectOptions,
    reaching: impl FnOnce(ConnectStage) -> F,
) -> Result<Greeting, ConnectError>
where
    F: Future<Output = Result<Greeting, ConnectError>>,
{
    let deadline = Instant::now() + options.connect_time;
    let stage = ConnectStage::default();
    let reached = timeout_at(deadline, reaching(stage.clone())).await;
    let missing = MISSING[stage.0.load(Ordering::Relaxed)];
    reached.unwrap_or_else(|_| Err(timed_out(name, missing, options)))
}

async fn reach(
    addresses: &[SocketAddr],
    name: &str,
    options: &ConnectOptions,
    stage: ConnectStage,
    is_meant: impl Fn(&Greeting) -> Result<(), ConnectError>,
) -> Result<Greeting, ConnectError> {
    stage.reached(1);
    let (stage, is_meant) = (&stage, &is_meant);
    let attempt = |address: SocketAddr| async move {
        let dial = || async move {
            let stream = TcpStream::connect(address).await;
            stream.inspect(|_| stage.reached(2))
        };
        let stream = options.credentials.connect(name, dial).await;
        let stream = stream.map_err(|error| ConnectError::unreachable(name, error))?;
        let greeting = say_hello(Transport::Socket(stream), name, options).await?;
        is_meant(&greeting).map(|()| greeting)
    };
    let reached = batchkv_retry::first_to_succeed(addresses.iter().copied(), attempt).await;
    reached.map_err(|failures| {
        most_telling(failures)
            .unwrap_or_else(|| ConnectError::unreachable(name, dial::no_address()))
    })
}

/// Picks the error to report: a wrong answer from one address says more than no answer from another.
fn most_telling(mut failures: Vec<ConnectError>) -> Option<ConnectError> {
    let told = |failure: &ConnectError| !matches!(failure, ConnectError::Unreachable { .. });
    let best = failures.iter().position(told).unwrap_or(0);
    (best < failures.len()).then(|| failures.swap_remove(best))
}

async fn say_hello(
    mut stream: Transport,
    address: &str,
    options: &ConnectOptions,
) -> Result<Greeting, ConnectError> {
    let (mut receive, mut traffic) = (ReceiveBuffer::default(), Traffic::default());
    let offer = options.offer();
    let mut send = SendBuffer::default();
    if let Some(token) = options.credentials.token() {
        let token = token.to_owned();
        Control::Login(Login { token }).write(&mut send);
    }
    offer.write(&mut send);
    let hello = exchange_hellos(&mut stream, &send, &mut receive, &mut traffic).await;
    let hello = hello.map_err(|loss| ConnectError::Handshake {
        address: address.to_owned(),
        loss,
    })?;
    let map = offer.check(&hello).map_err(|fault| ConnectError::Hello {
        address: address.to_owned(),
        fault,
    })?;
    Ok(Greeting {
        address: address.to_owned(),
        stream,
        receive,
        traffic,
        hello,
        map,
        silence_time: options.silence_time,
    })
}

async fn exchange_hellos(
    stream: &mut Transport,
    send: &SendBuffer,
    receive: &mut ReceiveBuffer,
    traffic: &mut Traffic,
) -> Result<ServerHello, Loss> {
    if let Transport::Socket(stream) = stream {
        prepare(stream.socket()).map_err(Loss::Write)?;
    }
    let hello = send.pending();
    stream.write_all(hello).await.map_err(Loss::Write)?;
    traffic.bytes_sent = hello.len() as u64;
    loop {
        if let Some(hello) = handshake::take(receive)? {
            return Ok(hello);
        }
        let bytes = stream.read(receive.spare()).await.map_err(Loss::Read)?;
        if bytes == 0 {
            return Err(match receive.is_empty() {
                true => Loss::ClosedByServer,
                false => Loss::CutOff,
            });
        }
        receive.filled(bytes);
        traffic.bytes_received += bytes as u64;
    }
}

fn timed_out(address: &str, missing: &'static str, options: &ConnectOptions) -> ConnectError {
    ConnectError::TimedOut {
        address: address.to_owned(),
        missing,
        time: options.connect_time,
    }
}

#[cfg(not(feature = "simulation"))]
#[cfg(test)]
mod tests;
