//! Byte streams in memory that simulate the faults of a real network.
//!
//! A connection has two pipes. Data arrives in order, each part after its own delay or directly after the previous one. A cut
//! link holds data back until it is restored, as TCP does. A connection that [breaks](break_all) is lost at once for the side
//! that opened it. Data that this side sent may still arrive at the other side. Data sent over the next connection can
//! therefore overtake it.
//!
//! Hosts have [names](set_name). A name can change to another host when a host moves, resolve to several hosts, or [not
//! resolve yet](hide_name).

use crate::{below, up_to};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

/// The time between two attempts to deliver a part that a cut link holds back.
const HELD_TIME: Duration = Duration::from_millis(20);
/// The longest delay of data that was written to a connection before it broke.
const LATE_TIME_MAX: Duration = Duration::from_millis(400);
/// The longest delay of a part, unless another one is set.
const DELAY_MAX: Duration = Duration::from_micros(500);

/// The direction of data between a listener and its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Way {
    /// To the listener.
    In,
    /// From the listener.
    Out,
}

#[derive(Default)]
struct Net {
    listeners: BTreeMap<SocketAddr, mpsc::UnboundedSender<Stream>>,
    cut: BTreeSet<(SocketAddr, Way)>,
    delay_max: Option<Duration>,
    names: BTreeMap<String, Vec<IpAddr>>,
    /// Names that do not resolve.
    hidden: BTreeSet<String>,
    /// By the listener's address: the two pipes of each connection, in and out.
    connections: Vec<(SocketAddr, [Weak<Mutex<Pipe>>; 2])>,
}

thread_local! {
    static NET: RefCell<Net> = RefCell::default();
}

pub(crate) fn begin() {
    NET.take();
}

/// Sets the longest delay of a part from now on.
pub fn set_delay(longest: Duration) {
    NET.with_borrow_mut(|net| net.delay_max = Some(longest));
}

/// Makes a name resolve to these hosts from now on.
pub fn set_name(name: &str, hosts: Vec<IpAddr>) {
    NET.with_borrow_mut(|net| net.names.insert(name.to_owned(), hosts));
}

/// Sets whether a name does not resolve.
pub fn hide_name(name: &str, is_hidden: bool) {
    NET.with_borrow_mut(|net| match is_hidden {
        true => net.hidden.insert(name.to_owned()),
        false => net.hidden.remove(name),
    });
}

/// Returns the addresses of `host:port` for a client that connects.
///
/// # Errors
/// When the host is neither an address nor a name that resolves.
pub fn lookup(host: &str) -> io::Result<Vec<SocketAddr>> {
    let is_hidden = |name: &str| NET.with_borrow(|net| net.hidden.contains(name));
    match host.rsplit_once(':') {
        Some((name, _)) if is_hidden(name) => Err(io::ErrorKind::NotFound.into()),
        _ => places(host),
    }
}

/// Returns the same addresses for the listening server, even while the name does not resolve.
///
/// # Errors
/// When the host is neither an address nor a known name.
pub fn places(host: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse() {
        return Ok(vec![address]);
    }
    let named = host.rsplit_once(':').and_then(|(name, port)| {
        let port: u16 = port.parse().ok()?;
        let hosts = NET.with_borrow(|net| net.names.get(name).cloned())?;
        Some(
            { hosts.iter() }
                .map(|host| SocketAddr::new(*host, port))
                .collect(),
        )
    });
    named.ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// Cuts or restores one direction of a listener's connections, including existing ones.
pub fn set_cut(address: SocketAddr, way: Way, is_cut: bool) {
    NET.with_borrow_mut(|net| match is_cut {
        true => net.cut.insert((address, way)),
        false => net.cut.remove(&(address, way)),
    });
}

/// Restores all links, and makes all names resolve.
pub fn mend() {
    NET.with_borrow_mut(|net| {
        net.cut.clear();
        net.hidden.clear();
    });
}

fn is_cut(address: SocketAddr, way: Way) -> bool {
    NET.with_borrow(|net| net.cut.contains(&(address, way)))
}

fn delay() -> Duration {
    up_to(NET.with_borrow(|net| net.delay_max).unwrap_or(DELAY_MAX))
}

/// Breaks all connections to a listener, as if the network had lost them. Data that was sent to the listener may still
/// arrive.
pub fn break_all(address: SocketAddr) {
    for [to, back] in pipes(address) {
        let late = Instant::now() + up_to(LATE_TIME_MAX);
        to.break_sender(Some(late));
        back.break_receiver();
        back.break_sender(None);
    }
}

/// Kills a listener's process: the address stops listening, and its connections and all data in transit are lost.
pub fn kill(address: SocketAddr) {
    let _gone = NET.with_borrow_mut(|net| net.listeners.remove(&address));
    for [to, back] in pipes(address) {
        to.break_sender(None);
        back.break_receiver();
    }
}

fn pipes(address: SocketAddr) -> Vec<[Shared; 2]> {
    NET.with_borrow_mut(|net| {
        let upgraded = |pipes: &[Weak<Mutex<Pipe>>; 2]| {
            Some([Shared(pipes[0].upgrade()?), Shared(pipes[1].upgrade()?)])
        };
        net.connections
            .retain(|(_, pipes)| upgraded(pipes).is_some());
        let of_it = net.connections.iter().filter(|(to, _)| *to == address);
        of_it.filter_map(|(_, pipes)| upgraded(pipes)).collect()
    })
}

/// Accepts connections to an address.
#[derive(Debug)]
pub struct Listener {
    arriving: mpsc::UnboundedReceiver<Stream>,
}

impl Listener {
    /// Listens at `address`, and replaces any earlier listener.
    #[must_use]
    pub fn bind(address: SocketAddr) -> Self {
        let (sender, arriving) = mpsc::unbounded_channel();
        NET.with_borrow_mut(|net| net.listeners.insert(address, sender));
        Self { arriving }
    }

    /// Returns the next connection; `None` after the process was killed.
    pub async fn accept(&mut self) -> Option<Stream> {
        self.arriving.recv().await
    }
}

/// One end of a connection.
#[derive(Debug)]
pub struct Stream {
    receives: Shared,
    sends: Shared,
    /// The timer for the arrival of the next part.
    arrival: Option<Pin<Box<Sleep>>>,
}

impl Stream {
    /// Connects to the listener at `address`.
    ///
    /// # Errors
    /// When there is no listener.
    pub async fn connect(address: SocketAddr) -> io::Result<Self> {
        sleep(delay()).await;
        while is_cut(address, Way::In) || is_cut(address, Way::Out) {
            sleep(HELD_TIME).await;
        }
        let (to, back) = (
            Pipe::shared(address, Way::In),
            Pipe::shared(address, Way::Out),
        );
        let near = Self::new(back.clone(), to.clone());
        let far = Self::new(to.clone(), back.clone());
        let pipes = [Arc::downgrade(&to.0), Arc::downgrade(&back.0)];
        let listener = NET.with_borrow(|net| net.listeners.get(&address).cloned());
        let taken = listener.is_some_and(|listener| listener.send(far).is_ok());
        if !taken {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        NET.with_borrow_mut(|net| net.connections.push((address, pipes)));
        Ok(near)
    }

    fn new(receives: Shared, sends: Shared) -> Self {
        Self {
            receives,
            sends,
            arrival: None,
        }
    }
}

/// One direction of a connection.
#[derive(Debug)]
struct Pipe {
    address: SocketAddr,
    way: Way,
    /// The parts in transit, with their arrival times. An empty part is the end of the stream.
    pieces: VecDeque<(Instant, Vec<u8>)>,
    /// Whether it accepts no more data.
    is_closed: bool,
    /// Whether the receiving end has lost the connection.
    is_broken: bool,
    reader: Option<Waker>,
}

#[derive(Debug, Clone)]
struct Shared(Arc<Mutex<Pipe>>);

impl Pipe {
    fn shared(address: SocketAddr, way: Way) -> Shared {
        Shared(Arc::new(Mutex::new(Self {
            address,
            way,
            pieces: VecDeque::new(),
            is_closed: false,
            is_broken: false,
            reader: None,
        })))
    }

    /// Adds a part, or the end of the stream, after the others.
    fn push(&mut self, bytes: Vec<u8>, earliest: Instant) {
        let last = self.pieces.back().map(|(at, _)| *at);
        let at = last.map_or(earliest, |last| last.max(earliest));
        self.pieces.push_back((at, bytes));
        self.wake();
    }

    fn wake(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

impl Shared {
    fn pipe(&self) -> MutexGuard<'_, Pipe> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn close(&self) {
        let mut pipe = self.pipe();
        if !std::mem::replace(&mut pipe.is_closed, true) {
            pipe.push(Vec::new(), Instant::now() + delay());
        }
    }

    /// Breaks the connection for the sending end. Data in transit arrives at `late`, or never.
    fn break_sender(&self, late: Option<Instant>) {
        let mut pipe = self.pipe();
        let was_closed = std::mem::replace(&mut pipe.is_closed, true);
        match late {
            None => pipe.pieces.clear(),
            Some(late) => pipe
                .pieces
                .iter_mut()
                .for_each(|(at, _)| *at = late.max(*at)),
        }
        if !was_closed || late.is_none() {
            let end = late.unwrap_or_else(Instant::now);
            pipe.push(Vec::new(), end);
        }
    }

    fn break_receiver(&self) {
        let mut pipe = self.pipe();
        pipe.is_broken = true;
        pipe.wake();
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        read_buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let wait = {
                let mut pipe = self.receives.pipe();
                if pipe.is_broken {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
                }
                let now = Instant::now();
                let (address, way) = (pipe.address, pipe.way);
                match pipe.pieces.front_mut() {
                    Some((at, bytes)) if *at <= now && !is_cut(address, way) => {
                        if bytes.is_empty() {
                            return Poll::Ready(Ok(()));
                        }
                        let taken = bytes.len().min(read_buffer.remaining());
                        read_buffer.put_slice(&bytes[..taken]);
                        bytes.drain(..taken);
                        if bytes.is_empty() {
                            pipe.pieces.pop_front();
                        }
                        return Poll::Ready(Ok(()));
                    }
                    Some((at, _)) if *at > now => *at,
                    Some(_) => now + HELD_TIME,
                    None => {
                        pipe.reader = Some(cx.waker().clone());
                        return Poll::Pending;
                    }
                }
            };
            self.receives.pipe().reader = Some(cx.waker().clone());
            let arrival = self.arrival.insert(Box::pin(sleep_until(wait)));
            if arrival.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut pipe = self.sends.pipe();
        if pipe.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        // Some writes are split, as with real sockets.
        let taken = match below(8) {
            0 => 1 + below(bytes.len() as u64) as usize,
            _ => bytes.len(),
        };
        pipe.push(bytes[..taken].to_vec(), Instant::now() + delay());
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.sends.close();
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.sends.close();
    }
}
