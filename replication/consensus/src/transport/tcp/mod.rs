//! The transport between servers: one TCP connection per pair of nodes, for all groups.
//!
//! A node connects when it has a message for a node that it has no connection with. Either node of a pair may do so. A node
//! writes to the newest connection with a peer, and reads from all. There are only two connections if both nodes connected at
//! the same time.
//!
//! A node tries all addresses of a peer, and resolves host names again each time, until it reaches the peer. Waiting messages
//! are in bounded lanes (`frames`). They are dropped if the peer cannot be reached, or accepts nothing for `STALL_MAX`. The
//! callers then repeat their requests.
//!
//! A heartbeat waits for at most one frame of 64 KiB. The kernel sizes a socket's send buffer, of which 16 KiB may be unsent.

pub(crate) mod frames;
pub(crate) mod handshake;
mod peer_connection;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use batchkv_retry::backoff;
use batchkv_security::{AccessControl, ListenerKind, SecureStream};
use bytes::Bytes;
use openraft::AsyncRuntime;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::addresses::Addresses;
use super::{Deliver, Lane, SendError, Transport};
use crate::task;
use crate::types::Runtime;

use frames::Outbox;
use peer_connection::{PeerConnectError, PeerConnection};

/// The timeout for a connection and its handshake.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// The time within which a peer must accept some of the waiting bytes, and complete a frame that it has begun.
const STALL_MAX: Duration = Duration::from_secs(5);
/// The first and the longest delay before a node that could not be reached is dialled again.
const REDIAL_TIME_MIN: Duration = Duration::from_millis(20);
const REDIAL_TIME_MAX: Duration = Duration::from_millis(300);
/// So many failed attempts in a row take at least 10 s, which is longer than most restarts.
const FAILURES_UNREPORTED: u32 = 40;
/// Most connections without a completed handshake.
const HANDSHAKES_MAX: usize = 64;
/// Limit for the unsent bytes in a socket's send buffer, which a heartbeat cannot overtake. The kernel sizes the rest of the buffer:
/// one connection carries all groups, and a fixed size would limit its rate.
const SOCKET_UNSENT_BYTES: u32 = 16 << 10;

/// A connection that was closed, or could not be made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClosedConnection {
    /// The node at the other end; `None` if it did not complete the handshake.
    pub peer: Option<u64>,
    /// Its address, as text.
    pub address: String,
    /// Why it was closed.
    pub reason: String,
    /// Whether the other end does not belong to this cluster. It may connect again and again, so an operator should look at
    /// it.
    pub is_strange: bool,
}

impl ClosedConnection {
    /// Whether the other end has another version of the protocol between servers.
    #[must_use]
    pub fn is_other_version(&self) -> bool {
        self.is_strange && self.reason.contains(handshake::ABOUT_VERSION)
    }
}

/// Called for every connection that ends, on the consensus thread. It must not block.
pub(crate) type OnClosed = Arc<dyn Fn(ClosedConnection) + Send + Sync>;

/// The identity of a node towards its peers.
#[derive(Clone)]
pub struct TcpConfig {
    /// The cluster's id: nodes of others are refused.
    pub cluster: u128,
    /// The node's id.
    pub node: u64,
    /// Called for connections that end.
    pub on_closed: OnClosed,
}

/// The TCP transport of one node.
pub struct TcpTransport(Rc<PeerConnections>);

/// The state that all connections of a node share.
struct PeerConnections {
    config: TcpConfig,
    access: AccessControl,
    deliver: RefCell<Option<Deliver>>,
    peers: RefCell<BTreeMap<u64, Rc<Peer>>>,
    handshakes: Cell<usize>,
    random: RefCell<Xoshiro256PlusPlus>,
    closed: Cell<bool>,
    closing: Notify,
}

/// A node with which this one exchanges messages.
struct Peer {
    id: u64,
    addresses: RefCell<Addresses>,
    outbox: RefCell<Outbox>,
    /// Notified when the outbox has a message, and when `newest` changes.
    wake: Notify,
    /// The connection to write to.
    newest: RefCell<Option<Rc<PeerConnection>>>,
    dialing: Cell<bool>,
    /// The time before which no new attempt is made.
    down_until: Cell<Option<Instant>>,
    /// Number of failed attempts since the last connection.
    failures: Cell<u32>,
}

impl TcpTransport {
    /// Listens on a bound socket. Returns the transport, which must stay on the current thread.
    pub fn listen(config: TcpConfig, listener: TcpListener) -> io::Result<Rc<dyn Transport>> {
        Self::listen_guarded(config, listener, AccessControl::default())
    }

    /// [`listen`](Self::listen), for those whom `access` lets in, and with its credentials for other nodes.
    pub fn listen_guarded(
        config: TcpConfig,
        listener: TcpListener,
        access: AccessControl,
    ) -> io::Result<Rc<dyn Transport>> {
        listener.set_nonblocking(true)?;
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let hub = Rc::new(PeerConnections {
            config,
            access,
            deliver: RefCell::default(),
            peers: RefCell::default(),
            handshakes: Cell::new(0),
            random: RefCell::new(Xoshiro256PlusPlus::from_rng(&mut Runtime::thread_rng())),
            closed: Cell::new(false),
            closing: Notify::new(),
        });
        task::spawn(accept(Rc::clone(&hub), listener));
        Ok(Rc::new(Self(hub)))
    }
}

impl Transport for TcpTransport {
    fn attach(&self, deliver: Deliver) {
        self.0.deliver.replace(Some(deliver));
    }

    fn learn(&self, node: u64, address: &str) {
        let peer = self.0.peer(node);
        if peer.addresses.borrow_mut().learn(address) {
            peer.down_until.set(None);
        }
    }

    fn recall(&self, node: u64, address: &str) {
        let peer = self.0.peer(node);
        if peer.addresses.borrow_mut().recall(address) {
            peer.down_until.set(None);
        }
    }

    fn send(&self, to: u64, lane: Lane, message: Bytes) -> Result<(), SendError> {
        if self.0.closed.get() {
            return Err(SendError);
        }
        let peer = self.0.peer(to);
        if peer.newest.borrow().is_none() && !peer.dialing.get() {
            self.0.dial(&peer)?;
        }
        peer.outbox.borrow_mut().push(lane, message)?;
        peer.wake.notify_waiters();
        Ok(())
    }

    fn is_connected(&self, node: u64) -> bool {
        let peers = self.0.peers.borrow();
        { peers.get(&node) }.is_some_and(|peer| peer.newest.borrow().is_some())
    }

    fn close(&self) {
        self.0.closed.set(true);
        self.0.peers.borrow_mut().clear();
        self.0.deliver.replace(None);
        self.0.closing.notify_waiters();
    }
}

impl Drop for TcpTransport {
    fn drop(&mut self) {
        self.close();
    }
}

impl PeerConnections {
    fn peer(&self, id: u64) -> Rc<Peer> {
        let mut peers = self.peers.borrow_mut();
        let peer = peers.entry(id).or_insert_with(|| {
            Rc::new(Peer {
                id,
                addresses: RefCell::default(),
                outbox: RefCell::default(),
                wake: Notify::new(),
                newest: RefCell::default(),
                dialing: Cell::new(false),
                down_until: Cell::new(None),
                failures: Cell::new(0),
            })
        });
        Rc::clone(peer)
    }

    /// Starts to connect to a peer, unless no address of it is known or the last attempt has just failed.
    fn dial(self: &Rc<Self>, peer: &Rc<Peer>) -> Result<(), SendError> {
        let addresses = peer.addresses.borrow().candidates();
        let first = addresses.first().cloned().ok_or(SendError)?;
        let down = peer.down_until.get();
        if down.is_some_and(|moment| moment > Instant::now()) {
            return Err(SendError);
        }
        peer.dialing.set(true);
        let (hub, peer) = (Rc::clone(self), Rc::clone(peer));
        task::spawn(async move {
            let outcome = timeout(
                HELLO_TIMEOUT,
                peer_connection::dial(&hub.config, &hub.access, peer.id, addresses),
            )
            .await;
            peer.dialing.set(false);
            match outcome {
                Ok(Ok((stream, address))) => {
                    peer.addresses.borrow_mut().confirm(&address);
                    hub.run(peer, stream, address.to_string()).await;
                }
                Ok(Err(failure)) => {
                    hub.unreachable(&peer, &first, failure.to_string(), failure.is_strange());
                }
                Err(_) => hub.unreachable(&peer, &first, "it does not answer".to_owned(), false),
            }
        });
        Ok(())
    }

    fn unreachable(&self, peer: &Peer, address: &str, reason: String, is_strange: bool) {
        let failures = peer.failures.get();
        peer.failures.set(failures.saturating_add(1));
        if failures == FAILURES_UNREPORTED {
            tracing::warn!(
                "server {} cannot be reached at {address}: {reason}; this server keeps trying",
                peer.id
            );
        }
        let delay = backoff(REDIAL_TIME_MIN, REDIAL_TIME_MAX, failures);
        peer.down_until.set(Some(Instant::now() + delay));
        if peer.newest.borrow().is_none() {
            peer.outbox.borrow_mut().clear();
        }
        (self.config.on_closed)(ClosedConnection {
            peer: Some(peer.id),
            address: address.to_owned(),
            reason,
            is_strange,
        });
    }

    fn report(&self, peer: Option<u64>, address: String, reason: String) {
        (self.config.on_closed)(ClosedConnection {
            peer,
            address,
            reason,
            is_strange: false,
        });
    }

    /// Reports a connection that was refused in the handshake.
    fn report_failed_handshake(&self, address: SocketAddr, failure: &PeerConnectError) {
        (self.config.on_closed)(ClosedConnection {
            peer: None,
            address: address.to_string(),
            reason: failure.to_string(),
            is_strange: failure.is_strange(),
        });
    }

    /// Serves a connection after its handshake, until it ends.
    async fn run(self: Rc<Self>, peer: Rc<Peer>, stream: SecureStream<TcpStream>, address: String) {
        if self.closed.get() {
            return;
        }
        peer.failures.set(0);
        let link = Rc::new(PeerConnection::new(stream));
        peer.newest.replace(Some(Rc::clone(&link)));
        peer.outbox.borrow_mut().restart();
        peer.wake.notify_waiters();
        let reason = tokio::select! {
            biased;
            () = self.closing.notified() => return,
            reason = link.read(self.config.node, |message| self.arrived(peer.id, message)) => reason,
            reason = link.write(&peer) => reason,
        };
        let newest = peer
            .newest
            .borrow()
            .as_ref()
            .is_some_and(|it| Rc::ptr_eq(it, &link));
        if newest {
            peer.newest.replace(None);
            peer.outbox.borrow_mut().clear();
        }
        self.report(Some(peer.id), address, reason);
    }

    fn arrived(&self, from: u64, message: Bytes) -> Result<(), String> {
        let deliver = self.deliver.borrow().as_ref().map(Rc::clone);
        deliver.map_or(Ok(()), |deliver| {
            deliver(from, message).map_err(|malformed| malformed.to_string())
        })
    }

    /// Serves a connection that another node made.
    async fn receive(self: Rc<Self>, stream: TcpStream, address: SocketAddr) {
        self.handshakes.set(self.handshakes.get() + 1);
        let nonce = self.random.borrow_mut().next_u64();
        let receiving = async {
            let admitted = self.access.admit(stream, ListenerKind::Peers).await;
            let (stream, _) = admitted.map_err(io::Error::from)?;
            peer_connection::receive(&self.config, stream, nonce).await
        };
        let outcome = timeout(HELLO_TIMEOUT, receiving).await;
        self.handshakes.set(self.handshakes.get() - 1);
        match outcome {
            Ok(Ok((from, stream))) => {
                let peer = self.peer(from);
                self.run(peer, stream, address.to_string()).await;
            }
            Ok(Err(failure)) => self.report_failed_handshake(address, &failure),
            Err(_) => self.report(None, address.to_string(), "it sent no hello".to_owned()),
        }
    }
}

/// Accepts connections until the transport is closed.
async fn accept(hub: Rc<PeerConnections>, listener: tokio::net::TcpListener) {
    while !hub.closed.get() {
        let accepted = tokio::select! {
            biased;
            () = hub.closing.notified() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, address)) if hub.handshakes.get() < HANDSHAKES_MAX => {
                task::spawn(Rc::clone(&hub).receive(stream, address));
            }
            Ok((_, address)) => {
                hub.report(None, address.to_string(), "too many handshakes".to_owned());
            }
            // The process has probably no free file descriptor. Other connections may end during the pause.
            Err(error) => {
                tracing::warn!("a connection of another server could not be accepted: {error}");
                sleep(Duration::from_millis(50)).await;
            }
        }
    }
}
