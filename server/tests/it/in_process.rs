//! The server as a library function, with sockets that the test creates.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Barrier};
use std::time::{Duration, Instant};

use crate::common::{Answered, Peer, TIMEOUT};
use batchkv_protocol::limits::{BUFFER_BYTES_MAX, FRAME_BYTES, SOCKET_SEND_BYTES, VALUE_BYTES_MAX};
use batchkv_protocol::record::{Effect, Record};
use batchkv_protocol::{Answer, AnswerFrame, AnswerSink, Control, Counters, PartitionMap};
use batchkv_protocol::{Key, Refusal};
use batchkv_server::config::{Config, EngineKind};
use batchkv_server::net::listeners::Listeners;
use batchkv_server::stats::Snapshot;
use batchkv_store::{ChunkOperation, Dashmap, Engine, Usage};
use tokio::sync::oneshot;

/// Runs `client` against a server on `listener`. Then stops the server, which must not drop a connection, and returns
/// its totals.
pub(crate) fn with_server(
    listener: impl Into<Listeners>,
    buffer_bytes_max: u64,
    client: impl FnOnce(SocketAddr),
) -> Snapshot {
    let totals = with_engine(Dashmap::new(256, None), listener, buffer_bytes_max, client);
    assert_eq!(totals.dropped, 0);
    totals
}

fn with_engine(
    engine: impl Engine,
    listener: impl Into<Listeners>,
    buffer_bytes_max: u64,
    client: impl FnOnce(SocketAddr),
) -> Snapshot {
    let listeners = listener.into();
    let address = listeners.native().local_addr().unwrap();
    let config = Config {
        server_index: 0,
        map: PartitionMap::fixed(256, 1).unwrap(),
        addresses: Vec::new(),
        engine: EngineKind::Partitioned,
        threads: 1,
        max_memory_bytes: None,
        buffer_bytes_max,
        max_connections: 100,
        idle_timeout: Duration::from_secs(60),
        eviction: None,
        redis: Default::default(),
        description: Vec::new(),
    };
    let (stop, stopped) = oneshot::channel::<()>();
    let server = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime
            .block_on(batchkv_server::serve(
                config,
                engine,
                listeners,
                |_| (),
                async { drop(stopped.await) },
            ))
            .unwrap()
    });
    client(address);
    stop.send(()).unwrap();
    let totals = server.join().unwrap();
    assert_eq!(totals.connections, 0);
    totals
}

/// An engine with a fault: it panics on the key "bad".
struct Faulty(Dashmap);

impl Engine for Faulty {
    fn modify<'b>(
        &self,
        _: u32,
        _: Key<'_>,
        _: &'b mut Vec<u8>,
        _: impl FnOnce(Option<Record<'b>>) -> Effect<'b>,
    ) -> Result<(), Refusal> {
        unreachable!("the tests of this engine send no updates")
    }

    fn apply(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let bad = |placed: &ChunkOperation<'_>| placed.operation.key().bytes() == b"bad";
        assert!(!chunk.iter().any(bad), "the test's own panic");
        self.0.apply(chunk, answers, counters)
    }

    fn usage(&self) -> Usage {
        self.0.usage()
    }
}

#[test]
fn a_panic_ends_its_connection_only_and_is_counted() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let engine = Faulty(Dashmap::new(256, None));
    let totals = with_engine(engine, listener, BUFFER_BYTES_MAX, |address| {
        let mut good = Peer::greeted(address);
        let mut unlucky = Peer::greeted(address);
        assert_eq!(good.put(b"k", b"v"), Answered::Other(Answer::Stored));
        let get = unlucky.request(1, |_, place| place.get(b"bad"));
        unlucky.send(&get);
        assert_eq!(unlucky.receive(), None);
        assert_eq!(good.get(b"k"), Answered::Value(b"v".to_vec()));
    });
    assert_eq!((totals.panics, totals.dropped), (1, 1));
}

/// An engine that counts its operations. It pauses at the key "pause" until the test has twice met it at the barrier.
struct Pausing {
    engine: Dashmap,
    barrier: Arc<Barrier>,
    operations: AtomicUsize,
    /// The number of operations between the keys "pause" and "quiet".
    before_quiet: Arc<AtomicUsize>,
}

impl Engine for Pausing {
    fn modify<'b>(
        &self,
        _: u32,
        _: Key<'_>,
        _: &'b mut Vec<u8>,
        _: impl FnOnce(Option<Record<'b>>) -> Effect<'b>,
    ) -> Result<(), Refusal> {
        unreachable!("the tests of this engine send no updates")
    }

    fn apply(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        for placed in chunk {
            let operations = self.operations.fetch_add(1, Relaxed);
            if placed.operation.key().bytes() == b"pause" {
                self.operations.store(0, Relaxed);
                self.barrier.wait();
                self.barrier.wait();
            } else if placed.operation.key().bytes() == b"quiet" {
                self.before_quiet.store(operations, Relaxed);
            }
        }
        self.engine.apply(chunk, answers, counters)
    }

    fn usage(&self) -> Usage {
        self.engine.usage()
    }
}

/// Returns how many operations of a busy connection the server executes before the get of a quiet one.
/// The busy connection sends 5,000 gets or puts, with values of 1,000 bytes.
fn operations_before_a_quiet_get(is_put: bool) -> usize {
    const OPERATIONS: usize = 5000;
    const VALUE: &[u8] = &[1; 1000];
    let barrier = Arc::new(Barrier::new(2));
    let before_quiet = Arc::new(AtomicUsize::new(usize::MAX));
    let engine = Pausing {
        engine: Dashmap::new(256, None),
        barrier: barrier.clone(),
        operations: AtomicUsize::new(0),
        before_quiet: before_quiet.clone(),
    };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    with_engine(engine, listener, BUFFER_BYTES_MAX, |address| {
        let mut busy = Peer::greeted(address);
        let mut quiet = Peer::greeted(address);
        busy.put(b"k", VALUE);
        let request = busy.request(OPERATIONS, |at, place| {
            let key: &[u8] = if at == 0 { b"pause" } else { b"k" };
            if is_put {
                place.put(key, VALUE)
            } else {
                place.get(key)
            }
        });
        std::thread::scope(|scope| {
            scope.spawn(|| {
                busy.send(&request);
                busy.answers(OPERATIONS)
            });
            barrier.wait();
            let get = quiet.request(1, |_, place| place.get(b"quiet"));
            quiet.send(&get);
            barrier.wait();
            quiet.answers(1);
        });
    });
    before_quiet.load(Relaxed)
}

/// The server receives about 130 puts at once. Their short answers never fill the socket, so the busy connection must yield by itself.
#[test]
fn a_busy_connection_of_puts_does_not_starve_a_quiet_one() {
    let operations = operations_before_a_quiet_get(true);
    assert!(operations < 700, "{operations} operations came first");
}

/// The server sends the answers of about 260 gets at once.
#[test]
fn a_busy_connection_of_gets_does_not_starve_a_quiet_one() {
    let operations = operations_before_a_quiet_get(false);
    assert!(operations < 1500, "{operations} operations came first");
}

#[test]
fn tiny_socket_buffers_on_both_sides_do_not_deadlock() {
    const REQUESTS: usize = 8;
    const OPERATIONS: usize = 200;
    const SOCKET_BYTES: usize = 16 << 10;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    // Accepted sockets inherit the listener's receive buffer size. The server sets the size of the send buffer.
    let socket = socket2::SockRef::from(&listener);
    socket.set_recv_buffer_size(SOCKET_BYTES).unwrap();
    with_server(listener, BUFFER_BYTES_MAX, |address| {
        let mut peer = Peer::greeted(address);
        let socket = socket2::SockRef::from(&peer.stream);
        socket.set_recv_buffer_size(SOCKET_BYTES).unwrap();
        socket.set_send_buffer_size(SOCKET_BYTES).unwrap();
        let value = vec![3; 1000];
        let mut frames = Vec::new();
        for _ in 0..REQUESTS {
            frames.extend(peer.request(OPERATIONS, |n, place| {
                place.put(n.to_string().as_bytes(), &value)
            }));
            frames.extend(peer.request(OPERATIONS, |n, place| place.get(n.to_string().as_bytes())));
        }
        assert!(frames.len() > 20 * FRAME_BYTES && frames.len() > 4 * SOCKET_SEND_BYTES);
        let mut sender = peer.stream.try_clone().unwrap();
        let sending = std::thread::spawn(move || sender.write_all(&frames));
        for _ in 0..REQUESTS {
            let stored = peer.answers(OPERATIONS);
            assert!(
                stored
                    .iter()
                    .all(|answer| *answer == Answered::Other(Answer::Stored))
            );
            let read = peer.answers(OPERATIONS);
            assert!(
                read.iter()
                    .all(|answer| *answer == Answered::Value(value.clone()))
            );
        }
        sending.join().unwrap().unwrap();
    });
}

#[test]
#[ignore = "full tier"]
fn a_peer_that_stalls_in_a_long_frame_is_closed_when_another_one_needs_its_memory() {
    // The reservation of one such frame fits into the budget.
    const BUDGET_BYTES: u64 = 8 << 20;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    with_server(listener, BUDGET_BYTES, |address| {
        let mut good = Peer::greeted(address);
        assert_eq!(good.put(b"k", b"v"), Answered::Other(Answer::Stored));
        let mut stalled = Peer::greeted(address);
        let value = vec![1; VALUE_BYTES_MAX];
        let frame = stalled.request(1, |_, place| place.put(b"huge", &value));
        stalled.send(&frame[..frame.len() - 1]);
        // The first put may get its reservation before the stalled frame does.
        stalled.stream.set_nonblocking(true).unwrap();
        while stalled.stream.peek(&mut [0]).is_err() {
            assert_eq!(good.get(b"k"), Answered::Value(b"v".to_vec()));
            assert_eq!(good.put(b"huge", &value), Answered::Other(Answer::Stored));
        }
        stalled.stream.set_nonblocking(false).unwrap();
        let body = stalled.receive().expect("a reason");
        let told = Control::decode(&body);
        assert!(
            matches!(&told, Ok(Control::Error(error)) if error.text.contains("has stalled while")),
            "{told:?}"
        );
    });
}

#[test]
fn a_quiet_connection_gives_its_part_of_the_budget_back() {
    // The buffers get 6 KiB of it. That is enough for the read buffer of one connection, and too little for those of two.
    const BUDGET_BYTES: u64 = 14 << 10;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    with_server(listener, BUDGET_BYTES, |address| {
        let mut quiet = Peer::greeted(address);
        assert_eq!(quiet.put(b"k", b"v"), Answered::Other(Answer::Stored));
        let is_served = || {
            let mut other = Peer::greeted(address);
            // If the connection exceeds the budget, the error follows the hello.
            let get = other.request(1, |_, place| place.get(b"k"));
            other.send(&get);
            AnswerFrame::parse(&other.receive().expect("an answer or a reason")).is_ok()
        };
        let started = Instant::now();
        while !is_served() {
            assert!(started.elapsed() < TIMEOUT, "nothing was given back");
        }
        assert_eq!(quiet.get(b"k"), Answered::Value(b"v".to_vec()));
    });
}

#[test]
fn bytes_of_the_final_error_are_counted() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut error_bytes = 0;
    let totals = with_server(listener, BUFFER_BYTES_MAX, |address| {
        let mut peer = Peer::silent(address);
        peer.send(&[0; 4]);
        error_bytes = peer.stream.read_to_end(&mut Vec::new()).unwrap();
    });
    assert_eq!(totals.bytes_received, 4);
    assert_eq!(totals.bytes_sent, error_bytes as u64);
}
