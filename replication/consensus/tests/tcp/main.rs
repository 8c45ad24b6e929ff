//! Tests of three nodes over TCP on loopback, each with its own thread.

mod servers;

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use batchkv_consensus::{Config, ForcedGroup, LeaderCheck, ProposeError};
use bytes::Bytes;
use servers::{
    CLUSTER, GROUP, NumberLog, Server, TIMEOUT, all_have, at_leader, leader, three, until, watch,
    write,
};

fn raw(server: &Server) -> TcpStream {
    let stream = TcpStream::connect(server.address).expect("it listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    stream
}

/// Returns a hello in the documented format.
fn hello(cluster: u128, from: u64, to: u64) -> Vec<u8> {
    let mut bytes = b"bkvpeer\0".to_vec();
    bytes.extend(3_u16.to_le_bytes());
    bytes.extend(cluster.to_le_bytes());
    bytes.extend(from.to_le_bytes());
    bytes.extend(to.to_le_bytes());
    bytes
}

/// Reads all remaining bytes from a server. A reset also counts as the end.
fn rest(stream: &mut TcpStream) -> Vec<u8> {
    let mut said = Vec::new();
    let _reset = stream.read_to_end(&mut said);
    said
}

#[tokio::test]
async fn three_servers_agree_transfer_leadership_and_survive_a_death() {
    let mut servers = three(Config::default()).await;
    for number in 0..200 {
        write(&servers, number, 8).await;
    }
    all_have(&servers, 199).await;

    for by in [LeaderCheck::Confirm, LeaderCheck::Lease] {
        at_leader(&servers, |handle| async move {
            let point = handle.read_point(by).await?;
            handle.wait_applied(point).await
        })
        .await;
    }
    at_leader(&servers, |handle| {
        let own = handle.status().leader;
        let other = servers.iter().map(|server| server.node.id());
        let other = other.into_iter().find(|id| Some(*id) != own);
        async move { handle.transfer(other.expect("three"), TIMEOUT).await }
    })
    .await;
    write(&servers, 200, 8).await;

    // The node's thread ends like a killed process. A new server replaces it under a new id.
    let dead = leader(&servers).expect("it led");
    drop(servers.remove(dead));
    let unknown = write(&servers, 201, 8).await;
    assert_eq!(unknown, 0, "the two that live refuse or acknowledge");
    servers.push(Server::start(4, Config::default()).await);
    let address = &servers[2].address.to_string();
    at_leader(&servers, |handle| async move {
        handle.add_learner(4, address, TIMEOUT).await
    })
    .await;
    let voters: BTreeSet<u64> = servers.iter().map(|server| server.node.id()).collect();
    at_leader(&servers, |handle| {
        let voters = voters.clone();
        async move { handle.set_voters(voters, TIMEOUT).await }
    })
    .await;
    write(&servers, 202, 8).await;
    all_have(&servers, 202).await;
    until("all know the voters", || {
        let knows = |server: &Server| server.handle.status().voters().eq(voters.iter().copied());
        servers.iter().all(knows)
    })
    .await;
}

#[tokio::test]
async fn a_forced_new_group_goes_on_alone_and_gains_members() {
    const RENEWED: u32 = 2;
    const BEHIND: u64 = 1 << 34;
    let mut servers = three(Config::default()).await;
    for number in 0..20 {
        write(&servers, number, 8).await;
    }
    all_have(&servers, 19).await;
    let mut survivor = servers.remove(0);
    drop(servers);

    let machine = NumberLog(Arc::clone(&survivor.numbers));
    let forced = ForcedGroup {
        instead_of: Some(GROUP),
        address: survivor.address.to_string(),
        behind: BEHIND,
    };
    let renewed = survivor
        .node
        .force_new_group(RENEWED, Config::default(), forced, move || machine)
        .await;
    survivor.handle = renewed.expect("it goes on");
    watch(&survivor.handle);
    let mut servers = vec![survivor];
    write(&servers, 20, 8).await;
    assert!(servers[0].handle.applied() > BEHIND);

    servers.push(Server::start_in(RENEWED, 4, Config::default()).await);
    let address = &servers[1].address.to_string();
    at_leader(&servers, |handle| async move {
        handle.add_learner(4, address, TIMEOUT).await
    })
    .await;
    write(&servers, 21, 8).await;
    all_have(&servers, 21).await;
    assert_eq!(servers[1].numbers(), Vec::from_iter(0..22));
}

#[tokio::test]
async fn term_bound_proposals_and_node_messages() {
    let servers = three(Config::default()).await;
    // One proposal is bound to the leader's own term, and a concurrent one is not.
    at_leader(&servers, |handle| async move {
        let term = handle.status().term;
        let number = |number: u64| Bytes::from(number.to_le_bytes().to_vec());
        let bound = handle.propose_in(term, number(1), ());
        let stale = handle.propose_in(term.wrapping_sub(1), number(2), ());
        let free = handle.propose(number(3), ());
        bound.await?;
        assert_eq!(stale.await, Err(ProposeError::NotLeader { leader: None }));
        free.await
    })
    .await;
    all_have(&servers, 3).await;
    assert!(!servers[0].numbers().contains(&2));

    let (sender, mut messages) = tokio::sync::mpsc::channel(1);
    servers[1].node.receive_messages(sender).expect("it runs");
    let told = async {
        loop {
            // A message that is sent while the connection is being made may be lost.
            let message = Bytes::from_static(b"a note");
            servers[0].node.send_message(2, message).expect("it runs");
            let waited = Duration::from_millis(100);
            if let Ok(message) = tokio::time::timeout(waited, messages.recv()).await {
                return message;
            }
        }
    };
    let told = tokio::time::timeout(TIMEOUT, told).await;
    assert_eq!(told, Ok(Some((1, Bytes::from_static(b"a note")))));
    for server in servers {
        server.node.stop().await;
    }
}

#[tokio::test]
#[ignore = "full tier"]
async fn large_proposals_and_a_large_state_cross() {
    let config = Config {
        log_bytes_max: 4 << 20,
        log_bytes_keep: 1 << 20,
        ..Config::default()
    };
    let mut servers = three(config.clone()).await;
    for number in 0..30 {
        write(&servers, number, 700_000).await;
    }
    for number in 30..1_000 {
        write(&servers, number, 8).await;
    }
    all_have(&servers, 999).await;
    for server in &servers {
        until("the log is short", || {
            server.handle.status().log_bytes < 6 << 20
        })
        .await;
    }
    servers.push(Server::start(4, config).await);
    let address = &servers[3].address.to_string();
    at_leader(&servers, |handle| async move {
        handle.add_learner(4, address, TIMEOUT).await
    })
    .await;
    all_have(&servers, 999).await;
}

#[tokio::test]
async fn garbage_from_unknown_peers_costs_only_their_connection() {
    let servers = three(Config::default()).await;
    let handler = &servers[0];

    raw(handler).write_all(&[0xff; 200]).expect("sent");
    until("garbage", || handler.has_closed("no hello of a peer")).await;

    let mut foreign = raw(handler);
    foreign.write_all(&hello(CLUSTER + 1, 2, 1)).expect("sent");
    let said = rest(&mut foreign);
    assert!(
        String::from_utf8_lossy(&said).contains("which is another"),
        "{said:?}"
    );
    until("another cluster", || {
        handler.has_closed("a node of cluster")
    })
    .await;

    raw(handler).write_all(&hello(CLUSTER, 2, 9)).expect("sent");
    until("another node", || handler.has_closed("a hello for node 9")).await;

    // The recorded handshake of one connection is not valid for another.
    let mut first = raw(handler);
    first.write_all(&hello(CLUSTER, 77, 1)).expect("sent");
    let mut welcome = [0; 9];
    first.read_exact(&mut welcome).expect("welcome");
    let mut replay = hello(CLUSTER, 77, 1);
    replay.extend(&welcome[1..]);
    let mut again = raw(handler);
    again.write_all(&replay).expect("sent");
    rest(&mut again);
    until("a replay", || {
        handler.has_closed("a confirmation of another")
    })
    .await;

    // An accepted peer sends random bytes, a second hello, a frame for another node, and half a frame before it closes.
    first.write_all(&welcome[1..]).expect("sent");
    first.write_all(&hello(CLUSTER, 77, 1)).expect("sent");
    rest(&mut first);
    until("a second hello", || handler.has_closed("a frame of ")).await;
    for (frame, reason) in [
        (
            vec![13, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
            "a frame for node 9",
        ),
        (
            vec![14, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 250],
            "malformed message",
        ),
        (vec![99, 0, 0, 0, 1], "within a frame"),
    ] {
        let mut peer = raw(handler);
        peer.write_all(&hello(CLUSTER, 77, 1)).expect("sent");
        peer.read_exact(&mut welcome).expect("welcome");
        peer.write_all(&welcome[1..]).expect("sent");
        peer.write_all(&frame).expect("sent");
        peer.shutdown(std::net::Shutdown::Write).expect("shut");
        until(reason, || handler.has_closed(reason)).await;
    }

    for number in 0..50 {
        write(&servers, number, 8).await;
    }
    all_have(&servers, 49).await;
    // These connections may not close any connection between real peers. An election on a busy machine is allowed.
    let closed = handler.closed.lock().expect("no panic");
    let strangers = ["a node of cluster", "a hello for node 9"];
    let suffered = closed.iter().find(|end| {
        matches!(end.peer, Some(2 | 3)) && !strangers.iter().any(|it| end.reason.contains(it))
    });
    assert_eq!(suffered, None, "nothing else suffered");
}

#[tokio::test]
#[ignore = "full tier"]
async fn a_stalled_member_delays_no_other() {
    let config = Config {
        // A member that does not answer is only sent heartbeats, and they have to fill the kernel's buffers.
        heartbeat: Duration::from_millis(10),
        log_bytes_max: 4 << 20,
        log_bytes_keep: 1 << 20,
        ..Config::default()
    };
    let servers = three(config).await;
    // This listener completes the handshake with every node that connects, and then never reads again.
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let socket = socket2::SockRef::from(&listener);
    socket
        .set_recv_buffer_size(16 << 10)
        .expect("a small buffer");
    let address = listener.local_addr().expect("an address").to_string();
    std::thread::spawn(move || {
        let mut met = Vec::new();
        for stream in listener.incoming() {
            let mut stream = stream.expect("a leader dials");
            let mut hello = [0; 42];
            // A node that has disconnected again is ignored.
            let greeted = stream.read_exact(&mut hello);
            let _gone = greeted.and_then(|()| stream.write_all(&[0, 1, 2, 3, 4, 5, 6, 7, 8]));
            met.push(stream);
        }
    });
    let address = &address;
    at_leader(&servers, |handle| async move {
        handle.add_learner(9, address, TIMEOUT).await
    })
    .await;
    for number in 0..3 {
        write(&servers, number, 1 << 20).await;
    }
    until("it is given up", || {
        servers
            .iter()
            .any(|server| server.has_closed("takes nothing"))
    })
    .await;
    for number in 3..40 {
        write(&servers, number, 1 << 20).await;
    }
    until("the log is short", || {
        servers
            .iter()
            .all(|server| server.handle.status().log_bytes < 8 << 20)
    })
    .await;
    write(&servers, 40, 8).await;
    at_leader(&servers, |handle| async move {
        handle.remove_learner(9, TIMEOUT).await
    })
    .await;
}

#[tokio::test]
async fn another_version_is_reported_by_the_node_that_dials_and_the_one_that_listens() {
    let server = Server::start(1, Config::default()).await;
    let reported = |peer| {
        let closed = server.closed.lock().expect("no panic");
        closed
            .iter()
            .any(|it| it.peer == peer && it.is_other_version())
    };
    let mut old_hello = hello(CLUSTER, 2, 1);
    old_hello[8] = 1;
    raw(&server).write_all(&old_hello).expect("it listens");
    until("a refused hello", || reported(None)).await;

    let old = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = old.local_addr().expect("an address").to_string();
    server.node.learn(2, &address).expect("it runs");
    server.node.send_message(2, Bytes::new()).expect("it runs");
    let (mut dialed, _) = old.accept().expect("it dials");
    dialed.read_exact(&mut old_hello).expect("a hello");
    // The words of f114f96.
    let reason = b"version 3 of the peers' protocol, where 1 is spoken";
    let refusal = [&[1, reason.len() as u8, 0], &reason[..]].concat();
    dialed.write_all(&refusal).expect("it waits");
    until("a refusal", || reported(Some(2))).await;
}
