//! Servers found a cluster only if none of the servers that they ask knows one.

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::common::cluster::{bootstrap, is_whole, kill, until};
use crate::common::running::{config, runtime};
use crate::common::{Peer, Server, TIMEOUT, directory};
use batchkv_cluster::node::JoinMode;
use batchkv_consensus::LeaderCheck;
use batchkv_protocol::control::{FEATURE_RETURN_LIMITS, FEATURE_UPDATES};
use batchkv_protocol::join::NEWCOMER;
use batchkv_protocol::{Control, Hello, SendBuffer};
use batchkv_server::{Membership, run_member};
use tokio::sync::oneshot;

/// A member in this process, or a server that tries to become one.
struct Member {
    address: SocketAddr,
    notices: mpsc::Receiver<String>,
    started: mpsc::Receiver<()>,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Member {
    fn start(listener: TcpListener, entry: JoinMode) -> Self {
        let address = listener.local_addr().unwrap();
        let (notice, notices) = mpsc::channel();
        let (ready, started) = mpsc::channel();
        let (stop, stopped) = oneshot::channel::<()>();
        let membership = Membership {
            durability: None,
            entry,
            address: None,
            peer_address: None,
            expected_replicas: None,
            expected_partitions: None,
            peers: listen(),
            read_by: LeaderCheck::Confirm,
            dead_after: Duration::from_secs(60),
            drain_within: None,
            move_bytes_per_second: None,
            // The receiver may be gone once the test has seen enough.
            notice: Arc::new(move |text| drop(notice.send(text))),
        };
        let thread = std::thread::spawn(move || {
            let started = |_| ready.send(()).unwrap();
            let stopped = async { drop(stopped.await) };
            let running = run_member(config(), membership, listener, started, stopped);
            runtime().block_on(running).unwrap();
        });
        Self {
            address,
            notices,
            started,
            stop,
            thread,
        }
    }

    fn stop(self) {
        self.stop.send(()).unwrap();
        self.thread.join().unwrap();
    }
}

fn listen() -> TcpListener {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    listener
}

fn found_or_join(seed: SocketAddr) -> JoinMode {
    JoinMode::BootstrapOrJoin {
        seeds: vec![seed.to_string()],
        partitions: 4,
        replicas: 2,
    }
}

#[test]
#[ignore = "full tier"]
fn bootstrap_waits_for_a_seed_without_answer() {
    let (mine, seed) = (listen(), listen());
    let founder = Member::start(mine, found_or_join(seed.local_addr().unwrap()));
    let said = founder.notices.recv_timeout(TIMEOUT).unwrap();
    assert!(
        said.contains(&seed.local_addr().unwrap().to_string()),
        "{said}"
    );
    assert!(founder.started.try_recv().is_err(), "nobody has answered");

    // The seed itself wants to join the founder, and so it knows no cluster.
    let join = JoinMode::Join {
        seeds: vec![founder.address.to_string()],
    };
    let joiner = Member::start(seed, join);
    founder.started.recv_timeout(TIMEOUT).unwrap();
    joiner.started.recv_timeout(TIMEOUT).unwrap();
    let both = until(joiner.address, "both servers", |status| {
        status.servers.len() == 2
    });
    assert_eq!(both.partitions.len(), 4);
    joiner.stop();
    founder.stop();
}

#[test]
fn two_bootstrapping_servers_form_one_cluster() {
    let (one, other) = (listen(), listen());
    let (to_one, to_other) = (one.local_addr().unwrap(), other.local_addr().unwrap());
    let one = Member::start(one, found_or_join(to_other));
    let other = Member::start(other, found_or_join(to_one));
    for member in [&one, &other] {
        member.started.recv_timeout(TIMEOUT).unwrap();
    }
    let clusters = [&one, &other].map(|member| {
        until(member.address, "both servers", |status| {
            status.servers.len() == 2
        })
        .cluster
    });
    assert_eq!(clusters[0], clusters[1]);
    one.stop();
    other.stop();
}

#[test]
fn bootstrap_joins_a_cluster_that_a_seed_knows() {
    let first = bootstrap("1");
    let seed = first.address.to_string();
    let second = Server::start(&["--cluster", "--bootstrap", "--join", &seed]);
    let [here, there] = [&first, &second].map(|server| {
        until(server.address, "both servers", |status| {
            status.servers.len() == 2
        })
    });
    assert_eq!((here.cluster, here.replicas), (there.cluster, 1));
}

#[test]
fn a_member_comes_back_by_the_same_line_wherever_it_listens() {
    let place = directory("founding-again");
    let place = place.to_str().unwrap();
    let line = [
        "--cluster",
        "--bootstrap",
        "--replicas",
        "1",
        "--data-dir",
        place,
    ];
    let first = Server::start(&line);
    let before = until(first.address, "a cluster", is_whole);
    kill(first);
    // The server gets another port.
    let again = Server::start(&line);
    let address = again.address.to_string();
    let after = until(again.address, "the same cluster elsewhere", |status| {
        is_whole(status) && status.servers[0].address == address
    });
    assert_eq!((after.cluster, after.servers.len()), (before.cluster, 1));
    assert_eq!(after.servers[0].id, before.servers[0].id);
}

#[test]
fn a_member_greets_a_newcomer_only_if_it_can_apply_all_proposals() {
    let member = bootstrap("1");
    let greet = |features| {
        let mut hello = SendBuffer::default();
        Hello::new(NEWCOMER, features).write(&mut hello);
        let mut newcomer = Peer::silent(member.address);
        newcomer.send(hello.pending());
        newcomer
    };
    for lacking in [FEATURE_UPDATES, FEATURE_RETURN_LIMITS] {
        let refusal = greet(!lacking).receive_error();
        assert!(refusal.contains("too old to join"), "{refusal}");
    }
    let answer = greet(FEATURE_UPDATES | FEATURE_RETURN_LIMITS).receive_control();
    assert!(matches!(answer, Control::ServerHello(_)), "{answer:?}");
}
