//! Partitions change owners while clients send operations. Each operation ends once, at the owner that accepted it.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use crate::common::running::{Running, config};
use crate::common::{Peer, hello_offering, wait_until};
use batchkv_protocol::control::FEATURE_MAP;
use batchkv_protocol::{
    Answer, AnswerFrame, Control, Hello, MapFrame, Ownership, OwnershipTable, PartitionMap,
    RequestWriter, Role, SendBuffer, ServerAddress,
};
use batchkv_server::config::Config;
use batchkv_server::executor::ImmediateExecutor;
use batchkv_store::Partitioned;

const PARTITIONS: u32 = 16;
const SERVERS: u32 = 2;

/// Two servers in this process. Each knows the addresses of both.
fn start(engines: [Partitioned; 2]) -> [Running; 2] {
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses: Vec<ServerAddress> = (0..)
        .zip(&listeners)
        .map(|(id, listener)| ServerAddress {
            id,
            address: listener.local_addr().unwrap().to_string(),
        })
        .collect();
    let mut index = 0;
    let mut engines = engines.into_iter();
    listeners.map(|listener| {
        let server_index = index;
        index += 1;
        let config = Config {
            server_index,
            map: PartitionMap::fixed(PARTITIONS, SERVERS).unwrap(),
            addresses: addresses.clone(),
            ..config()
        };
        let engine = engines.next().unwrap();
        let executor = move |map| ImmediateExecutor::new(engine, map, server_index);
        Running::start(listener, config, executor)
    })
}

fn engines() -> [Partitioned; 2] {
    [(); 2].map(|()| Partitioned::new(PARTITIONS, None))
}

fn receive_map(peer: &mut Peer) -> MapFrame {
    match peer.receive_control() {
        Control::Map(map) => map,
        other => panic!("{other:?}"),
    }
}

fn greeted(address: SocketAddr, features: u64) -> Peer {
    let mut peer = Peer::silent(address);
    peer.send(&hello_offering(features));
    match peer.receive_control() {
        Control::ServerHello(hello) => assert_eq!(hello.features, features),
        other => panic!("{other:?}"),
    }
    peer
}

#[test]
fn map_changes_are_sent_only_to_clients_that_support_them() {
    let servers = start(engines());
    let [first, second] = servers.each_ref().map(|server| server.address.to_string());
    let mut told = greeted(servers[0].address, FEATURE_MAP);
    let map = receive_map(&mut told);
    let addresses: Vec<&String> = map.servers.iter().map(|server| &server.address).collect();
    assert_eq!(addresses, [&first, &second]);
    let fixed = PartitionMap::fixed(PARTITIONS, SERVERS).unwrap();
    assert_eq!(map.partitions, fixed.partitions());

    let mut untold = greeted(servers[0].address, 0);
    let moved = Ownership { owner: 1, epoch: 5 };
    let offered = (0..4).map(|partition| (partition, moved));
    assert_eq!(servers[0].handle.map().offer(offered), 4);
    // The server sends the map to an idle connection, with the whole change in one frame.
    let changed = receive_map(&mut told);
    assert!(changed.version > map.version);
    assert_eq!(changed.partitions[..4], [moved; 4]);
    assert_eq!(changed.partitions[4..], map.partitions[4..]);
    // A lower epoch changes nothing. A change of addresses is sent, too.
    let older = Ownership { owner: 0, epoch: 4 };
    assert_eq!(servers[0].handle.map().offer([(0, older)]), 0);
    servers[0].handle.map().set_servers(Vec::new());
    let moved = receive_map(&mut told);
    assert!(moved.servers.is_empty() && moved.partitions == changed.partitions);

    let mut ask = SendBuffer::default();
    Control::StatusRequest.write(&mut ask);
    untold.send(ask.pending());
    assert!(matches!(
        untold.receive_control(),
        Control::DetailedStatus(_)
    ));
    drop((told, untold));
    for server in servers {
        assert_eq!(server.stop().dropped, 0);
    }
}

#[test]
fn an_operator_asks_and_sends_no_operations_and_a_peer_is_turned_away() {
    let servers = start(engines());
    let say = |role| {
        let mut out = SendBuffer::default();
        Hello::new(role, 0).write(&mut out);
        let mut peer = Peer::silent(servers[0].address);
        peer.send(out.pending());
        peer
    };
    let mut operator = say(Role::Operator);
    assert!(matches!(
        operator.receive_control(),
        Control::ServerHello(_)
    ));
    assert_eq!(operator.counters().gets, 0);
    let get = operator.request(1, |_, place| place.get(b"k"));
    operator.send(&get);
    let error = operator.receive_error();
    assert!(error.contains("an operator sends no operations"), "{error}");

    let mut peer = say(Role::Peer {
        cluster: 1,
        from: 2,
        to: 3,
    });
    let error = peer.receive_error();
    assert!(error.contains("belongs to no cluster"), "{error}");
    drop((operator, peer));
    for server in servers {
        assert_eq!(server.stop().dropped, 0);
    }
}

#[test]
fn clients_are_counted_over_all_their_connections() {
    let servers = start(engines());
    let clients = || servers[0].handle.observer().snapshot().clients;
    let hello = |id| {
        let mut out = SendBuffer::default();
        Hello::new(Role::Client { id: [id; 16] }, 0).write(&mut out);
        let mut peer = Peer::silent(servers[0].address);
        peer.send(out.pending());
        assert!(matches!(peer.receive_control(), Control::ServerHello(_)));
        // The server records the hello before it answers any later request.
        peer.counters();
        peer
    };
    let peers = [1, 2, 1].map(hello);
    assert_eq!(clients(), 2);
    let [_one, two, _same] = peers;
    drop(two);
    wait_until("a client that is gone is counted", || clients() == 1);
}

/// A test client's own count of its operations.
#[derive(Default)]
struct Sent {
    puts: u64,
    stored: [u64; 2],
    wrong_owner: u64,
}

/// Puts unique keys in batches to the owners that the map names. Keys refused with another owner are resent.
fn put_keys(client: u64, batches: u64, addresses: [SocketAddr; 2], moves: &AtomicU64) -> Sent {
    const KEYS: u64 = 200;
    let map = OwnershipTable::new(&PartitionMap::fixed(PARTITIONS, SERVERS).unwrap());
    let mut peers = addresses.map(Peer::greeted);
    let mut sent = Sent::default();
    for batch in 0.. {
        // Sends at least this many batches, and continues until the last change of owner.
        if batch >= batches && moves.load(Relaxed) == 0 {
            return sent;
        }
        let mut left: Vec<u64> = (0..KEYS)
            .map(|key| client << 40 | batch << 16 | key)
            .collect();
        sent.puts += KEYS;
        while !left.is_empty() {
            let owner = |key: &u64| {
                let partition = map.partition_of(&key.to_le_bytes());
                map.ownership(partition).unwrap().owner
            };
            let ask = std::mem::take(&mut left).into_iter();
            let (first, second): (Vec<u64>, _) = ask.partition(|key| owner(key) == 0);
            for (server, mine) in [first, second].into_iter().enumerate() {
                put_to(&mut peers[server], &map, server, mine, &mut left, &mut sent);
            }
        }
    }
    sent
}

/// Puts keys to one server. The keys that it refuses are added to `left`.
fn put_to(
    peer: &mut Peer,
    map: &OwnershipTable,
    server: usize,
    mut keys: Vec<u64>,
    left: &mut Vec<u64>,
    sent: &mut Sent,
) {
    if keys.is_empty() {
        return;
    }
    keys.sort_by_key(|key| map.partition_of(&key.to_le_bytes()));
    let mut out = SendBuffer::default();
    let mut writer = RequestWriter::begin(&mut out, sent.puts);
    for key in &keys {
        let partition = map.partition_of(&key.to_le_bytes());
        let epoch = map.ownership(partition).unwrap().epoch;
        let target = writer.put(partition, epoch, &key.to_le_bytes(), 8);
        target.unwrap().copy_from_slice(&key.to_le_bytes());
    }
    writer.finish(true);
    peer.send(out.pending());
    // This server answers groups in order, so the answers have the order of the keys.
    let mut keys = keys.into_iter();
    let mut last = false;
    while !last {
        let body = peer.receive().unwrap();
        if let Ok(Control::Map(told)) = Control::decode(&body) {
            map.offer_all(&told.partitions);
            continue;
        }
        let mut frame = AnswerFrame::parse(&body).unwrap();
        last = frame.last;
        while frame.next_piece().unwrap().is_some() {
            while let Some(answer) = frame.next_answer().unwrap() {
                let key = keys.next().unwrap();
                match answer {
                    Answer::Stored => sent.stored[server] += 1,
                    Answer::WrongOwner(known) => {
                        map.offer(map.partition_of(&key.to_le_bytes()), known);
                        sent.wrong_owner += 1;
                        left.push(key);
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
    }
    assert_eq!(keys.next(), None);
}

#[test]
fn owners_change_under_load_and_every_operation_ends_once() {
    const CLIENTS: u64 = 3;
    const BATCHES: u64 = 100;
    const MOVES: u64 = 400;
    let servers = start(engines());
    let addresses = servers.each_ref().map(|server| server.address);
    let moves = Arc::new(AtomicU64::new(MOVES));
    let began = AtomicBool::new(false);
    let sent: Vec<Sent> = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS)
            .map(|client| {
                let (moves, began) = (&moves, &began);
                scope.spawn(move || {
                    began.store(true, Relaxed);
                    put_keys(client, BATCHES, addresses, moves)
                })
            })
            .collect();
        for step in 1..=MOVES {
            // Both servers get the change, one after the other. In between, neither owns the partition.
            let partition = (step as u32 * 7) % PARTITIONS;
            let owner = (step / u64::from(PARTITIONS) + step) as u32 % SERVERS;
            let change = [(
                partition,
                Ownership {
                    owner,
                    epoch: step + 1,
                },
            )];
            for server in &servers {
                assert_eq!(server.handle.map().offer(change), 1);
            }
            // Some operations are completed between any two changes.
            let done = || -> u64 {
                let counters = servers
                    .each_ref()
                    .map(|server| server.handle.observer().snapshot().counters);
                counters.iter().map(|counters| counters.puts).sum()
            };
            let before = done();
            wait_until("nothing is stored", || done() > before);
            moves.fetch_sub(1, Relaxed);
        }
        clients
            .into_iter()
            .map(|client| client.join().unwrap())
            .collect()
    });
    let [first, second] = servers.map(Running::stop);
    let sum = |count: fn(&Sent) -> u64| sent.iter().map(count).sum::<u64>();
    assert_eq!(first.counters.puts, sum(|sent| sent.stored[0]));
    assert_eq!(second.counters.puts, sum(|sent| sent.stored[1]));
    assert_eq!(
        first.counters.puts + second.counters.puts,
        sum(|sent| sent.puts)
    );
    // Each key is put once, so it is in exactly one of the stores.
    assert_eq!(first.usage.records, first.counters.puts);
    assert_eq!(second.usage.records, second.counters.puts);
    let refused = first.counters.wrong_owner + second.counters.wrong_owner;
    assert_eq!(refused, sum(|sent| sent.wrong_owner));
    assert!(refused > 0, "no operation met a change");
}
