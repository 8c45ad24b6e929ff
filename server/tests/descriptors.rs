//! If the process may open no more files, a connecting client gets an error. The test is a program of its own, because
//! the limit applies to the process.

#![expect(
    clippy::unwrap_used,
    reason = "a test stops at the first thing that fails"
)]

#[path = "it/common/mod.rs"]
mod common;

use std::fs::File;
use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::time::Instant;

use batchkv_protocol::{Control, ErrorFrame, ReceiveBuffer};
use batchkv_server::executor::ImmediateExecutor;
use batchkv_server::stats::CloseReason;
use batchkv_store::Dashmap;
use common::running::{Running, config};
use common::{Peer, TIMEOUT, hello};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use socket2::{Domain, Socket, Type};

/// The server's error to a socket that it closed.
fn reason(stream: &mut TcpStream) -> String {
    stream.write_all(&hello(1, 1)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut input = ReceiveBuffer::default();
    loop {
        if let Some(body) = input.body().unwrap() {
            return match Control::decode(body) {
                Ok(Control::Error(ErrorFrame { text })) => text,
                other => panic!("{other:?}"),
            };
        }
        let count = common::read_some(stream, input.spare()).unwrap();
        assert!(count > 0, "closed without a reason");
        input.filled(count);
    }
}

#[test]
fn a_client_without_a_free_descriptor_is_refused_and_later_ones_served() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let executor = |map| ImmediateExecutor::new(Dashmap::new(256, None), map, 0);
    let server = Running::start(listener, config(), executor);
    let mut first = Peer::greeted(server.address);
    // The clients' sockets take their descriptors before none are left.
    let sockets = [(); 3].map(|()| Socket::new(Domain::IPV4, Type::STREAM, None).unwrap());
    let highest = sockets.each_ref().map(|socket| socket.as_raw_fd());
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    let taken = *highest.iter().max().unwrap() as u64 + 1;
    setrlimit(Resource::RLIMIT_NOFILE, taken, hard).unwrap();
    let lower = std::iter::from_fn(|| File::open("/dev/null").ok());
    let lower: Vec<File> = lower.collect();
    for socket in sockets {
        socket.connect(&server.address.into()).unwrap();
        let mut stream = TcpStream::from(socket);
        let text = reason(&mut stream);
        assert!(text.contains("no file descriptor left"), "{text}");
        assert!(text.contains(&format!("open files is {taken}")), "{text}");
        // The descriptor that this client frees must not serve the next one.
        std::mem::forget(stream);
    }
    setrlimit(Resource::RLIMIT_NOFILE, soft, hard).unwrap();
    drop(lower);
    let begin = Instant::now();
    let mut later = loop {
        let mut peer = Peer::silent(server.address);
        peer.send(&hello(1, 1));
        match peer.receive_control() {
            Control::ServerHello(_) => break peer,
            _ => assert!(begin.elapsed() < TIMEOUT, "nobody is served any more"),
        }
    };
    for peer in [&mut first, &mut later] {
        peer.put(b"k", b"v");
    }
    drop((first, later));
    let totals = server.stop();
    let told = totals.closed[CloseReason::NoDescriptor as usize];
    assert!(told >= 3, "{told} were told");
    assert_eq!(totals.counters.puts, 2);
}
