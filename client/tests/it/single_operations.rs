//! Tests of operations that tasks ask for one by one.

use batchkv_client::protocol::Refusal;
use batchkv_client::protocol::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use batchkv_client::{Client, OperationError, Options};
use batchkv_fakes::cluster::{Act, FakeCluster, PARTITIONS};
use batchkv_fakes::server::{self as fake_server, listener};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinSet;

/// Timeout for a test that hangs.
const PATIENCE: Duration = Duration::from_secs(60);

async fn connect(hosts: &[String]) -> Client {
    Client::connect(hosts, Options::default()).await.unwrap()
}

/// The whole client runs on the test's thread, so all tasks ask before it sends the second request.
#[tokio::test]
async fn what_is_asked_during_a_request_leaves_with_the_next_one() {
    let (store, requests) = (fake_server::Store::default(), Arc::new(AtomicUsize::new(0)));
    let counted = requests.clone();
    let host = fake_server::start_with(listener(), move |mut peer| {
        peer.greet(fake_server::hello(0, 1))?;
        while let Some(body) = peer.frame()? {
            counted.fetch_add(1, Relaxed);
            peer.respond(&body, &store)?;
        }
        Ok(())
    });
    let client = connect(&[host]).await;
    let mut tasks = JoinSet::new();
    for number in 0..100_u32 {
        let client = client.clone();
        tasks.spawn(async move { client.put(number.to_le_bytes(), number.to_be_bytes()).await });
    }
    assert!(tasks.join_all().await.iter().all(Result::is_ok));
    assert_eq!(requests.swap(0, Relaxed), 2);
    let mut tasks = JoinSet::new();
    for number in 0..101_u32 {
        let client = client.clone();
        tasks.spawn(async move { (number, client.get(number.to_le_bytes()).await.unwrap()) });
    }
    for (number, value) in tasks.join_all().await {
        let expected = (number < 100).then_some(number.to_be_bytes());
        assert_eq!(value.as_deref(), expected.as_ref().map(|value| &value[..]));
    }
    assert_eq!(requests.load(Relaxed), 2);
    assert!(client.delete(0_u32.to_le_bytes()).await.unwrap());
    assert!(!client.delete(0_u32.to_le_bytes()).await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_on_several_threads_and_servers_get_their_own_answers() {
    let client = connect(&[fake_server::start(0, 2), fake_server::start(1, 2)]).await;
    let mut tasks = JoinSet::new();
    for task in 0..50_u64 {
        let client = client.clone();
        tasks.spawn(async move {
            for round in 0..100_u64 {
                let (key, value) = ([task, round].map(u64::to_le_bytes).concat(), [7; 100]);
                client.put(&key, value).await.unwrap();
                // A future that is dropped after its first poll disturbs nobody.
                let dropped = tokio::time::timeout(Duration::ZERO, client.get(&key)).await;
                assert!(dropped.is_err() || dropped.unwrap().is_ok());
                assert_eq!(client.get(&key).await.unwrap().as_deref(), Some(&value[..]));
            }
        });
    }
    tasks.join_all().await;
    let long = vec![1; VALUE_BYTES_MAX];
    let (key, short) = (vec![2; KEY_BYTES_MAX], "short");
    let (first, second) = tokio::join!(client.put(&key, &long), client.put(short, short));
    first.and(second).unwrap();
    let (first, second) = tokio::join!(client.get(&key), client.get(short));
    assert_eq!(first.unwrap().as_deref(), Some(&long[..]));
    assert_eq!(second.unwrap().as_deref(), Some(short.as_bytes()));
    let counts = client.close().await.unwrap();
    assert!(counts.iter().all(|counts| counts.served == counts.answered));
}

#[tokio::test]
async fn invalid_operations_are_not_sent() {
    let client = connect(&[fake_server::start(0, 1)]).await;
    let long = vec![0; VALUE_BYTES_MAX + 1];
    let errors = [
        client.get("").await.unwrap_err(),
        client.delete(&long[..=KEY_BYTES_MAX]).await.unwrap_err(),
        client.put("k", &long).await.unwrap_err(),
    ];
    assert!(errors.iter().all(|error| !error.may_have_taken_effect()));
    assert_eq!(
        errors.map(|error| error.to_string()),
        [
            "a key of 0 bytes: allowed are 1 to 65535",
            "a key of 65536 bytes: allowed are 1 to 65535",
            "a value of 1048577 bytes: allowed are 0 to 1048576",
        ]
    );
    assert_eq!(client.close().await.unwrap()[0].served.executed(), 0);
    let error = client.get("k").await.unwrap_err().to_string();
    assert!(error.contains("closed by this client"), "{error}");
}

/// A server outside a cluster that takes one connection, reads one request, and is gone. The socket holds its port.
async fn short_lived_server(index: u32) -> (TcpSocket, String) {
    let (held, address) = fake_server::held_port();
    let listener = TcpListener::bind(address).await.unwrap();
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        drop(listener);
        let stream = stream.into_std().unwrap();
        stream.set_nonblocking(false).unwrap();
        std::thread::spawn(move || {
            let mut peer = fake_server::Peer::new(stream);
            peer.greet(fake_server::hello(index, 2)).unwrap();
            peer.frame().unwrap();
        });
    });
    (held, address.to_string())
}

#[tokio::test]
async fn errors_say_whether_a_write_may_have_taken_effect_and_name_each_servers_failure() {
    let servers = [short_lived_server(0).await, short_lived_server(1).await];
    let hosts = servers.each_ref().map(|(_held, host)| host);
    let options = Options {
        deadline: Duration::from_millis(300),
        ..Options::default()
    };
    let client = Client::connect(&hosts, options).await.unwrap();
    let owner = |key: u8| fake_server::hello(0, 2).partitions[partition_of(key) as usize].owner;
    let keys = [0, 1].map(|server| (0..).find(|&key| owner(key) == server).unwrap());
    for (key, host) in keys.iter().zip(&hosts) {
        let error = client.put([*key], "v").await.unwrap_err();
        assert!(error.may_have_taken_effect(), "{error}");
        let expected = format!("connection to {host}: closed by the server");
        assert!(error.to_string().contains(&expected), "{error}");
    }
    // Both are asked at the same time, so that the second is queued with others.
    let (start, key) = (Instant::now(), [keys[0]]);
    let (first, second, third) =
        tokio::join!(client.put(key, "v"), client.put(key, "w"), client.get(key));
    assert!(start.elapsed() < PATIENCE);
    for error in [first.unwrap_err(), second.unwrap_err(), third.unwrap_err()] {
        assert!(!error.may_have_taken_effect(), "{error}");
        for host in &hosts {
            let expected = format!("no batchkv server at {host}: ");
            assert!(error.to_string().contains(&expected), "{error}");
        }
    }
}

fn partition_of(key: u8) -> u32 {
    let map = batchkv_client::protocol::PartitionMap::fixed(64, 2).unwrap();
    map.partition_of(&[key])
}

#[tokio::test]
async fn a_client_that_is_dropped_with_operations_under_way_closes_its_connections() {
    let (ended, end) = mpsc::channel();
    let host = fake_server::start_with(listener(), move |mut peer| {
        peer.greet(fake_server::hello(0, 1))?;
        // The client resets a connection whose server is silent.
        while let Ok(Some(_)) = peer.frame() {}
        ended.send(()).unwrap();
        Ok(())
    });
    let mut options = Options::default();
    options.connect.silence_time = Duration::from_millis(50);
    let client = Client::connect(&[host], options).await.unwrap();
    let mut tasks = JoinSet::new();
    for number in 0..10_u8 {
        let client = client.clone();
        tasks.spawn(async move { client.put([number], "v").await });
    }
    tokio::task::yield_now().await;
    drop((client, tasks));
    let waiting = tokio::task::spawn_blocking(move || end.recv_timeout(PATIENCE));
    waiting.await.unwrap().unwrap();
}

#[test]
fn operations_end_when_the_clients_runtime_does() {
    let runtime = || {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder.worker_threads(1).enable_all().build().unwrap()
    };
    let (asked, ask) = mpsc::channel();
    let host = fake_server::start_with(listener(), move |mut peer| {
        peer.greet(fake_server::hello(0, 1))?;
        while peer.frame()?.is_some() {
            asked.send(()).unwrap();
        }
        Ok(())
    });
    let (own, other) = (runtime(), runtime());
    let client = own.block_on(connect(&[host]));
    let puts: Vec<_> = (0..10_u8)
        .map(|number| {
            let client = client.clone();
            other.spawn(async move { client.put([number], "v").await })
        })
        .collect();
    ask.recv_timeout(PATIENCE).unwrap();
    ask.recv_timeout(PATIENCE).unwrap();
    drop(own);
    for put in puts {
        let error = other.block_on(put).unwrap().unwrap_err().to_string();
        assert!(error.contains("was dropped"), "{error}");
    }
}

/// Each task has its own key and compares all answers with its own count.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn under_any_failure_of_a_cluster_each_write_applies_once() {
    const TASKS: u64 = 40;
    const ROUNDS: u64 = 10;
    let group = AtomicU64::new(0);
    let world = FakeCluster::start(3, move |_, _, _| match group.fetch_add(1, Relaxed) % 12 {
        1 => Act::CutBehind,
        4 => Act::HandOver,
        6 => Act::Unsettle,
        8 => Act::Refuse(Refusal::NoLeader),
        10 => Act::CutAmid,
        _ => Act::Serve,
    });
    let options = Options {
        deadline: PATIENCE,
        ..Options::default()
    };
    let client = Client::connect(&world.addresses, options).await.unwrap();
    let mut tasks = JoinSet::new();
    for task in 0..TASKS {
        let client = client.clone();
        tasks.spawn(async move {
            let key = task.to_le_bytes();
            assert_eq!(client.get(key).await?, None);
            let mut version = client.put_if(key, "0", 0).await?;
            for round in 1..ROUNDS {
                version = client.put_if(key, round.to_string(), version).await?;
                let found = client.get_with_version(key).await?.unwrap();
                assert_eq!(found.version, version);
                assert_eq!(found.value, round.to_string());
            }
            match client.put_if(key, "late", 0).await {
                Err(OperationError::VersionMismatch { found }) => assert_eq!(found, version),
                other => panic!("the record exists: {other:?}"),
            }
            assert!(client.delete(key).await?);
            Ok::<_, OperationError>(())
        });
    }
    for done in tasks.join_all().await {
        done.unwrap();
    }
    // Each write has used one version.
    let versions: u64 = (0..PARTITIONS).map(|number| world.version(number)).sum();
    assert_eq!(versions, TASKS * (ROUNDS + 1));
    assert!(client.retries().resent > 0);
}

#[tokio::test]
async fn operations_that_a_dead_leader_has_taken_go_to_the_next_one() {
    let mut hung = 0;
    let world = FakeCluster::start(2, move |_, _, options| {
        hung += u32::from(!options.opens);
        match hung {
            1..=2 if !options.opens => Act::Hang,
            _ => Act::Serve,
        }
    });
    let options = Options {
        deadline: PATIENCE,
        ..Options::default()
    };
    let client = Client::connect(&world.addresses, options).await.unwrap();
    let mut tasks = JoinSet::new();
    for task in 0..20_u8 {
        let client = client.clone();
        tasks.spawn(async move {
            client.put([task], [task]).await?;
            client.get([task]).await
        });
    }
    for value in tasks.join_all().await {
        assert!(value.unwrap().is_some());
    }
    assert!(client.retries().resent >= 2);
    let versions: u64 = (0..PARTITIONS).map(|number| world.version(number)).sum();
    assert_eq!(versions, 20);
}

/// One partition has no leader. The others' operations do not wait for it.
#[tokio::test]
async fn a_partition_without_a_leader_holds_up_no_other() {
    let world = FakeCluster::start(1, |_, partition, _| match partition {
        0 => Act::Refuse(Refusal::NoLeader),
        _ => Act::Serve,
    });
    let options = Options {
        deadline: PATIENCE,
        ..Options::default()
    };
    let client = Client::connect(&world.addresses, options).await.unwrap();
    let partition_of = |key: u8| {
        let map = batchkv_client::protocol::PartitionMap::fixed(PARTITIONS, 1).unwrap();
        map.partition_of(&[key])
    };
    let (stuck, others): (Vec<u8>, Vec<u8>) = (0..100).partition(|&key| partition_of(key) == 0);
    let mut waiting = JoinSet::new();
    for key in stuck {
        let client = client.clone();
        waiting.spawn(async move { client.get([key]).await });
    }
    for key in others {
        assert_eq!(client.get([key]).await.unwrap(), None);
    }
    assert!(waiting.try_join_next().is_none());
}
