//! The barrier between the clients of a run: client 0 listens, the others connect to it.
//!
//! ```text
//! client I                                   client 0
//! batchkv 1 client I/N AGREEMENT\n   --->    all N are there and agree
//!                                    <---    run ID\n
//! draining\n                         <-->    draining\n               while late answers arrive; client 0 forwards it
//! at POINT\n                         --->    all N are there
//! clock\n                            --->
//!                                    <---    clock SECONDS\n          these two several times
//!                                    <---    go SECONDS\n
//! value NUMBER\n                     --->    all N have told one
//!                                    <---    combined NUMBER\n        for example their sum
//!                                    <---    failed REASON\n          instead, to all clients that are left
//! ended by hand\n                    <-->    ended by hand\n          instead of any line
//! ```
//!
//! Times are seconds since 1970 by client 0's clock. `go` has the time at which all clients continue. Each client converts it
//! to its own clock by comparing the two (see `clock_offset`). So all begin together, except for up to half the network's delay.
//!
//! Clients with a certificate use TLS, and let in only clients that have one of the same authority.
//!
//! If a client dies, its connection closes, and the barrier fails for all clients. Every wait has a time limit. A client that a
//! user ends early sends `ended by hand`, which is not a failure of the others.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::str::FromStr;
use std::task::Poll;
use std::time::Duration;

use batchkv_client::internal::dial;
use batchkv_report::measurement::clock_offset::{Offset, READINGS, Rate};
use batchkv_security::{
    AccessControl, HANDSHAKE_TIME_MAX, ListenerKind, Rejected, SecureStream, part,
};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, interval, timeout};

use crate::clock::{instant_at, unix_secs};
use crate::command::address::{ClientPosition, place};

/// The longest line, in bytes.
const LINE_BYTES_MAX: u64 = 4096;
/// The least time from the last arrival at a barrier to the common start. It exceeds TCP's shortest retransmission timeout, and
/// the time that a client on a busy machine waits for a core.
const START_DELAY: Duration = Duration::from_millis(250);
/// The delay grows by so many of the barrier's slowest round trip: the warm-up has filled the links' queues, which also drop lines.
const START_ROUND_TRIPS: u32 = 6;
const START_DELAY_MAX: Duration = Duration::from_secs(5);
/// The line that a client sends when a user ends it.
const BY_HAND: &str = "ended by hand";
/// The heartbeat of a client that still receives answers. It restarts the time limit of the clients that wait.
const DRAINING: &str = "draining";
/// The line for a client without TLS.
const NO_TLS: &[u8] =
    b"failed client 0 has a certificate: give each client one with --tls-cert and --tls-key\n";
/// The time between two attempts to reach client 0, which may not listen yet.
const RETRY_TIME: Duration = Duration::from_millis(100);

/// A point of a run at which all clients wait for each other: its name, and how long they wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BarrierPoint(&'static str, Duration);

/// The time for the slowest client at points that all clients reach by the clock.
const MEETING_TIME: Duration = Duration::from_secs(30);
/// The time for reading the written records back, and for the small batches that follow.
pub(crate) const READ_BACK_TIME: Duration = Duration::from_secs(600);

impl BarrierPoint {
    /// The slowest client's load takes longer.
    pub(crate) const LOADED: Self = Self("loaded", Duration::from_secs(3600));
    /// Before the warm-up: the store's contract is tried, the survey is done, or a load is tried.
    pub(crate) const PREPARED: Self = Self("prepared", Self::LOADED.1);
    pub(crate) const WARMED_UP: Self = Self("warmed up", MEETING_TIME);
    pub(crate) const STOPPED: Self = Self("stopped", MEETING_TIME);
    /// In a run by count a slow client may need the longest window.
    pub(crate) const COUNTED: Self = Self(
        "counted",
        Duration::from_secs(86_400).saturating_add(MEETING_TIME),
    );
    /// Client 0 may have fewer records to read than the others, and must not leave before them.
    pub(crate) const READ_BACK: Self =
        Self("read back", READ_BACK_TIME.saturating_add(MEETING_TIME));
    pub(crate) const CLOSED: Self = Self("closed", READ_BACK_TIME.saturating_add(MEETING_TIME));
}

/// The reason why the clients could not synchronise.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BarrierError {
    #[error("{0} was interrupted")]
    ByHand(String),
    #[error("{0}")]
    Failed(String),
}

/// One client's end of the barrier.
#[derive(Debug, Default)]
pub(crate) struct Barrier {
    /// Client 0 has all other clients here, and each of them client 0.
    peers: Vec<Peer>,
    follows: bool,
    offset: Offset,
    /// The first comparison, with its time by this client's clock.
    first: Option<(f64, Offset)>,
    rate: Option<Rate>,
    /// How far the clock that the barrier uses is ahead of this process's; only tests set it.
    ahead_secs: f64,
}

#[derive(Debug)]
struct Peer {
    client: u32,
    stream: BufReader<SecureStream<TcpStream>>,
}

/// How a client left between two barriers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PeerDeparture {
    /// The client with this name ended.
    Gone(String),
    ByHand,
}

impl Barrier {
    /// Joins the run's other clients and receives the id of the run. All clients need the same `agreement` (one line). A single
    /// client generates the id itself.
    ///
    /// # Errors
    /// When a client does not join within `limit`, or has another agreement.
    pub(crate) async fn join(
        position: ClientPosition,
        address: Option<&str>,
        agreement: &str,
        limit: Duration,
        access: &AccessControl,
    ) -> Result<(Self, u64), BarrierError> {
        match address {
            None => Ok((Self::default(), random_run())),
            Some(address) if position.client == 0 => {
                let failed = |error| format!("--barrier {address}: cannot listen there: {error}");
                let listener = TcpListener::bind(address).await;
                let listener = listener.map_err(|error| BarrierError::Failed(failed(error)))?;
                Self::lead(listener, position.clients, agreement, limit, access).await
            }
            Some(address) => Self::follow(address, position, agreement, limit, access).await,
        }
    }

    /// The offset from this client's clock to client 0's, as compared at the last barriers.
    pub(crate) fn offset(&self) -> Offset {
        self.offset
    }

    /// The rate of client 0's clock against this client's, from the first barrier to the window's end. `None` for client 0, and
    /// before the window's end.
    pub(crate) fn rate(&self) -> Option<Rate> {
        self.rate
    }

    fn now_secs(&self) -> f64 {
        unix_secs(std::time::Instant::now()) + self.ahead_secs
    }

    /// Tells the other clients that a user ends this client.
    pub(crate) async fn end_by_hand(&mut self) {
        self.send(BY_HAND).await;
    }

    /// Asks the other clients to keep waiting at the next barrier. Repeat it within [`MEETING_TIME`].
    pub(crate) async fn send_heartbeat(&mut self) {
        self.send(DRAINING).await;
    }

    /// Client 0's side of [`join`](Self::join).
    async fn lead(
        listener: TcpListener,
        clients: u32,
        agreement: &str,
        limit: Duration,
        access: &AccessControl,
    ) -> Result<(Self, u64), BarrierError> {
        let mut barrier = Self::default();
        let joined = async {
            while barrier.peers.len() + 1 < clients as usize {
                let Ok((stream, _)) = listener.accept().await else {
                    continue;
                };
                // Dropping the connection rejects a client of another run, a second client with the same index, and one that says
                // nothing.
                let accepted = accept(stream, clients, agreement, access);
                let Ok(joined) = timeout(HANDSHAKE_TIME_MAX, accepted).await else {
                    continue;
                };
                let joined = joined?;
                let is_new = |peer: &Peer| barrier.peers.iter().all(|it| it.client != peer.client);
                let joined = joined.filter(is_new);
                barrier.peers.extend(joined);
            }
            Ok(())
        };
        let outcome = timeout(limit, joined).await;
        let join = BarrierPoint("join", limit);
        let outcome = outcome.unwrap_or_else(|_| Err(late("a client", join)));
        barrier.send_failure(outcome).await?;
        let run = random_run();
        barrier.send(&format!("run {run}")).await;
        Ok((barrier, run))
    }

    /// The other clients' side of [`join`](Self::join).
    async fn follow(
        address: &str,
        position: ClientPosition,
        agreement: &str,
        limit: Duration,
        access: &AccessControl,
    ) -> Result<(Self, u64), BarrierError> {
        let socket = reach(address, limit).await?;
        let secured = access.credentials().secure(address, socket).await;
        let stream = BufReader::new(secured.map_err(|error| {
            BarrierError::Failed(format!(
                "--barrier {address}: client 0 refuses this client: {error}. Give all clients --tls-cert and --tls-key, or none"
            ))
        })?);
        let mut barrier = Self {
            peers: vec![Peer { client: 0, stream }],
            follows: true,
            ..Self::default()
        };
        let hello = format!("batchkv 1 client {position} {agreement}");
        barrier.send(&hello).await;
        let join = BarrierPoint("join", limit);
        let run = barrier.peers[0].hear("run ", join).await?;
        Ok((barrier, run))
    }

    /// Waits until all clients have reached `point`. Returns the instant at which all continue. It may be in the past if this
    /// client was delayed.
    ///
    /// # Errors
    /// When a client has ended, or does not arrive in time.
    pub(crate) async fn meet(&mut self, point: BarrierPoint) -> Result<Instant, BarrierError> {
        let start_secs = if self.follows {
            self.send(&format!("at {}", point.0)).await;
            self.compare_clocks(point).await?;
            self.peers[0].hear::<f64>("go ", point).await? - self.offset.secs
        } else {
            let gathered = self.gather(point).await;
            let round_trip = self.send_failure(gathered).await?;
            let delay = (START_DELAY + START_ROUND_TRIPS * round_trip).min(START_DELAY_MAX);
            let start_secs = self.now_secs() + delay.as_secs_f64();
            self.send(&format!("go {start_secs}")).await;
            start_secs
        };
        Ok(instant_at(start_secs - self.ahead_secs).into())
    }

    /// Waits until all clients have told a value at `point`, and returns the values reduced by `combine`. The clients go on at once.
    ///
    /// # Errors
    /// As [`meet`](Self::meet).
    pub(crate) async fn reduce(
        &mut self,
        point: BarrierPoint,
        own: u64,
        combine: fn(u64, u64) -> u64,
    ) -> Result<u64, BarrierError> {
        if self.follows {
            self.send(&format!("value {own}")).await;
            return self.peers[0].hear("combined ", point).await;
        }
        let gathered = async {
            let mut combined = own;
            for peer in &mut self.peers {
                combined = combine(combined, peer.hear("value ", point).await?);
            }
            Ok(combined)
        };
        let gathered = gathered.await;
        let combined = self.send_failure(gathered).await?;
        self.send(&format!("combined {combined}")).await;
        Ok(combined)
    }

    /// Client 0's side of a barrier: when all clients have arrived, it tells its time to one after the other. Returns the
    /// slowest round trip.
    async fn gather(&mut self, point: BarrierPoint) -> Result<Duration, BarrierError> {
        match timeout(point.1, self.listen(true)).await {
            Ok(None) => {}
            Ok(Some(gone)) => drop(self.peers[gone].line(point).await?),
            Err(_) => {
                let mut silent = { self.peers.iter() }.filter(|it| it.stream.buffer().is_empty());
                let who = silent.next().map_or("a client".into(), Peer::name);
                return Err(late(&who, point));
            }
        }
        for place in 0..self.peers.len() {
            self.await_arrival(place, point).await?;
        }
        let ahead_secs = self.ahead_secs;
        let mut slowest = Duration::ZERO;
        for peer in &mut self.peers {
            for _ in 0..READINGS {
                let answered = Instant::now();
                peer.expect("clock", point).await?;
                slowest = slowest.max(answered.elapsed());
                let now_secs = unix_secs(std::time::Instant::now()) + ahead_secs;
                peer.say(&format!("clock {now_secs}")).await;
            }
        }
        Ok(slowest)
    }

    /// Waits for the peer at `place`, and forwards its heartbeats meanwhile.
    async fn await_arrival(
        &mut self,
        place: usize,
        point: BarrierPoint,
    ) -> Result<(), BarrierError> {
        loop {
            let said = self.peers[place].line(point).await?;
            if said.strip_prefix("at ") == Some(point.0) {
                return Ok(());
            }
            if said != DRAINING {
                return Err(self.peers[place].unexpected(point, &said));
            }
            self.send_heartbeat().await;
        }
    }

    /// The other clients' side of the clock comparison.
    async fn compare_clocks(&mut self, point: BarrierPoint) -> Result<(), BarrierError> {
        let mut offsets = Vec::with_capacity(READINGS);
        for _ in 0..READINGS {
            let asked_secs = self.now_secs();
            self.send("clock").await;
            let said_secs = self.peers[0].hear("clock ", point).await?;
            offsets.push(Offset::reading(asked_secs, said_secs, self.now_secs()));
        }
        let (secs, offset) = (self.now_secs(), Offset::best(offsets).unwrap_or_default());
        let (first_secs, first) = *self.first.get_or_insert((secs, offset));
        match point {
            BarrierPoint::STOPPED | BarrierPoint::COUNTED => {
                self.rate = Rate::between(first, offset, secs - first_secs);
                self.offset = self.offset.covering(offset);
            }
            // The window's times are converted with the offset that it began with.
            BarrierPoint::READ_BACK | BarrierPoint::CLOSED => {}
            _ => self.offset = offset,
        }
        Ok(())
    }

    /// Waits until a client ends between two barriers. A client that has already reached the next barrier does not count.
    pub(crate) async fn gone(&mut self) -> PeerDeparture {
        match self.listen(false).await.map(|gone| &self.peers[gone]) {
            Some(peer) if peer.stream.buffer().is_empty() => PeerDeparture::Gone(peer.name()),
            _ => PeerDeparture::ByHand,
        }
    }

    /// Waits until a client ends, and returns its place. With `until_all` this also waits no longer than until each of them
    /// has said something.
    async fn listen(&mut self, until_all: bool) -> Option<usize> {
        poll_fn(|cx| {
            let mut is_silent = false;
            for (place, peer) in self.peers.iter_mut().enumerate() {
                match Pin::new(&mut peer.stream).poll_fill_buf(cx) {
                    Poll::Pending => is_silent = true,
                    Poll::Ready(Ok(said))
                        if !said.is_empty() && !said.starts_with(BY_HAND.as_bytes()) => {}
                    Poll::Ready(_) => return Poll::Ready(Some(place)),
                }
            }
            match until_all && !is_silent {
                true => Poll::Ready(None),
                false => Poll::Pending,
            }
        })
        .await
    }

    /// Sends a failure to the remaining peers.
    async fn send_failure<T>(
        &mut self,
        outcome: Result<T, BarrierError>,
    ) -> Result<T, BarrierError> {
        match &outcome {
            Ok(_) => {}
            Err(BarrierError::ByHand(_)) => self.end_by_hand().await,
            Err(error) => self.send(&format!("failed {error}")).await,
        }
        outcome
    }

    async fn send(&mut self, line: &str) {
        for peer in &mut self.peers {
            peer.say(line).await;
        }
    }
}

impl Peer {
    fn name(&self) -> String {
        format!("client {}", self.client)
    }

    /// Sends a line. If the peer is gone, the next read notices it.
    async fn say(&mut self, line: &str) {
        let said = format!("{line}\n");
        if self.stream.write_all(said.as_bytes()).await.is_ok() {
            let _ = self.stream.flush().await;
        }
    }

    /// The peer's next line, without the line end.
    async fn line(&mut self, point: BarrierPoint) -> Result<String, BarrierError> {
        let line = timeout(point.1, read_line(&mut self.stream)).await;
        let who = self.name();
        let line = line.map_err(|_| late(&who, point))?;
        let ended = |_| BarrierError::Failed(format!("{who} ended before '{}'", point.0));
        let line = line.map_err(ended)?;
        match line.strip_prefix("failed ") {
            Some(reason) => Err(BarrierError::Failed(format!(
                "client 0 ended the run: {reason}"
            ))),
            None if line == BY_HAND => Err(BarrierError::ByHand(who)),
            None => Ok(line),
        }
    }

    /// The number after `word` in the peer's next line that is no heartbeat.
    async fn hear<T: FromStr>(
        &mut self,
        word: &str,
        point: BarrierPoint,
    ) -> Result<T, BarrierError> {
        let mut said = self.line(point).await?;
        while said == DRAINING {
            said = self.line(point).await?;
        }
        let number = said.strip_prefix(word).and_then(|text| text.parse().ok());
        number.ok_or_else(|| self.unexpected(point, &said))
    }

    async fn expect(&mut self, line: &str, point: BarrierPoint) -> Result<(), BarrierError> {
        let said = self.line(point).await?;
        let is_it = (said == line).then_some(());
        is_it.ok_or_else(|| self.unexpected(point, &said))
    }

    fn unexpected(&self, point: BarrierPoint, said: &str) -> BarrierError {
        let (who, point) = (self.name(), point.0);
        BarrierError::Failed(format!(
            "{who} sent '{said}' at '{point}', which is not expected there"
        ))
    }
}

fn late(who: &str, BarrierPoint(point, limit): BarrierPoint) -> BarrierError {
    BarrierError::Failed(format!("{who} did not reach '{point}' within {limit:?}"))
}

/// The client that connected, or `None` if it does not belong to this run.
async fn accept(
    socket: TcpStream,
    clients: u32,
    agreement: &str,
    access: &AccessControl,
) -> Result<Option<Peer>, BarrierError> {
    let mut stream = match access.admit(socket, ListenerKind::Peers).await {
        Ok((stream, _)) => BufReader::new(stream),
        Err(Rejected::Plain(mut socket)) => {
            // If this fails, the client sees a closed connection.
            let _ = socket.write_all(NO_TLS).await;
            part(socket).await;
            return Ok(None);
        }
        Err(_) => return Ok(None),
    };
    let hello = read_line(&mut stream).await.unwrap_or_default();
    let words = hello.strip_prefix("batchkv 1 client ");
    let Some((position, theirs)) = words.and_then(|words| words.split_once(' ')) else {
        return Ok(None);
    };
    let position = place(position).ok();
    let position = position.filter(|position| position.client > 0 && position.clients == clients);
    let Some(ClientPosition { client, .. }) = position else {
        return Ok(None);
    };
    match theirs == agreement {
        true => Ok(Some(Peer { client, stream })),
        false => Err(BarrierError::Failed(format!(
            "client {client} was started with other settings: '{theirs}' against our '{agreement}'"
        ))),
    }
}

async fn read_line(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<String> {
    let mut line = String::new();
    stream.take(LINE_BYTES_MAX).read_line(&mut line).await?;
    match line.strip_suffix('\n') {
        Some(whole) => Ok(whole.into()),
        None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Connects to client 0, which may not listen yet.
async fn reach(address: &str, limit: Duration) -> Result<TcpStream, BarrierError> {
    let deadline = Instant::now() + limit;
    let mut attempts = interval(RETRY_TIME);
    loop {
        attempts.tick().await;
        let error = match timeout(limit, dial::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error,
            Err(_) => io::ErrorKind::TimedOut.into(),
        };
        if Instant::now() >= deadline {
            return Err(BarrierError::Failed(format!(
                "--barrier {address}: client 0 cannot be reached within {limit:?}: {error}"
            )));
        }
    }
}

/// A random id for a run, which nobody can predict.
pub(crate) fn random_run() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(std::process::id())
}

#[cfg(test)]
#[path = "barrier_tests.rs"]
mod tests;
