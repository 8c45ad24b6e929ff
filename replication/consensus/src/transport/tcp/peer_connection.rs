//! One connection between two nodes: the handshake, then reading and writing.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use batchkv_security::{AccessControl, SecureStream};
use bytes::{Bytes, BytesMut};
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::task::yield_now;
use tokio::time::timeout;

use super::frames::Inbox;
use super::handshake::{
    ABOUT_VERSION, HELLO_BYTES, HandshakeError, NodeHello, REASON_BYTES_MAX, VERSION, refusal,
};
use super::{Peer, SOCKET_UNSENT_BYTES, STALL_MAX, TcpConfig};
use crate::limits::FRAME_BYTES;
use crate::transport::race::first_to_succeed;

/// How often the other ready tasks of the thread run before waiting messages are sent. The first pass processes received
/// messages, and the second answers them. More passes cost more than they save.
const YIELDS: u32 = 2;

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum PeerConnectError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Stranger(#[from] HandshakeError),
    #[error("refused: {0}")]
    Refused(String),
    #[error(
        "it refuses version {VERSION} of the servers' protocol, which this server has, and says \"{0}\": stop all servers, and \
         start them with one program"
    )]
    OtherVersion(String),
    #[error("it does not answer as a peer")]
    NoPeer,
    #[error("its name has no address")]
    NoAddress,
}

impl PeerConnectError {
    /// Whether the other end does not belong to this cluster. A peer that looks for a server at its old address does belong
    /// to it. A program that only checks whether the port is open is not reported either. A failed TLS handshake is.
    pub(super) fn is_strange(&self) -> bool {
        match self {
            Self::Stranger(stranger) => !matches!(stranger, HandshakeError::Target(_)),
            Self::OtherVersion(_) => true,
            Self::Io(error) => error.kind() == io::ErrorKind::InvalidData,
            _ => false,
        }
    }

    /// Returns the most informative failure. A wrong answer is more informative than none.
    fn most_telling(mut failures: Vec<Self>) -> Self {
        let tells = |failure: &Self| !matches!(failure, Self::Io(_) | Self::NoAddress);
        let best = failures.iter().position(tells).unwrap_or(0);
        match failures.is_empty() {
            true => Self::NoAddress,
            false => failures.swap_remove(best),
        }
    }
}

/// Connects to a node at all addresses of its names, and does the handshake. Also returns the name that led to the node.
pub(super) async fn dial(
    config: &TcpConfig,
    access: &AccessControl,
    to: u64,
    names: Vec<Arc<str>>,
) -> Result<(SecureStream<TcpStream>, Arc<str>), PeerConnectError> {
    let by_name = |name: Arc<str>| async move {
        let addresses = lookup_host(&*name).await?;
        let race = first_to_succeed(addresses, |address| dial_at(config, access, to, address));
        race.await
            .map(|stream| (stream, name))
            .map_err(PeerConnectError::most_telling)
    };
    let outcome = first_to_succeed(names, by_name).await;
    outcome.map_err(PeerConnectError::most_telling)
}

async fn dial_at(
    config: &TcpConfig,
    access: &AccessControl,
    to: u64,
    address: SocketAddr,
) -> Result<SecureStream<TcpStream>, PeerConnectError> {
    let dial = || TcpStream::connect(address);
    let host = address.ip().to_string();
    let mut stream = access.credentials().connect(&host, dial).await?;
    tune(stream.socket())?;
    let hello = NodeHello {
        cluster: config.cluster,
        from: config.node,
        to,
    };
    stream.write_all(&hello.write()).await?;
    match stream.read_u8().await? {
        0 => {
            let mut nonce = [0; 8];
            stream.read_exact(&mut nonce).await?;
            stream.write_all(&nonce).await?;
            Ok(stream)
        }
        1 => {
            let length = usize::from(stream.read_u16_le().await?);
            let mut reason = vec![0; length.min(REASON_BYTES_MAX)];
            stream.read_exact(&mut reason).await?;
            let reason = String::from_utf8_lossy(&reason).into_owned();
            Err(match reason.contains(ABOUT_VERSION) {
                true => PeerConnectError::OtherVersion(reason),
                false => PeerConnectError::Refused(reason),
            })
        }
        _ => Err(PeerConnectError::NoPeer),
    }
}

/// Does the handshake with a connecting node. A refused node is sent the reason.
pub(super) async fn receive(
    config: &TcpConfig,
    mut stream: SecureStream<TcpStream>,
    nonce: u64,
) -> Result<(u64, SecureStream<TcpStream>), PeerConnectError> {
    tune(stream.socket())?;
    let mut hello = [0; HELLO_BYTES];
    stream.read_exact(&mut hello).await?;
    let outcome = match NodeHello::read(&hello, config.cluster, config.node) {
        Ok(hello) => confirm(&mut stream, nonce).await?.map(|()| hello.from),
        Err(stranger) => Err(stranger),
    };
    match outcome {
        Ok(from) => Ok((from, stream)),
        Err(stranger) => {
            stream.write_all(&refusal(&stranger)).await?;
            Err(stranger.into())
        }
    }
}

async fn confirm(
    stream: &mut SecureStream<TcpStream>,
    nonce: u64,
) -> io::Result<Result<(), HandshakeError>> {
    let mut welcome = vec![0];
    welcome.extend(nonce.to_le_bytes());
    stream.write_all(&welcome).await?;
    let again = stream.read_u64_le().await?;
    Ok(if again == nonce {
        Ok(())
    } else {
        Err(HandshakeError::Replayed)
    })
}

fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(stream).set_tcp_notsent_lowat(SOCKET_UNSENT_BYTES)
}

/// A connection after its handshake.
pub(super) struct PeerConnection {
    /// Borrowed only while it is polled: reading and writing take turns on one thread.
    stream: RefCell<SecureStream<TcpStream>>,
    batch: RefCell<BytesMut>,
}

impl PeerConnection {
    pub(super) fn new(stream: SecureStream<TcpStream>) -> Self {
        Self {
            stream: RefCell::new(stream),
            batch: RefCell::default(),
        }
    }

    /// Delivers arriving messages until the connection ends. Returns the reason.
    pub(super) async fn read(
        &self,
        node: u64,
        mut arrived: impl FnMut(Bytes) -> Result<(), String>,
    ) -> String {
        let mut inbox = Inbox::new(node);
        let mut bytes = BytesMut::with_capacity(2 * FRAME_BYTES);
        loop {
            let begun = !bytes.is_empty();
            match self.more(&mut bytes, begun).await {
                Ok(0) if begun => return "it ended within a frame".to_owned(),
                Ok(0) => return "it ended".to_owned(),
                Ok(_) => {}
                Err(error) => return error.to_string(),
            }
            loop {
                match inbox.next(&mut bytes) {
                    Ok(Some(message)) => {
                        if let Err(reason) = arrived(message) {
                            return reason;
                        }
                    }
                    Ok(None) => break,
                    Err(broken) => return broken.to_string(),
                }
            }
        }
    }

    /// Waits for bytes, within a frame for `STALL_MAX` at most.
    async fn more(&self, bytes: &mut BytesMut, begun: bool) -> io::Result<usize> {
        bytes.reserve(FRAME_BYTES);
        let read = poll_fn(|context| {
            let mut stream = self.stream.borrow_mut();
            pin!(stream.read_buf(bytes)).poll(context)
        });
        if !begun {
            return read.await;
        }
        let read = timeout(STALL_MAX, read).await;
        read.map_err(|_| io::Error::other("the rest of a frame did not arrive in time"))?
    }

    /// Writes the waiting messages as long as this is the peer's newest connection. Returns why the connection ended.
    pub(super) async fn write(self: &Rc<Self>, peer: &Peer) -> String {
        loop {
            let woken = peer.wake.notified();
            let newest = peer
                .newest
                .borrow()
                .as_ref()
                .is_some_and(|it| Rc::ptr_eq(it, self));
            if !newest || peer.outbox.borrow().is_empty() {
                woken.await;
                // Other ready tasks may have messages for the same peer. Sending them together saves a system call for each.
                for _ in 0..YIELDS {
                    yield_now().await;
                }
                continue;
            }
            let mut batch = self.batch.take();
            batch.clear();
            peer.outbox.borrow_mut().fill(peer.id, &mut batch);
            let written = timeout(STALL_MAX, self.write_all(&batch)).await;
            self.batch.replace(batch);
            match written {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return error.to_string(),
                Err(_elapsed) => return "it takes nothing that is sent".to_owned(),
            }
        }
    }

    async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let write = poll_fn(|context| {
                let mut stream = self.stream.borrow_mut();
                pin!(stream.write(bytes)).poll(context)
            });
            match write.await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => bytes = &bytes[written..],
            }
        }
        let flush = poll_fn(|context| {
            let mut stream = self.stream.borrow_mut();
            pin!(stream.flush()).poll(context)
        });
        flush.await
    }
}
