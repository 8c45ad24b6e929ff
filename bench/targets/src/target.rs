//! Another store as the target of the load driver.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use batchkv_security::Credentials;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, split};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use crate::access::StoreAccess;
use crate::address::StoreAddress;
use crate::contents::Contents;
use crate::contract::{Diagnosis, Occasion};
use crate::options::Options;
use crate::pipe::{MemberInUse, Pipe};
use crate::run_settings::RunSettings;
use crate::session::TargetState;
use crate::single_commands::MemberConnection;
use crate::store::Fault;

/// The option that says which name the store's certificate has.
const TLS_NAME: &str = "tls-name=";
/// Time for a client to read the reason of a failure. Closing a socket with unread input would discard it.
const FAREWELL_TIME: Duration = Duration::from_secs(2);
/// Pause after a connection could not be accepted, which happens when this process has too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// A store with its address and options. Clones share what is known of the store.
#[derive(Clone)]
pub struct Target {
    address: StoreAddress,
    options: String,
    state: Arc<TargetState>,
}

impl Target {
    /// The store at `address`. Options are words or `NAME=VALUE`; docs/other-stores.md has them. `credentials` have the
    /// authority that a store with TLS needs.
    ///
    /// # Errors
    /// When the store has no such option.
    pub fn new(
        address: &StoreAddress,
        options: &[String],
        credentials: Credentials,
    ) -> Result<Self, String> {
        let (names, own): (Vec<String>, _) =
            { options.iter().cloned() }.partition(|option| option.starts_with(TLS_NAME));
        let own = Options::new(&own);
        (address.kind.check_options)(&own.of_protocol).map_err(|allowed| {
            let common = Options::ALLOWED;
            format!("{allowed}; {common}; with TLS there is also {TLS_NAME}NAME")
        })?;
        let name = names.last().map(|option| &option[TLS_NAME.len()..]);
        if name.is_some_and(|name| name.is_empty() || !address.endpoint.has_tls) {
            return Err(format!(
                "{TLS_NAME}NAME needs a name, and an address with TLS, like rediss://"
            ));
        }
        let credentials = credentials.for_other_store(name);
        let access = StoreAccess::new(address.endpoint.clone(), own, credentials);
        Ok(Self {
            address: address.clone(),
            options: options.join(","),
            state: Arc::new(TargetState::new(access, 0)),
        })
    }

    /// A target for each shard of a run, or one for the whole store.
    #[must_use]
    pub fn for_run(&self, run: &RunSettings) -> Vec<Self> {
        let hosts_each = if run.shards.is_some() {
            1
        } else {
            self.hosts().len()
        };
        let target = |(shard, hosts): (usize, &[String])| {
            let mut address = self.address.clone();
            address.endpoint.hosts = hosts.to_vec();
            address.endpoint.reconnects = run.restarted_shards.contains(&shard);
            let access = self.state.access.for_run(address.endpoint.clone(), run);
            Self {
                address,
                options: self.options(),
                state: Arc::new(TargetState::new(access, shard)),
            }
        };
        self.hosts()
            .chunks(hosts_each)
            .enumerate()
            .map(target)
            .collect()
    }

    /// `host:port` of each server in the address.
    #[must_use]
    pub fn hosts(&self) -> &[String] {
        &self.address.endpoint.hosts
    }

    /// The options, with commas between.
    #[must_use]
    fn options(&self) -> String {
        self.options.clone()
    }

    /// Whether the store is to get only printable values.
    #[must_use]
    pub fn has_text_values(&self) -> bool {
        self.state.access.options.has_text_values
    }

    /// Whether the options ask for several gets in one command.
    #[must_use]
    pub fn may_join_gets(&self) -> bool {
        self.state.access.options.has_joining_option()
    }

    /// What the store's servers hold.
    ///
    /// # Errors
    /// When a server takes no connection, or does not send its statistics in time.
    pub async fn contents(&self) -> Result<Contents, Fault> {
        (self.address.kind.contents)(Arc::clone(&self.state)).await
    }

    /// Tries the rules of docs/your-store.md that the occasion asks for. `id` makes the cases' keys unique.
    /// `warn` gets the likely cause of a silence, before the wait goes on.
    pub async fn try_contract(&self, occasion: Occasion, id: u16, warn: fn(&str)) -> Diagnosis {
        (self.address.kind.try_contract)(Arc::clone(&self.state), occasion, id, warn).await
    }

    /// The first feature that the run needs and the store lacks, with its evidence.
    pub async fn first_unsupported(&self) -> Option<String> {
        (self.address.kind.first_unsupported)(Arc::clone(&self.state)).await
    }

    /// The addresses of the servers that all hold the same records, in the order of their numbers.
    #[must_use]
    pub fn members(&self) -> &[String] {
        &self.state.access.run().members
    }

    /// Whether the client itself chooses among the members, and leaves a silent one during a planned fault.
    #[must_use]
    pub fn chooses_member(&self) -> bool {
        self.state.access.run().has_members
    }

    /// Before the run: chooses a member that acknowledges a write, if possible the first of the address.
    ///
    /// # Errors
    /// When no member does within `limit`. The text has each member's reason.
    pub async fn choose_member(&self, limit: Duration) -> Result<(), Fault> {
        (self.address.kind.choose_member)(Arc::clone(&self.state), limit).await
    }

    /// Each member's latest reason in the last search for a member, unless that search has succeeded.
    #[must_use]
    pub fn search_failure(&self) -> Option<String> {
        self.state.access.search_failure()
    }

    /// Waits until the store acknowledges a write. Use it only on a store that the launcher has started.
    ///
    /// # Errors
    /// When the store does not within `limit`.
    pub async fn await_write(&self, limit: Duration) -> Result<(), Fault> {
        (self.address.kind.await_write)(Arc::clone(&self.state), limit).await
    }

    /// Connects to the member at `host`, whatever its role is.
    ///
    /// # Errors
    /// When the member accepts no connection, or no login.
    pub async fn connect_member(&self, host: &str) -> Result<MemberConnection, Fault> {
        (self.address.kind.connect_member)(Arc::clone(&self.state), host.to_owned()).await
    }

    /// Whether a connection has ended with unanswered operations.
    #[must_use]
    pub fn has_hang_ups(&self) -> bool {
        self.state.last_refusal.has_losses.load(Ordering::Relaxed)
    }

    /// The number of connections that the store has closed while they were idle, and that were opened again.
    #[must_use]
    pub fn idle_closes(&self) -> u64 {
        self.state.idle_closes.load(Ordering::Relaxed)
    }

    /// Whether an operation has an unknown outcome, after an error reply or a lost connection.
    #[must_use]
    pub fn has_unknown_outcomes(&self) -> bool {
        self.has_error_replies() || self.has_hang_ups()
    }

    /// Whether an operation has an unknown outcome because the store has answered it with an error.
    #[must_use]
    pub fn has_error_replies(&self) -> bool {
        self.state
            .last_refusal
            .has_error_replies
            .load(Ordering::Relaxed)
    }

    /// How much early or late a record may expire; `None` if the store cannot be measured with deadlines, counters and versions.
    #[must_use]
    pub fn expiry_error(&self) -> Option<Duration> {
        self.address.kind.expiry_error
    }

    /// Connects to the store and logs in, to find faults early. Returns what a user should know before a run, as sentences.
    ///
    /// # Errors
    /// When there is no such store, or it does not let this program in.
    pub async fn check(&self) -> Result<Vec<String>, Fault> {
        (self.address.kind.check)(Arc::clone(&self.state)).await
    }

    /// Connects to each server, and sends one get, except to etcd. Unlike [`check`](Self::check), it waits for no optional command.
    ///
    /// # Errors
    /// When a server does not answer.
    pub async fn ping(&self) -> Result<(), Fault> {
        (self.address.kind.ping)(Arc::clone(&self.state)).await
    }

    /// A pipe whose other end serves the client `client_id`, as a server of batchkv would do.
    /// That end works only inside reads, so the task that writes must then try to read.
    /// The second value tells which member gives the pipe's answers.
    #[must_use]
    pub fn connect(
        &self,
        client_id: [u8; 16],
    ) -> (
        impl AsyncRead + AsyncWrite + Send + Unpin + use<>,
        MemberInUse,
    ) {
        let serve = self.address.kind.serve;
        let pipe = Pipe::new(|driver| serve(Arc::clone(&self.state), driver, client_id));
        let member = pipe.member_in_use();
        (pipe, member)
    }

    /// Listens on a free port of the loopback interface. This runtime serves there the client `client_id`, as a server of
    /// batchkv would do.
    ///
    /// # Errors
    /// When the system gives no port.
    pub async fn serve(&self, client_id: [u8; 16]) -> std::io::Result<SocketAddr> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        tokio::spawn(self.clone().accept(listener, client_id));
        Ok(address)
    }

    async fn accept(self, listener: TcpListener, client_id: [u8; 16]) {
        loop {
            let Ok((socket, _)) = listener.accept().await else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let (pipe, _member) = self.connect(client_id);
            tokio::spawn(forward(socket, pipe));
        }
    }

    /// The store's own reason for its latest failed operation, with the cure.
    /// The driver's answer has only batchkv's nearest reason.
    #[must_use]
    pub fn last_refusal(&self) -> Option<String> {
        self.state.last_refusal.lock().clone()
    }

    /// Whether the store has told how many records it evicts.
    #[must_use]
    pub fn counts_evictions(&self) -> bool {
        self.state.removed().is_some()
    }

    /// Whether the store has moved keys between its servers.
    #[must_use]
    pub fn has_moved_keys(&self) -> bool {
        self.state.has_moved_keys.load(Ordering::Relaxed)
    }

    /// What the store did since it was first asked that makes the figures wrong, as sentences.
    #[must_use]
    pub fn faults(&self, has_ttl: bool) -> Vec<String> {
        let Some([first, last]) = *self.state.removed() else {
            return Vec::new();
        };
        let mut faults = Vec::new();
        let evicted = last.evicted.saturating_sub(first.evicted);
        if evicted > 0 {
            faults.push(format!(
                "The store must keep all records, but {self} evicted {evicted} of them during the run; give it more memory, or \
                 load fewer --records."
            ));
        }
        let expired = last.expired.saturating_sub(first.expired);
        if expired > 0 && !has_ttl {
            faults.push(format!(
                "Records must not expire, but in {self} {expired} of them expired during the run, although this client sets \
                 no expiry; stop the store's other clients, or turn off its default expiry."
            ));
        }
        faults
    }
}

/// Copies in both directions. Both peers see a failure as the end of their connection.
async fn forward(mut socket: TcpStream, pipe: impl AsyncRead + AsyncWrite) -> std::io::Result<()> {
    socket.set_nodelay(true)?;
    let (mut from_client, mut to_client) = socket.split();
    let (mut from_relay, mut to_relay) = split(pipe);
    let answering = async {
        copy(&mut from_relay, &mut to_client).await?;
        to_client.shutdown().await?;
        sleep(FAREWELL_TIME).await;
        Ok(())
    };
    tokio::select! {
        // In this order a read follows each write to the pipe.
        biased;
        ended = copy(&mut from_client, &mut to_relay) => ended.map(drop),
        ended = answering => ended,
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self} {}", self.options())
    }
}
