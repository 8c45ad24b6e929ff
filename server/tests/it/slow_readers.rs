//! Peers that request much data and stop reading cost the server little memory each. Working peers still get large buffers.

use std::collections::HashMap;
use std::io::{ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use batchkv_protocol::PartitionMap;
use socket2::{Domain, SockRef, Type};

use crate::common::{Peer, Server, TIMEOUT};

const PEERS: usize = 1000;
/// Number of gets in a request, as in the standard benchmark. Their answers have a MiB.
const GETS: usize = 8192;
const VALUE_BYTES: usize = 128;
const KEYS: usize = 1000;
/// Requests of a peer that has stopped reading: more than its socket and the server's hold together.
const REQUESTS: usize = 16;
/// Size of both buffers of a peer's socket. The kernel would let them grow by timing, until some hold all answers and
/// together they exhaust the machine's memory for TCP.
const PEER_BUFFER_BYTES: usize = 64 << 10;
/// Upper bound on the memory for all peers together, resident and in sockets: the promise of docs/guarantees.md.
const COST_BYTES_MAX: u64 = 100 << 20;

/// One of the server's sockets according to the kernel.
struct Socket {
    /// Bytes of answers for which the peer has no space.
    unsent_bytes: u64,
    /// Memory for received, unsent and reserved bytes. Bytes in flight do not count: the peer's window decides their
    /// number.
    memory_bytes: u64,
}

impl Socket {
    /// Parses a line of `ss -tmiO`, whose second column has the bytes that are unsent or in flight.
    fn parse(line: &str) -> Self {
        let mut words = line.split_whitespace();
        let queued: u64 = words.nth(1).unwrap().parse().unwrap();
        let memory = words.find_map(|word| word.strip_prefix("skmem:("));
        let bytes = |field: &str| field.strip_prefix(['r', 'w', 'f'])?.parse::<u64>().ok();
        let memory: u64 = memory.unwrap().split(',').filter_map(bytes).sum();
        let unsent = words.find_map(|word| word.strip_prefix("notsent:"));
        let unsent_bytes = unsent.map_or(0, |bytes| bytes.parse().unwrap());
        Self {
            unsent_bytes,
            memory_bytes: memory.saturating_sub(queued.saturating_sub(unsent_bytes)),
        }
    }
}

fn sockets(server: &Server) -> Vec<Socket> {
    let lines = describe_sockets(&format!("sport = :{}", server.address.port()));
    lines.lines().map(Socket::parse).collect()
}

fn describe_sockets(filter: &str) -> String {
    let ss = Command::new("ss")
        .args(["-tminHO", "state", "established", filter])
        .output()
        .expect("ss of iproute2");
    String::from_utf8(ss.stdout).unwrap()
}

/// The frames of consecutive requests, with keys in the order of their partitions, as a client sends them.
fn requests(peer: &mut Peer, count: usize) -> Vec<Vec<u8>> {
    let map = PartitionMap::fixed(256, 1).unwrap();
    let mut keys: Vec<String> = (0..GETS).map(|get| (get % KEYS).to_string()).collect();
    keys.sort_by_cached_key(|key| map.partition_of(key.as_bytes()));
    let request = |_| peer.request(GETS, |get, place| place.get(keys[get].as_bytes()));
    (0..count).map(request).collect()
}

fn connect(server: &Server) -> Peer {
    let peer = Peer::greeted(server.address);
    let socket = SockRef::from(&peer.stream);
    socket.set_recv_buffer_size(PEER_BUFFER_BYTES).unwrap();
    socket.set_send_buffer_size(PEER_BUFFER_BYTES).unwrap();
    peer
}

/// Sends as much of `rest` as the socket accepts for now, and returns whether that was anything.
fn send_some(peer: &mut Peer, rest: &mut &[u8]) -> bool {
    peer.stream.set_nonblocking(true).unwrap();
    let sent = match peer.stream.write(rest) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
        sent => sent.unwrap(),
    };
    peer.stream.set_nonblocking(false).unwrap();
    *rest = &rest[sent..];
    sent > 0
}

#[test]
#[ignore = "full tier"]
fn a_thousand_peers_that_stop_reading_cost_little() {
    let server = Server::start(&[
        "--threads",
        "2",
        "--idle-timeout",
        "600",
        "--partitions",
        "256",
    ]);
    let mut first = Peer::greeted(server.address);
    for key in 0..KEYS {
        first.put(key.to_string().as_bytes(), &[7; VALUE_BYTES]);
    }
    let requests = requests(&mut first, 1 + REQUESTS);
    let resident_before = server.status_kb("VmRSS") << 10;
    let mut peers: Vec<Peer> = (0..PEERS).map(|_| connect(&server)).collect();
    // Half of the peers have sent in bulk and read answers before, so all memory that grows with use has grown.
    for peer in peers.iter_mut().step_by(2) {
        peer.put(b"long", &vec![7; 200 << 10]);
        peer.send(&requests[0]);
        assert_eq!(peer.answers(GETS).len(), GETS);
    }

    let unread = requests[1..].concat();
    let mut rests = vec![unread.as_slice(); PEERS];
    let begin = Instant::now();
    let sockets = loop {
        let mut has_sent = false;
        for (peer, rest) in peers.iter_mut().zip(&mut rests) {
            has_sent |= send_some(peer, rest);
        }
        let sockets = sockets(&server);
        let stuck = sockets.iter().filter(|socket| socket.unsent_bytes > 0);
        let stuck = stuck.count();
        if stuck == PEERS && !has_sent {
            break sockets;
        }
        assert!(begin.elapsed() < TIMEOUT, "only {stuck} peers are stuck");
        // A peer that reads is served meanwhile.
        first.get(b"1");
    };
    let resident = (server.status_kb("VmRSS") << 10) - resident_before;
    let in_sockets: u64 = sockets.iter().map(|socket| socket.memory_bytes).sum();
    assert!(
        resident + in_sockets <= COST_BYTES_MAX,
        "the peers cost {resident} resident bytes, and {in_sockets} in sockets"
    );

    // The server continues to serve the stuck peers when they read again.
    for (peer, rest) in peers.iter_mut().zip(rests).step_by(PEERS / 10) {
        let mut stream = peer.stream.try_clone().unwrap();
        std::thread::scope(|scope| {
            scope.spawn(move || stream.write_all(rest).unwrap());
            for _ in 0..REQUESTS {
                assert_eq!(peer.answers(GETS).len(), GETS);
            }
        });
    }
}

/// A segment that arrives for an offered window is dropped if the buffer has shrunk since.
#[test]
#[ignore = "full tier"]
fn peers_that_send_in_bursts_keep_their_buffers() {
    let server = Server::start(&[]);
    let connect = |_| {
        let socket = socket2::Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.set_tcp_mss(1460).unwrap();
        socket.connect(&server.address.into()).unwrap();
        Peer::greeted_on(socket.into())
    };
    let mut peers: Vec<Peer> = (0..100).map(connect).collect();
    let mut sizes = HashMap::new();
    for _burst in 0..2 {
        for peer in &mut peers {
            peer.put(b"key", &vec![7; 1 << 20]);
        }
        // The pause is the input: the server frees the memory of connections that are quiet for a second.
        for pause in [Duration::ZERO, Duration::from_millis(1500)] {
            std::thread::sleep(pause);
            for line in describe_sockets(&format!("src {}", server.address)).lines() {
                let peer = line.split_whitespace().nth(3).unwrap().to_owned();
                let size = line.split(',').find_map(|field| field.strip_prefix("rb"));
                let size: usize = size.unwrap().parse().unwrap();
                assert!(sizes.insert(peer, size) <= Some(size), "{line}");
            }
        }
    }
    assert_eq!(sizes.len(), peers.len());
}

/// `connect` comes after 200 idle connections to `address`. Its window is small, and large after `put` has sent some MiB.
fn check_window_grows(
    address: SocketAddr,
    connect: fn(SocketAddr) -> Peer,
    put: impl Fn(&mut Peer, &[u8]),
) {
    // They connect faster than the server accepts them.
    let _idle: Vec<_> = (0..200)
        .map(|_| TcpStream::connect(address).unwrap())
        .collect();
    let mut peer = connect(address);
    let own_port = peer.stream.local_addr().unwrap().port();
    let window_max = || {
        let line = describe_sockets(&format!("src {address} and dport = :{own_port}"));
        let mut words = line.split_whitespace();
        words
            .find_map(|word| word.strip_prefix("rcv_ssthresh:"))
            .unwrap()
            .parse::<usize>()
            .unwrap()
    };
    put(&mut peer, b"short");
    assert!(window_max() <= 32 << 10, "{}", window_max());
    for _ in 0..8 {
        put(&mut peer, &vec![7; 1 << 20]);
    }
    assert!(
        window_max() > 128 << 10,
        "{}; it needs Linux 5.15",
        window_max()
    );
}

#[test]
#[ignore = "full tier"]
fn a_working_peer_gets_a_large_window_after_idle_ones() {
    let server = Server::start(&[]);
    check_window_grows(server.address, Peer::greeted, |peer, value| {
        peer.put(b"key", value);
    });
}

#[test]
#[ignore = "full tier"]
#[cfg(feature = "gateway")]
fn an_http_peer_gets_a_large_window_only_when_it_works() {
    let address = crate::common::exclusive_address();
    let _server = Server::start(&["--http-listen", &address]);
    check_window_grows(address.parse().unwrap(), Peer::silent, |peer, value| {
        let length = value.len();
        let head =
            format!("PUT /v1/keys/key HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n");
        peer.send(&[head.as_bytes(), value].concat());
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            std::io::Read::read_exact(&mut peer.stream, &mut byte).unwrap();
            response.extend(byte);
        }
        assert!(
            response.starts_with(b"HTTP/1.1 20"),
            "{}",
            response.escape_ascii()
        );
    });
}
