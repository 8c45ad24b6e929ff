//! Tests of connecting: several hosts, and the error messages.

use batchkv_client::internal::connect::{ConnectOptions, greet, greet_all};
use batchkv_client::protocol::ServerHello;
use batchkv_client::{Client, Options};
use batchkv_fakes::server as fake_server;
use std::sync::{Arc, Barrier};

/// Servers that say hello only after a client has connected to all of them.
fn shy_servers(servers: u32) -> Vec<String> {
    let all_asked = Arc::new(Barrier::new(servers as usize));
    let start = |index| {
        let all_asked = Arc::clone(&all_asked);
        fake_server::start_with(fake_server::listener(), move |mut peer| {
            peer.frame()?;
            all_asked.wait();
            peer.say_hello(fake_server::hello(index, servers))?;
            while peer.frame()?.is_some() {}
            Ok(())
        })
    };
    (0..servers).map(start).collect()
}

#[tokio::test]
async fn hosts_connect_in_parallel_and_keep_their_order() {
    let hosts = shy_servers(3);
    let greetings = greet_all(&hosts, &ConnectOptions::default()).await.unwrap();
    let indices: Vec<u32> = greetings.iter().map(|g| g.hello().server_index).collect();
    assert_eq!(indices, [0, 1, 2]);
    Client::connect(&shy_servers(4), Options::default())
        .await
        .unwrap();
}

#[tokio::test]
async fn a_client_has_one_id_over_all_its_connections_and_two_clients_have_two() {
    let (told, ids) = std::sync::mpsc::channel();
    let start = |index| {
        let told = told.clone();
        fake_server::start_with(fake_server::listener(), move |mut peer| {
            told.send(peer.take_hello()?.client_id).unwrap();
            peer.say_hello(fake_server::hello(index, 2))?;
            while peer.frame()?.is_some() {}
            Ok(())
        })
    };
    let hosts = [start(0), start(1)];
    let options = Options {
        connections_per_server: 2.try_into().unwrap(),
        ..Options::default()
    };
    let clients = [
        Client::connect(&hosts, options.clone()).await.unwrap(),
        Client::connect(&hosts, options).await.unwrap(),
    ];
    let ids: Vec<[u8; 16]> = ids.iter().take(8).collect();
    for (number, client) in clients.iter().enumerate() {
        assert_eq!(ids[4 * number..][..4], [client.id(); 4]);
    }
    assert_ne!(clients[0].id(), clients[1].id());
}

#[tokio::test]
async fn a_server_that_a_client_cannot_work_with_is_refused_with_the_reason() {
    type Change = fn(&mut ServerHello);
    let faults: [(Change, &str); 7] = [
        (|hello| hello.magic = *b"http", "not with \"bkv1\""),
        (|hello| hello.version += 1, "it speaks version 2"),
        (|hello| hello.features = 1 << 63, "which were not offered"),
        (
            |hello| hello.features = 0,
            "lacks the features 0x200, so upgrade it",
        ),
        (|hello| hello.limits.value_bytes = 9, "value bytes up to 9"),
        (|hello| hello.partitions.truncate(63), "power of two"),
        (|hello| hello.map_fingerprint += 1, "has the fingerprint"),
    ];
    for (change, reason) in faults {
        let mut hello = fake_server::hello(0, 1);
        change(&mut hello);
        let address = fake_server::start_with(fake_server::listener(), move |mut peer| {
            peer.greet(hello.clone())
        });
        let refused = greet(&address, &ConnectOptions::default())
            .await
            .unwrap_err();
        assert!(refused.to_string().contains(reason), "{reason}: {refused}");
    }
}
