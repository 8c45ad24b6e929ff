//! The node's access to the operating system: sockets, the consensus thread, the date and random numbers. With the
//! feature `simulation`, the module `system_simulation` replaces this one.

use super::identity::Identity;
use super::restore::{EngineFactory, RestoredServer};
use super::settings::{NodeSettings, Notice};
use super::start_error::StartError;
use crate::mutex::Mutex;
use batchkv_consensus::transport::tcp::{ClosedConnection, TcpConfig, TcpTransport};
use batchkv_consensus::{Config, Node as Consensus};
use batchkv_journal::Durability;
use batchkv_journal::notice;
use batchkv_security::{AccessControl, ListenerKind, PeerAccess, SecureStream};
use batchkv_store::Exportable;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::Builder;
use std::time::UNIX_EPOCH;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

/// A connection between servers for join requests and operators' orders.
pub(super) type Stream = SecureStream<TcpStream>;
/// A connection that was accepted, and not let in yet.
pub(super) type Socket = TcpStream;

/// Connects to another server.
pub(super) async fn connect(address: SocketAddr, access: &AccessControl) -> io::Result<Stream> {
    let host = address.ip().to_string();
    let dial = || TcpStream::connect(address);
    access.credentials().connect(&host, dial).await
}

/// Lets a connection in, and tells what its peer may do.
pub(super) async fn admit(
    socket: Socket,
    access: &AccessControl,
) -> io::Result<(Stream, PeerAccess)> {
    Ok(access.admit(socket, ListenerKind::Clients).await?)
}

/// A random word.
pub(super) fn random() -> u64 {
    RandomState::new().hash_one("random")
}

/// A machine's wall clock.
pub(super) struct WallClock;

impl WallClock {
    pub(super) fn of(_machine: u64) -> Self {
        Self
    }

    /// Nanoseconds since 1970.
    pub(super) fn unix_nanos(&self) -> u64 {
        UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64
    }
}

/// The settings of each group.
pub(super) fn config() -> Config {
    let mut config = Config::default();
    // A busy machine delays heartbeats, so tests whose leaders must stay set this variable. Release builds ignore it.
    if cfg!(debug_assertions) && std::env::var_os("BATCHKV_SLOW_ELECTIONS").is_some() {
        config.election_min *= 20;
        config.election_max *= 20;
    }
    config
}

pub(super) use crate::limits::log_pool_bytes;

/// Resolves `host:port`.
pub(super) async fn lookup(host: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(tokio::net::lookup_host(host).await?.collect())
}

/// Accepts connections at the server's address for clients.
pub(super) struct Listener(tokio::net::TcpListener);

impl Listener {
    pub(super) fn of(settings: &NodeSettings) -> io::Result<Self> {
        let listener = settings.clients.try_clone()?;
        listener.set_nonblocking(true)?;
        Ok(Self(tokio::net::TcpListener::from_std(listener)?))
    }

    pub(super) async fn accept(&mut self) -> io::Result<Socket> {
        Ok(self.0.accept().await?.0)
    }
}

/// Reads a server's data directory.
pub(super) async fn read<E: Exportable, F: EngineFactory<E>>(
    new_engine: F,
    durability: Durability,
) -> Result<RestoredServer<E, F>, StartError> {
    let (done, read) = oneshot::channel();
    // The receiver is gone if the server is stopping.
    let reading = move || drop(done.send(RestoredServer::read(new_engine, durability)));
    Builder::new().name("restore".to_owned()).spawn(reading)?;
    let panicked =
        |_| io::Error::other("the thread that reads the data directory ended in a panic");
    read.await.map_err(panicked)?
}

/// Maximum number of strangers that are reported to the operator.
const STRANGERS_MAX: usize = 16;

/// Starts the server's consensus node, which its peers reach over TCP. `has_met_other_version` is set when a
/// handshake fails because of the version.
pub(super) fn start_consensus(
    identity: &Identity,
    peers: TcpListener,
    access: &AccessControl,
    notice: &Notice,
    has_met_other_version: Arc<AtomicBool>,
) -> Result<Consensus, StartError> {
    let notice = Arc::clone(notice);
    let strangers = Mutex::new(BTreeSet::new());
    let tcp = TcpConfig {
        cluster: identity.cluster,
        node: identity.server,
        // A closed connection is reopened by a member, and by a stranger, too. So a stranger is reported only once.
        on_closed: Arc::new(move |closed: ClosedConnection| {
            has_met_other_version.fetch_or(closed.is_other_version(), Ordering::Relaxed);
            let ClosedConnection {
                address,
                reason,
                is_strange,
                ..
            } = closed;
            let host = address
                .rsplit_once(':')
                .map_or("", |(host, _)| host)
                .to_owned();
            let mut strangers = strangers.lock();
            if is_strange
                && strangers.len() < STRANGERS_MAX
                && strangers.insert((host, reason.clone()))
            {
                notice!(
                    WARN,
                    notice,
                    "the peer connection with {address} was closed: {reason}"
                );
            }
        }),
    };
    let access = access.clone();
    let transport = move || TcpTransport::listen_guarded(tcp, peers, access);
    Ok(Consensus::start(identity.server, random(), transport)?)
}
