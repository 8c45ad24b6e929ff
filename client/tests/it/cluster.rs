//! Tests of the client against a cluster with injected faults: resent groups take effect once.

use batchkv_client::protocol::Refusal;
use batchkv_client::protocol::group_options::ANY_VERSION;
use batchkv_client::{Answers, Batch, Client, OperationError, Options, Outcome, Reads};
use batchkv_fakes::cluster::{Act, FakeCluster, PARTITIONS};
use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinSet;

/// A random generator with a fixed seed (splitmix64).
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut word = self.0;
        word = (word ^ (word >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (word ^ (word >> 31)) % bound
    }
}

pub(crate) async fn connect(world: &FakeCluster) -> Client {
    Client::connect(&world.addresses, patient()).await.unwrap()
}

/// Options with a deadline so long that a busy machine makes no operation unknown.
fn patient() -> Options {
    Options {
        deadline: Duration::from_secs(60),
        ..Options::default()
    }
}

async fn put(client: &Client, key: &[u8], value: &[u8]) -> Answers {
    let mut batch = Batch::new();
    batch.put(key, value).unwrap();
    client.execute(batch).await
}

/// Executes one task's batches of random operations on its own keys, each with `operations_min` and up to 20 more. Every answer
/// must be the same as without faults. Returns the number of writes.
async fn one_tasks_batches(client: Client, seed: u64, rounds: u64, operations_min: u64) -> u64 {
    let mut random = Random(seed);
    let mut model: HashMap<u64, u64> = HashMap::new();
    let mut writes = 0;
    for round in 0..rounds {
        let (mut batch, mut expected) = (Batch::new(), Vec::new());
        for operation in 0..operations_min + random.below(20) {
            let record = random.below(30);
            let key = [seed as u8, record as u8];
            match random.below(3) {
                0 => {
                    batch.get(&key).unwrap();
                    expected.push(format!("{:?}", model.get(&record)));
                }
                1 => {
                    let value = seed << 32 | round << 16 | operation;
                    batch.put(&key, &value.to_le_bytes()).unwrap();
                    model.insert(record, value);
                    expected.push("stored".into());
                    writes += 1;
                }
                _ => {
                    batch.delete(&key).unwrap();
                    let existed = model.remove(&record).is_some();
                    expected.push(format!("deleted {existed}"));
                    writes += 1;
                }
            }
        }
        let answers = client.execute(batch).await;
        let told: Vec<String> = answers.iter().map(told).collect();
        assert_eq!(told, expected, "{:?}", answers.lost());
    }
    writes
}

fn told(outcome: Outcome<'_>) -> String {
    match outcome {
        Outcome::Value(value) => {
            let value = u64::from_le_bytes(value.try_into().unwrap());
            format!("{:?}", Some(value))
        }
        Outcome::Missing => format!("{:?}", None::<u64>),
        Outcome::Stored => "stored".into(),
        Outcome::Deleted { existed } => format!("deleted {existed}"),
        other => format!("{other:?}"),
    }
}

/// How often a cluster has done each thing.
type Acts = Arc<Mutex<HashMap<String, u64>>>;

/// A cluster that fails at every second group, in every way.
fn failing_cluster() -> (Arc<FakeCluster>, Acts) {
    let faults = Acts::default();
    let (counted, mut random) = (faults.clone(), Random(1));
    let world = FakeCluster::start(3, move |_, _, _| {
        let act = match random.below(16) {
            0 | 1 => Act::CutBehind,
            2 => Act::CutBefore,
            3 => Act::HandOver,
            4 => Act::Unsettle,
            5 => Act::Refuse(Refusal::NoLeader),
            6 => Act::Refuse(Refusal::Busy),
            7 => Act::CutAmid,
            _ => return Act::Serve,
        };
        let act_name = format!("{act:?}");
        *counted.lock().unwrap().entry(act_name).or_insert(0) += 1;
        act
    });
    (world, faults)
}

/// Waits for the tasks. Each put and each delete of theirs must have used one version.
async fn check_writes(world: &FakeCluster, tasks: JoinSet<u64>) {
    let writes: u64 = tasks.join_all().await.iter().sum();
    let versions: u64 = (0..PARTITIONS).map(|number| world.version(number)).sum();
    assert_eq!(versions, writes);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn under_any_failure_writes_apply_once_with_correct_answers() {
    let (world, faults) = failing_cluster();
    let mut tasks = JoinSet::new();
    for seed in 0..6 {
        tasks.spawn(one_tasks_batches(connect(&world).await, seed, 30, 1));
    }
    check_writes(&world, tasks).await;
    let faults = faults.lock().unwrap();
    assert_eq!(faults.len(), 7, "each happened: {faults:?}");
    assert!(faults["CutBehind"] > 50, "{faults:?}");
}

/// Batches of this size wait for each other.
const LARGE: u64 = 1024;

#[tokio::test]
async fn under_any_failure_batches_that_share_groups_get_their_own_answers() {
    let (world, faults) = failing_cluster();
    let client = connect(&world).await;
    let tasks = (0..16).map(|seed| one_tasks_batches(client.clone(), seed, 3, LARGE));
    check_writes(&world, tasks.collect()).await;
    assert_eq!(faults.lock().unwrap().len(), 7, "each happened");
}

/// A large batch of deletes in every partition.
fn deletes() -> Batch {
    let mut batch = Batch::new();
    for key in 0..LARGE as u16 {
        batch.delete(&key.to_le_bytes()).unwrap();
    }
    batch
}

/// Polls a future once: a batch then waits for others, or has left.
async fn begin<F: Future>(future: F) -> Pin<Box<F>> {
    let mut future = Box::pin(future);
    assert!(poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx).is_pending())).await);
    future
}

/// Executes a large batch and begins four more, after which the next one waits. The four never end, because nothing polls them.
/// The clock then stands still, so that they do not become overdue.
async fn keep_busy(client: &Client) -> Vec<impl Future> {
    assert!(client.execute(deletes()).await.lost().is_none());
    tokio::time::pause();
    let mut busy = Vec::new();
    for _ in 0..4 {
        busy.push(begin(client.execute(deletes())).await);
    }
    busy
}

/// Only the first half of each group is ever answered.
#[tokio::test]
async fn each_batch_of_a_lost_group_is_told_its_own_outcome() {
    let world = FakeCluster::start(PARTITIONS, |_, _, options| match options.opens {
        true => Act::Serve,
        false => Act::CutAmid,
    });
    let client = hasty(&world).await;
    let execute = |client: Client| async move { client.execute(deletes()).await };
    let batches: JoinSet<_> = (0..9).map(|_| execute(client.clone())).collect();
    let mut sent = 0;
    for answers in batches.join_all().await {
        let is_answered = |it| matches!(it, Outcome::Deleted { .. });
        assert_eq!(answers.lost().is_none(), answers.iter().all(is_answered));
        sent += answers.iter().filter(|it| *it != Outcome::NotSent).count() as u64;
    }
    let versions: u64 = (0..PARTITIONS).map(|number| world.version(number)).sum();
    assert!(versions <= sent, "{versions} of {sent}");
}

/// A cluster that announces each group that writes.
fn announcing_cluster() -> (Arc<FakeCluster>, UnboundedReceiver<()>) {
    let (announce, groups) = unbounded_channel();
    let world = FakeCluster::start(1, move |_, _, options| {
        if options.sequence.is_some() {
            announce.send(()).unwrap();
        }
        Act::Serve
    });
    (world, groups)
}

#[tokio::test]
async fn a_busy_client_sends_batches_in_shared_groups() {
    let (world, groups) = announcing_cluster();
    let client = connect(&world).await;
    let _busy = keep_busy(&client).await;
    let sixth = begin(client.execute(deletes())).await;
    let seventh = begin(client.execute(deletes())).await;
    tokio::time::resume();
    assert!(seventh.await.lost().is_none() && sixth.await.lost().is_none());
    client.close().await.unwrap();
    assert_eq!(groups.len() as u32, 6 * PARTITIONS);
}

#[tokio::test]
async fn a_batch_that_waits_in_vain_is_sent_also_if_it_is_dropped_or_its_client_closed() {
    for ending in ["time", "drop", "close"] {
        let (world, mut groups) = announcing_cluster();
        let client = connect(&world).await;
        let _busy = keep_busy(&client).await;
        let mut sixth = Some(begin(client.execute(deletes())).await);
        tokio::time::resume();
        match ending {
            "time" => assert!(sixth.take().unwrap().await.lost().is_none()),
            // On a thread without a runtime.
            "drop" => std::thread::scope(|scope| drop(scope.spawn(|| drop(sixth.take())))),
            _ => drop(client.close().await.unwrap()),
        }
        for _ in 0..6 * PARTITIONS {
            let group = tokio::time::timeout(patient().deadline, groups.recv());
            group.await.expect(ending);
        }
    }
}

#[tokio::test]
async fn a_group_without_answer_is_resent_to_the_next_leader() {
    let mut hung = false;
    let world = FakeCluster::start(2, move |_, _, options| match options.sequence {
        Some(_) if !std::mem::replace(&mut hung, true) => Act::Hang,
        _ => Act::Serve,
    });
    let client = connect(&world).await;
    let answers = put(&client, b"k", b"v").await;
    assert_eq!(
        answers.get(0),
        Some(Outcome::Stored),
        "{:?}",
        answers.lost()
    );
    assert_eq!(client.retries().resent, 1);
}

/// A client with a short deadline.
async fn hasty(world: &FakeCluster) -> Client {
    let options = Options {
        deadline: Duration::from_millis(300),
        ..Options::default()
    };
    Client::connect(&world.addresses, options).await.unwrap()
}

#[tokio::test]
async fn at_the_deadline_unapplied_writes_are_refused_and_others_unknown() {
    let refusing = FakeCluster::start(1, |_, _, options| match options.opens {
        true => Act::Serve,
        false => Act::Refuse(Refusal::NoLeader),
    });
    let answers = put(&hasty(&refusing).await, b"k", b"v").await;
    // An operation in flight at the deadline is unknown. This can happen if the machine is busy.
    let told = [Outcome::Refused(Refusal::NoLeader), Outcome::Unknown];
    assert!(told.contains(&answers.get(0).unwrap()), "{answers:?}");
    assert_eq!((0..PARTITIONS).map(|p| refusing.version(p)).sum::<u64>(), 0);

    let cutting = FakeCluster::start(1, |_, _, options| match options.opens {
        true => Act::Serve,
        false => Act::CutBehind,
    });
    let client = hasty(&cutting).await;
    let mut batch = Batch::new();
    batch.put(b"k", &[1; 10_000]).unwrap();
    batch.put(b"k", &[2; 10_000]).unwrap();
    let answers = client.execute(batch).await;
    // The second operation has its own group. The client does not send it after a group that may still take effect.
    let outcomes: Vec<_> = answers.iter().collect();
    assert_eq!(outcomes, [Outcome::Unknown, Outcome::NotSent]);
    assert!(answers.lost().is_some());
    assert_eq!((0..PARTITIONS).map(|p| cutting.version(p)).sum::<u64>(), 1);
}

#[tokio::test]
async fn an_expired_session_is_reopened_unless_the_group_may_be_applied() {
    let (mut sent, opened) = (0, Arc::new(Mutex::new(0)));
    let counted = opened.clone();
    let world = FakeCluster::start(1, move |_, _, options| {
        *counted.lock().unwrap() += u64::from(options.opens);
        sent += u64::from(!options.opens);
        match sent {
            1 if !options.opens => Act::Refuse(Refusal::SessionExpired),
            3 => Act::CutBehind,
            4 => Act::Refuse(Refusal::SessionExpired),
            _ => Act::Serve,
        }
    });
    let client = connect(&world).await;
    let first = put(&client, b"k", b"v").await;
    assert_eq!(first.get(0), Some(Outcome::Stored));
    assert_eq!(*opened.lock().unwrap(), 2);
    let second = put(&client, b"k", b"w").await;
    assert_eq!(second.get(0), Some(Outcome::Unknown));
    assert!(second.lost().is_some());
}

#[tokio::test]
async fn versions_are_returned_and_a_conditional_put_checks_them() {
    let world = FakeCluster::start(2, |_, _, _| Act::Serve);
    let client = connect(&world).await;
    let mut batch = Batch::new();
    batch.get_with_version(b"k").unwrap();
    batch.put_if(b"k", b"first", 0).unwrap();
    batch.put_if(b"k", b"again", 0).unwrap();
    batch.get(b"k").unwrap();
    batch.put(b"k", b"plain").unwrap();
    batch.put_if(b"k", b"whatever", ANY_VERSION).unwrap();
    batch.put_if(b"k", b"last", 3).unwrap();
    batch.get_with_version(b"k").unwrap();
    batch.delete(b"k").unwrap();
    let answers = client.execute(batch).await;
    let expected = [
        Outcome::Missing,
        Outcome::StoredAs { version: 1 },
        Outcome::Refused(Refusal::VersionMismatch { found: 1 }),
        Outcome::Value(b"first"),
        Outcome::Stored,
        Outcome::StoredAs { version: 3 },
        Outcome::StoredAs { version: 4 },
        Outcome::Versioned {
            value: b"last",
            version: 4,
        },
        Outcome::Deleted { existed: true },
    ];
    assert_eq!(answers.iter().collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn a_version_with_the_highest_bit_is_a_mismatch_and_restores_nothing() {
    let world = FakeCluster::start(1, |_, _, _| Act::Serve);
    let client = connect(&world).await;
    // A restore needs a version that the partition has passed.
    client.put("k", "v").await.unwrap();
    client.delete("k").await.unwrap();
    for version in [1 << 63, (1 << 63) + 1, ANY_VERSION - 1] {
        let put = client.put_if("k", "v", version).await;
        let is_mismatch = matches!(put, Err(OperationError::VersionMismatch { found: 0 }));
        assert!(is_mismatch, "{put:?}");
    }
    assert_eq!(client.get("k").await.unwrap(), None);
    client.put_if("k", "v", 0).await.unwrap();
}

#[tokio::test]
async fn reads_of_any_replica_are_monotonic() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let asked = seen.clone();
    let world = FakeCluster::start(3, move |server, _, options| {
        if !options.opens {
            asked.lock().unwrap().push((server, options.any));
        }
        Act::Lag
    });
    let options = Options {
        reads: Reads::Any,
        ..patient()
    };
    let client = Client::connect(&world.addresses, options).await.unwrap();
    let written = put(&client, b"k", b"v").await;
    let entry = written.freshness(0).unwrap().entry;
    assert!(entry > 0);
    for _ in 0..6 {
        let mut batch = Batch::new();
        batch.get(b"k").unwrap();
        let answers = client.execute(batch).await;
        assert_eq!(answers.get(0), Some(Outcome::Value(b"v")));
        assert!(answers.freshness(0).unwrap().entry >= entry);
    }
    let seen = seen.lock().unwrap();
    let entries: Vec<u64> = seen.iter().map(|(_, any)| any.unwrap()).collect();
    assert!(entries.is_sorted() && entries[0] == 0 && entries[1] == entry);
    let servers: Vec<u32> = seen.iter().skip(1).map(|(server, _)| *server).collect();
    assert!(
        (0..3).all(|server| servers.contains(&server)),
        "{servers:?}"
    );
}

#[tokio::test]
async fn a_dead_seed_is_skipped_and_a_closed_client_sends_nothing() {
    let world = FakeCluster::start(2, |_, _, _| Act::Serve);
    // The system assigns this port to no program.
    let dead = "127.0.0.1:1".to_owned();
    let seeds = [&dead, &world.addresses[0]];
    let client = Client::connect(&seeds, patient()).await.unwrap();
    let answers = put(&client, b"k", b"v").await;
    assert_eq!(answers.get(0), Some(Outcome::Stored));
    client.close().await.unwrap();
    let late = put(&client, b"k", b"w").await;
    assert_eq!(late.get(0), Some(Outcome::NotSent));
    assert!(Client::connect(&[dead], patient()).await.is_err());
}

/// A server keeps the order of a connection's groups, so a read would wait for the log behind another task's write.
#[tokio::test]
async fn reads_and_writes_have_connections_of_their_own() {
    // The server has a thread for each connection.
    let (seen, threads) = std::sync::mpsc::channel();
    let world = FakeCluster::start(1, move |_, _, options| {
        if !options.opens {
            seen.send(std::thread::current().id()).unwrap();
        }
        Act::Serve
    });
    let client = connect(&world).await;
    let round = async || {
        client.put(b"k", b"v").await.unwrap();
        client.get(b"k").await.unwrap();
        [(); 2].map(|()| threads.recv().unwrap())
    };
    let second_connection = async {
        loop {
            match round().await {
                [write, read] if write != read => return [write, read],
                _ => {}
            }
        }
    };
    let apart = tokio::time::timeout(patient().deadline, second_connection).await;
    let apart = apart.expect("both have used the same connection");
    for _ in 0..10 {
        assert_eq!(round().await, apart);
    }
}

#[tokio::test]
async fn a_client_closes_without_an_error_before_all_its_connections_are_made() {
    let world = FakeCluster::start(2, |_, _, _| Act::Serve);
    let client = connect(&world).await;
    assert_eq!(client.close().await.unwrap().len(), 2);
    assert!(client.close().await.is_err());
}
