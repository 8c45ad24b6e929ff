//! Servers that are members of a cluster, their operators and their clients.

use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use batchkv_client::{
    Batch, Client, OperationError, Options, Outcome, Refusal, Update, UpdateOutcome,
};
use batchkv_protocol::operator::{ClusterStatus, Digest, OperatorAnswer, OperatorRequest};
use batchkv_protocol::{Control, Hello, Role, SendBuffer};

use super::{Peer, Server, TIMEOUT, wait_until};

pub(crate) const KEYS: u32 = 300;

/// Waits until no other test has a cluster under load, and keeps those out until the file is dropped. Two such clusters take each
/// other's CPU time, and miss their heartbeats. The Python tests lock the same file.
#[must_use]
pub(crate) fn lock_for_load() -> File {
    let server = Path::new(env!("CARGO_BIN_EXE_batchkv-server"));
    let file = File::create(server.with_file_name("loaded-cluster.lock")).unwrap();
    file.lock().unwrap();
    file
}

pub(crate) fn bootstrap(replicas: &str) -> Server {
    Server::start(&["--cluster", "--bootstrap", "--replicas", replicas])
}

pub(crate) fn join(seed: SocketAddr, more: &[&str]) -> Server {
    let seed = seed.to_string();
    let arguments = ["--cluster", "--join", &seed];
    Server::start(&[&arguments, more].concat())
}

pub(crate) fn operate(server: SocketAddr, request: OperatorRequest) -> OperatorAnswer {
    let mut operator = Peer::silent(server);
    let mut out = SendBuffer::default();
    Hello::new(Role::Operator, u64::MAX).write(&mut out);
    Control::OperatorRequest(request).write(&mut out);
    operator.send(out.pending());
    loop {
        match operator.receive_control() {
            Control::OperatorAnswer(answer) => return answer,
            Control::ServerHello(_) | Control::Map(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

pub(crate) fn status(server: SocketAddr) -> ClusterStatus {
    match operate(server, OperatorRequest::Status) {
        OperatorAnswer::Status(status) => status,
        other => panic!("{other:?}"),
    }
}

/// Polls the status until `is_so` holds, and returns it.
pub(crate) fn until(
    server: SocketAddr,
    what: &str,
    is_so: impl Fn(&ClusterStatus) -> bool,
) -> ClusterStatus {
    let end = Instant::now() + TIMEOUT;
    loop {
        let status = status(server);
        if is_so(&status) {
            return status;
        }
        assert!(Instant::now() < end, "{what} never came: {status:#?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// A server's id. The order of the joins does not tell it: after a slow join the cluster drops the server, and gives it a new id.
pub(crate) fn id_of(status: &ClusterStatus, address: SocketAddr) -> u64 {
    let mut servers = status.servers.iter();
    let server = servers.rfind(|server| server.address == address.to_string());
    server.unwrap().id
}

pub(crate) fn is_whole(status: &ClusterStatus) -> bool {
    let led = |partition: &batchkv_protocol::operator::PartitionStatus| {
        let group = &partition.group;
        group.leader.is_some()
            && group.members.len() == status.replicas as usize
            && group.members.iter().all(|member| member.behind == Some(0))
    };
    status.missing == 0 && status.partitions.iter().all(led)
}

/// The digest of each server's replica of `partition` at one entry. `None` if the partition moved meanwhile, or a replica lags.
pub(crate) fn digests(servers: &[SocketAddr], partition: u32) -> Option<Vec<Digest>> {
    let entry = servers.iter().find_map(|server| {
        match operate(*server, OperatorRequest::Mark { partition }) {
            OperatorAnswer::Marked { entry } => Some(entry),
            _ => None,
        }
    })?;
    let digest = |server: &SocketAddr| {
        let request = OperatorRequest::DigestAt { partition, entry };
        match operate(*server, request) {
            OperatorAnswer::Digest(digest) => Some(digest),
            _ => None,
        }
    };
    servers.iter().map(digest).collect()
}

/// Waits until each replica has applied all acknowledged writes. [`is_whole`] does not show that: a write needs only a majority,
/// and the status may rest on heartbeats from before the write.
pub(crate) fn until_replicated(seed: SocketAddr) {
    for partition in 0..status(seed).partitions.len() as u32 {
        wait_until("a replica never reaches its leader's marker", || {
            let status = status(seed);
            let group = &status.partitions[partition as usize].group;
            let is_member = |id: u64| group.members.iter().any(|member| member.id == id);
            let members = status.servers.iter().filter(|server| is_member(server.id));
            let addresses: Vec<SocketAddr> = members
                .map(|server| server.address.parse().unwrap())
                .collect();
            digests(&addresses, partition).is_some()
        });
    }
}

/// Options of a client that soon asks again for a partition's leader, and waits for each server as long as it takes.
pub(crate) fn options() -> Options {
    let mut options = Options {
        deadline: Duration::from_secs(1),
        ..Options::default()
    };
    options.connect.connect_time = TIMEOUT;
    options.connect.silence_time = TIMEOUT;
    options
}

pub(crate) async fn connect(server: SocketAddr) -> Client {
    Client::connect(&[server.to_string()], options())
        .await
        .unwrap()
}

pub(crate) fn key(number: u32) -> Vec<u8> {
    format!("key {number}").into_bytes()
}

/// Puts all keys, with `value` and then the key's number as the value. Repeats each put until it is acknowledged.
pub(crate) async fn put_all(client: &Client, value: &str) {
    let end = Instant::now() + TIMEOUT;
    let mut left: Vec<u32> = (0..KEYS).collect();
    while !left.is_empty() {
        assert!(Instant::now() < end, "{left:?} are never acknowledged");
        let mut batch = Batch::new();
        for number in &left {
            let value = format!("{value} {number}");
            batch.put(&key(*number), value.as_bytes()).unwrap();
        }
        let answers = client.execute(batch).await;
        let mut outcomes = answers.iter();
        left.retain(|_| !matches!(outcomes.next(), Some(Outcome::Stored)));
    }
}

/// Writes all keys repeatedly until `ends` is ready, and reads them back. Each operation must succeed at the first
/// attempt.
pub(crate) async fn write_until<T>(client: Client, ends: impl Future<Output = T>) -> T {
    let mut ends = std::pin::pin!(ends);
    for round in 0.. {
        let mut batch = Batch::new();
        let value = format!("round {round}");
        for number in 0..KEYS {
            batch.put(&key(number), value.as_bytes()).unwrap();
            batch.get(&key(number)).unwrap();
        }
        let answers = client.execute(batch).await;
        for (place, answer) in answers.iter().enumerate() {
            let expected = match place % 2 {
                0 => Outcome::Stored,
                _ => Outcome::Value(value.as_bytes()),
            };
            assert_eq!(answer, expected, "operation {place} of round {round}");
        }
        let ended = tokio::select! {
            biased;
            ended = &mut ends => Some(ended),
            () = std::future::ready(()) => None,
        };
        if let Some(ended) = ended {
            return ended;
        }
    }
    unreachable!("there are rounds enough");
}

/// A client whose operations do not time out during the test.
pub(crate) async fn patient(server: SocketAddr) -> Client {
    let options = Options {
        deadline: TIMEOUT,
        ..options()
    };
    let client = Client::connect(&[server.to_string()], options).await;
    client.unwrap()
}

/// Executes an update, once the cluster has recorded that all its members are upgraded.
pub(crate) async fn update_when_upgraded(
    client: &Client,
    key: &[u8],
    update: Update<'_>,
) -> UpdateOutcome {
    let end = Instant::now() + TIMEOUT;
    loop {
        match client.update(key, update).await {
            Err(OperationError::Refused(Refusal::NoUpdates)) if Instant::now() < end => {
                tokio::time::sleep(Duration::from_millis(20)).await
            }
            outcome => return outcome.unwrap(),
        }
    }
}

/// Deletes a key until the delete is acknowledged. Returns whether the key existed, if the first attempt was answered.
pub(crate) async fn delete(client: &Client, key: &[u8]) -> Option<bool> {
    let end = Instant::now() + TIMEOUT;
    let mut tries = 0;
    loop {
        assert!(Instant::now() < end, "the delete is never acknowledged");
        let mut batch = Batch::new();
        batch.delete(key).unwrap();
        let answers = client.execute(batch).await;
        if let Some(Outcome::Deleted { existed }) = answers.get(0) {
            return (tries == 0).then_some(existed);
        }
        tries += 1;
    }
}

/// Reads all keys until each read is answered. `is_right` must hold for each value.
pub(crate) async fn check_all(client: &Client, is_right: impl Fn(u32, Option<&str>) -> bool) {
    let end = Instant::now() + TIMEOUT;
    let mut left: Vec<u32> = (0..KEYS).collect();
    while !left.is_empty() {
        assert!(Instant::now() < end, "{left:?} are never answered");
        let mut batch = Batch::new();
        for number in &left {
            batch.get(&key(*number)).unwrap();
        }
        let answers = client.execute(batch).await;
        let mut again = Vec::new();
        for (place, number) in left.iter().enumerate() {
            match answers.get(place).unwrap() {
                Outcome::Value(value) => {
                    let value = std::str::from_utf8(value).unwrap();
                    assert!(is_right(*number, Some(value)), "{number}: {value}");
                }
                Outcome::Missing => assert!(is_right(*number, None), "{number} is missing"),
                _ => again.push(*number),
            }
        }
        left = again;
    }
}

/// Transfers a partition's leadership to a server, through the present leader.
pub(crate) fn lead(any: SocketAddr, partition: u32, to: u64) {
    order(any, OperatorRequest::Transfer { partition, to });
}

/// Repeats a request until the responsible server accepts it: leaders change, or are unknown for a while.
pub(crate) fn order(any: SocketAddr, request: OperatorRequest) {
    let end = Instant::now() + TIMEOUT;
    let mut ask = any;
    loop {
        assert!(Instant::now() < end, "{request:?} is never done");
        match operate(ask, request) {
            OperatorAnswer::Done => return,
            OperatorAnswer::NotHere { address } => ask = address.parse().unwrap(),
            _ => ask = any,
        }
    }
}

pub(crate) fn kill(server: Server) {
    signal(&server, "-KILL");
    drop(server);
}

/// Sends a signal to a server's process.
pub(crate) fn signal(server: &Server, name: &str) {
    let pid = server.pid().to_string();
    let sent = Command::new("kill").args([name, &pid]).status().unwrap();
    assert!(sent.success());
}
