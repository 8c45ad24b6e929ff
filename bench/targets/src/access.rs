//! Connects to a store, and to what is left of it after it has lost a server.

mod members;

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use batchkv_security::Credentials;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::members::HostChoice;
use crate::endpoint::Endpoint;
use crate::options::{MINIMAL, Options};
use crate::relay::{Opener, StoreConnection};
use crate::run_settings::RunSettings;
use crate::single_commands::SingleCommands;
use crate::store::{ATTEMPTS_MAX, Fault, Received, StoreProtocol, StoreStream, StreamSettings};

/// Time for a connection to the store and its login. The driver waits for a hello a little longer.
const OPEN_TIME: Duration = Duration::from_secs(3);
/// Time for the reply to an optional command, once the store has ignored another one. It is likely to ignore all.
const NEXT_DETECTION_TIME: Duration = Duration::from_millis(250);
/// Time for a store to go on without a server. The driver allows a connection to be silent a little longer.
pub const FAILOVER_TIME: Duration = Duration::from_secs(60);
/// Pause between two attempts to find the server that goes on.
pub(crate) const REOPEN_PAUSE: Duration = Duration::from_millis(50);
/// Pause between two questions whether another server leads.
const WATCH_PAUSE: Duration = Duration::from_millis(500);
/// Time for each further sentinel to tell its view, once one has answered.
const SENTINEL_TIME: Duration = Duration::from_millis(250);

/// The address of a store, and what it takes to use it.
pub(crate) struct StoreAccess {
    pub(crate) endpoint: Endpoint,
    pub(crate) options: Options,
    settings: Arc<StreamSettings>,
    credentials: Credentials,
    /// The optional commands that the store does not take. They are found once, so that a server that dies is not taken for one
    /// that lacks them.
    missing: OnceCell<Arc<[&'static str]>>,
    /// The first server that has answered.
    known_host: OnceLock<String>,
    choice: HostChoice,
}

impl StoreAccess {
    pub(crate) fn new(endpoint: Endpoint, options: Options, credentials: Credentials) -> Self {
        Self {
            endpoint,
            settings: Arc::new(StreamSettings {
                run: RunSettings::default(),
                is_serial: options.is_serial,
            }),
            options,
            credentials,
            missing: OnceCell::new(),
            known_host: OnceLock::new(),
            choice: HostChoice::default(),
        }
    }

    /// The same options and credentials for these servers of a run.
    pub(crate) fn for_run(&self, endpoint: Endpoint, run: &RunSettings) -> Self {
        Self {
            settings: Arc::new(StreamSettings {
                run: run.clone(),
                is_serial: self.options.is_serial,
            }),
            ..Self::new(endpoint, self.options.clone(), self.credentials.clone())
        }
    }

    pub(crate) fn run(&self) -> &RunSettings {
        &self.settings.run
    }

    /// Whether a server has answered the login and a first command.
    pub(crate) fn has_answered(&self) -> bool {
        self.known_host.get().is_some()
    }

    /// Whether the store has got the optional commands, and still answered after them.
    pub(crate) fn survives_unknown_commands(&self) -> bool {
        self.missing.initialized() && !self.options.is_minimal
    }

    /// Connects to all servers that hold a part of the keys.
    pub(crate) async fn open<P: StoreProtocol>(&self) -> Result<Vec<StoreConnection<P>>, Fault> {
        let first = self.open_first::<P>().await?;
        let servers = first.protocol.servers().to_vec();
        if servers.is_empty() {
            return Ok(vec![first]);
        }
        let mut all = Vec::with_capacity(servers.len());
        for server in &servers {
            all.push(self.open_server(first.protocol.clone(), server).await?);
        }
        Ok(all)
    }

    /// As `open`, but it outlasts an election among members.
    pub(crate) async fn open_or_search<P: StoreProtocol>(
        &self,
    ) -> Result<Vec<StoreConnection<P>>, Fault> {
        let tried = self.chosen_host();
        match self.open().await {
            Err(fault) if self.run().has_members && !fault.is_breach() => self.reopen(tried).await,
            opened => opened,
        }
    }

    /// Connects again after the server at `lost` has failed. It waits for the failover.
    pub(crate) async fn reopen<P: StoreProtocol>(
        &self,
        lost: &str,
    ) -> Result<Vec<StoreConnection<P>>, Fault> {
        let deadline = Instant::now() + FAILOVER_TIME;
        let mut lost = lost;
        let last = loop {
            if let Err(fault) = self.leave::<P>(lost, deadline).await {
                break fault;
            }
            lost = self.chosen_host();
            match timeout_at(deadline, self.open()).await {
                Ok(Ok(stores)) => return Ok(stores),
                Ok(Err(fault)) if Instant::now() + 2 * REOPEN_PAUSE > deadline => break fault,
                Ok(Err(_)) => sleep(REOPEN_PAUSE).await,
                Err(_) => break Fault::new("no server answers"),
            }
        };
        let secs = FAILOVER_TIME.as_secs();
        Err(Fault::new(format!(
            "it lost a server, and did not fail over within {secs} s: {last}"
        )))
    }

    /// Completes when the store no longer names one of these servers: one that hangs or is cut off closes no connection.
    /// Returns a protocol that knows the new ones.
    pub(crate) async fn moved<P: StoreProtocol>(&self, servers: &[String]) -> P {
        loop {
            sleep(WATCH_PAUSE).await;
            if let Ok(StoreConnection { protocol, .. }) = self.open_first::<P>().await
                && servers.iter().any(|it| !protocol.servers().contains(it))
            {
                return protocol;
            }
        }
    }

    /// Connects to the chosen member, or else to the first server of the address that answers, from the chosen one on.
    async fn open_first<P: StoreProtocol>(&self) -> Result<StoreConnection<P>, Fault> {
        let protocol = P::new(&self.options.effective()).map_err(Fault::new)?;
        if self.run().has_members {
            return self
                .open_with_detection(&protocol, self.chosen_host())
                .await;
        }
        let (earlier, later) = self.endpoint.hosts.split_at(self.chosen_index());
        let mut hosts = later.iter().chain(earlier);
        let mut opened = Err(Fault::new("its address is empty"));
        while opened.is_err()
            && let Some(host) = hosts.next()
        {
            opened = self.open_with_detection(&protocol, host).await;
        }
        let mut newest = opened?;
        if newest.protocol.sentinel_epoch().is_none() {
            return Ok(newest);
        }
        for host in hosts {
            if let Ok(Ok(other)) =
                timeout(SENTINEL_TIME, self.open_with_detection(&protocol, host)).await
                && other.protocol.sentinel_epoch() > newest.protocol.sentinel_epoch()
            {
                newest = other;
            }
        }
        Ok(newest)
    }

    /// Connects to one server. The first connection also finds the optional commands.
    async fn open_with_detection<P: StoreProtocol>(
        &self,
        protocol: &P,
        host: &str,
    ) -> Result<StoreConnection<P>, Fault> {
        let missing = || self.find_missing(protocol, host);
        self.missing.get_or_try_init(missing).await?;
        self.open_server(protocol.clone(), host).await
    }

    /// Connects to this very server, for single operations with the plainest commands.
    pub(crate) async fn single<P: StoreProtocol>(
        &self,
        host: &str,
    ) -> Result<SingleCommands<P>, Fault> {
        let plain = P::of_contract().map_or_else(|| P::new(&[]), Ok);
        let mut protocol = plain.map_err(Fault::new)?;
        let mut stream = self.connect(host).await?;
        if !self.endpoint.is_bare() {
            protocol.open(&self.endpoint, &mut stream).await?;
        }
        Ok(SingleCommands { protocol, stream })
    }

    /// Whether a bare connection to the chosen server reaches the records.
    pub(crate) fn is_direct(&self) -> bool {
        self.endpoint.is_direct() || self.run().has_members
    }

    /// See [`Target::await_write`](crate::Target::await_write).
    pub(crate) async fn await_write<P: StoreProtocol>(&self, limit: Duration) -> Result<(), Fault> {
        if self.run().has_one_connection && !self.run().has_members {
            // The store may serve only the workload's connection. The audit then shows whether it has recovered.
            return Ok(());
        }
        if self.is_direct() {
            self.choose(self.search::<P>(self.chosen_index(), limit).await?);
            return Ok(());
        }
        // A primary that sentinels name is opened only if it takes writes.
        let opened = timeout(limit, self.reopen::<P>("")).await;
        opened
            .unwrap_or_else(|_| Err(Fault::new("it has no primary that takes writes")))
            .map(drop)
    }

    /// Tries each optional command. Whatever a server does instead of answering one, it must then answer a get again.
    async fn find_missing<P: StoreProtocol>(
        &self,
        protocol: &P,
        host: &str,
    ) -> Result<Arc<[&'static str]>, Fault> {
        let commands = protocol.optional_commands(self.run());
        if commands.is_empty() {
            return Ok(Arc::default());
        }
        let mut stream = self.begin_detection(protocol, host).await?;
        if self.options.is_minimal {
            return Ok(commands.into());
        }
        let mut missing = Vec::new();
        let mut limit = OPEN_TIME;
        for command in commands {
            let is_taken = timeout(limit, protocol.takes_command(command, &mut stream)).await;
            if is_taken == Ok(Ok(true)) {
                continue;
            }
            if is_taken.is_err() {
                limit = NEXT_DETECTION_TIME;
            }
            missing.push(command);
            drop(stream);
            let reopened = self.begin_detection(protocol, host).await;
            stream = reopened.map_err(|fault| stopped_by(command, &fault, &self.options))?;
        }
        Ok(missing.into())
    }

    async fn begin_detection<P: StoreProtocol>(
        &self,
        protocol: &P,
        host: &str,
    ) -> Result<StoreStream, Fault> {
        let begin = |mut stream| async move {
            protocol
                .begin_detection(&self.endpoint, &mut stream)
                .await?;
            Ok(stream)
        };
        self.in_time::<P, _>(host, self.connect_and(host, begin))
            .await
    }

    /// Connects, and sends the first commands with `begin`. It repeats both after a hang-up, which may be chance.
    async fn connect_and<T, Begun: Future<Output = Result<T, Fault>>>(
        &self,
        host: &str,
        begin: impl Fn(StoreStream) -> Begun,
    ) -> Result<T, Fault> {
        let mut begun = begin(self.connect(host).await?).await;
        for _ in 1..ATTEMPTS_MAX {
            if !begun.as_ref().is_err_and(|fault| fault.is_hang_up) {
                break;
            }
            // If the commands have ended the server, the hang-up says more than the refused connection.
            let Ok(stream) = self.connect(host).await else {
                break;
            };
            begun = begin(stream).await;
        }
        begun
    }

    /// See [`Target::ping`](crate::Target::ping).
    pub(crate) async fn ping<P: StoreProtocol>(&self) -> Result<(), Fault> {
        let protocol = P::new(&self.options.effective()).map_err(Fault::new)?;
        for host in &self.endpoint.hosts {
            self.begin_detection(&protocol, host).await?;
        }
        Ok(())
    }

    /// Bounds the time for opening a connection to `host`.
    pub(crate) async fn in_time<P: StoreProtocol, T>(
        &self,
        host: &str,
        opening: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let opened = timeout(OPEN_TIME, opening).await;
        let opened = opened.unwrap_or_else(|_| {
            let secs = OPEN_TIME.as_secs();
            Err(Fault::lost(format!("no answer within {secs} s")))
        });
        match opened {
            Ok(_) => {
                self.known_host.get_or_init(|| host.to_owned());
                opened
            }
            Err(fault) if !fault.is_loss => Err(fault),
            Err(fault) if self.known_host.get().is_some_and(|known| known == host) => {
                Err(Fault::new(format!(
                    "{fault}, although {host} has answered before: does it serve several connections at once? Try fewer --connections"
                )))
            }
            // Other programs do not answer, or close the connection.
            Err(fault) => Err(Fault::new(format!(
                "{fault}: is {host} the port of {}?",
                P::SCHEME
            ))),
        }
    }

    pub(crate) async fn connect(&self, host: &str) -> Result<StoreStream, Fault> {
        if self.endpoint.has_tls == self.credentials.is_plain() {
            let cure = "TLS needs both the scheme with an s, like rediss://, and the authority of the store's certificate, --tls-ca FILE";
            return Err(Fault::new(cure));
        }
        let socket = TcpStream::connect(host).await;
        let socket = socket.map_err(|error| {
            let cure = "start the store, or correct the address";
            Fault::new(format!("nothing to connect to at {host}: {error}; {cure}"))
        })?;
        socket.set_nodelay(true)?;
        let socket = self.credentials.secure(host, socket).await;
        Ok(StoreStream {
            host: host.to_owned(),
            socket: socket.map_err(handshake_fault)?,
            received: Received::default(),
            last_error: None,
            missing: self.missing.get().cloned().unwrap_or_default(),
            settings: Arc::clone(&self.settings),
        })
    }
}

impl<P: StoreProtocol> Opener<P> for StoreAccess {
    async fn open_other_member(&self, left: &str) -> Result<StoreConnection<P>, Fault> {
        Ok(self.reopen(left).await?.swap_remove(0))
    }

    async fn open_server(&self, protocol: P, host: &str) -> Result<StoreConnection<P>, Fault> {
        let begin = |mut stream| {
            let mut protocol = protocol.clone();
            async move {
                let opened = protocol.open(&self.endpoint, &mut stream).await;
                opened.map_err(|fault| stream.explain(fault))?;
                Ok(StoreConnection::new(stream, protocol))
            }
        };
        self.in_time::<P, _>(host, self.connect_and(host, begin))
            .await
    }
}

/// The store answered a get before this optional command, but not after it.
fn stopped_by(command: &str, fault: &Fault, options: &Options) -> Fault {
    Fault::breach(format!(
        "The store must survive a command that it does not know.\n  \
         sent   the optional command {command}\n  \
         due    its reply, or an error\n  \
         came   neither, and a get on a new connection failed\n  \
         error  {fault}\n  \
         cause  Usually an unknown command, or its number of words, ends the server or blocks it.\n\
         To get a figure anyway, run with: --target-options {}",
        options.with(&[MINIMAL])
    ))
}

/// The store has answered, so the port is right.
fn handshake_fault(error: io::Error) -> Fault {
    if error.kind() != io::ErrorKind::InvalidData {
        return error.into();
    }
    // TLS 1.2 has no alert of its own for a missing certificate.
    let cure = match error.to_string().contains("HandshakeFailure") {
        true => {
            ": it wants a certificate (--tls-cert and --tls-key), or has no cipher with ECDHE and AEAD"
        }
        false => "",
    };
    Fault::new(format!("TLS failed: {error}{cure}"))
}
