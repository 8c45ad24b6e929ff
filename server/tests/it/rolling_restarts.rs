//! The servers of a cluster are restarted, or upgraded, one after the other while a client of the library writes. No
//! operation fails, and no record is lost.

use crate::common::cluster::{
    KEYS, check_all, is_whole, key, lock_for_load, patient, until, update_when_upgraded,
    write_until,
};
use crate::common::running::runtime;
use crate::common::{TIMEOUT, admin, directory, exclusive_address, wait_until};
use batchkv_client::{Batch, Client, Expiry, Outcome, Update};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;

const CURRENT: &str = env!("CARGO_BIN_EXE_batchkv-server");
const RELEASED_VERSION: &str = "0.1.3";

/// The server of the last release. The first call builds it.
fn released_server() -> PathBuf {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/released-programs.sh");
    let built = Command::new(script).output().unwrap();
    let errors = String::from_utf8_lossy(&built.stderr);
    assert!(built.status.success(), "{errors}");
    Path::new(String::from_utf8(built.stdout).unwrap().trim_end()).join("batchkv-server")
}

/// The first line of the response to `GET path`.
fn asked(address: &str, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer).ok()?;
    Some(answer.trim_end().to_owned())
}

/// A member whose state the test reads only through its probes.
struct Member {
    listen: String,
    metrics: String,
    directory: Option<PathBuf>,
    child: Option<Child>,
}

impl Member {
    fn new(directory: Option<PathBuf>) -> Self {
        Self {
            listen: exclusive_address(),
            metrics: exclusive_address(),
            directory,
            child: None,
        }
    }

    /// Starts `program`, and waits until it is ready. It is live before that.
    fn start(&mut self, program: &Path, flags: &[&str]) {
        let mut command = Command::new(program);
        command.args(["--cluster", "--listen", &self.listen]);
        command
            .args(["--metrics-listen", &self.metrics])
            .args(flags);
        if let Some(directory) = &self.directory {
            command.arg("--data-dir").arg(directory);
        }
        let log =
            Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("member-{}.log", self.listen));
        let quiet = command
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(&log).unwrap());
        let child = self.child.insert(quiet.spawn().unwrap());
        let end = Instant::now() + TIMEOUT;
        while asked(&self.metrics, "/ready").is_none_or(|it| !it.ends_with("200 OK")) {
            assert_eq!(
                child.try_wait().unwrap(),
                None,
                "{command:?} has ended: {}",
                std::fs::read_to_string(&log).unwrap()
            );
            assert!(Instant::now() < end, "{command:?} is never ready");
            std::thread::sleep(Duration::from_millis(50));
        }
        let lives = asked(&self.metrics, "/live").unwrap();
        assert!(lives.ends_with("200 OK"), "{lives}");
    }

    fn stop(&mut self, signal: &str) {
        let mut child = self.child.take().unwrap();
        assert_eq!(child.try_wait().unwrap(), None, "it has ended by itself");
        let pid = child.id().to_string();
        let sent = Command::new("kill").args([signal, &pid]).status().unwrap();
        assert!(sent.success());
        child.wait().unwrap();
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            child.kill().ok();
            child.wait().ok();
        }
    }
}

/// Starts `count` members of `program`, with data directories under `root` if there is one.
fn cluster(program: &Path, count: usize, replicas: &str, root: Option<PathBuf>) -> Vec<Member> {
    let place = |number: usize| root.as_ref().map(|root| root.join(number.to_string()));
    let mut members: Vec<_> = (0..count).map(place).map(Member::new).collect();
    let (first, others) = members.split_first_mut().unwrap();
    first.start(program, &["--bootstrap", "--replicas", replicas]);
    for member in others {
        member.start(program, &["--join", &first.listen]);
    }
    members
}

/// Keys that the load does not write again: only the servers carry their records through the restarts.
fn old_keys() -> impl Iterator<Item = Vec<u8>> {
    (0..KEYS).map(|number| format!("old {number}").into_bytes())
}

async fn put_old_records(client: &Client) {
    let mut batch = Batch::new();
    for key in old_keys() {
        batch.put(&key, &key).unwrap();
    }
    let answers = client.execute(batch).await;
    assert!(answers.iter().all(|answer| answer == Outcome::Stored));
}

async fn check_old_records(client: &Client) {
    let mut batch = Batch::new();
    for key in old_keys() {
        batch.get(&key).unwrap();
    }
    let answers = client.execute(batch).await;
    for (place, key) in old_keys().enumerate() {
        assert_eq!(answers.get(place), Some(Outcome::Value(&key)));
    }
}

/// Replaces each member by the current program, when the previous one is ready. Every other one is killed.
fn roll(mut members: Vec<Member>) -> Vec<Member> {
    runtime().block_on(async {
        let client = patient(members[0].listen.parse().unwrap()).await;
        put_old_records(&client).await;
        let restarted = spawn_blocking(move || {
            for number in 0..members.len() {
                let seed = members[(number + 1) % members.len()].listen.clone();
                members[number].stop(["-KILL", "-TERM"][number % 2]);
                members[number].start(Path::new(CURRENT), &["--join", &seed]);
            }
            members
        });
        let members = write_until(client.clone(), restarted).await.unwrap();
        check_all(&client, |_, value| value.is_some()).await;
        check_old_records(&client).await;
        members
    })
}

/// The cluster wants more replicas than it has servers.
#[test]
#[ignore = "full tier"]
fn servers_in_memory_are_restarted_by_their_readiness_and_no_operation_fails() {
    let _lock = lock_for_load();
    roll(cluster(Path::new(CURRENT), 3, "5", None));
}

#[test]
#[ignore = "full tier"]
fn five_servers_with_disks_are_restarted_by_their_readiness_and_no_operation_fails() {
    let _lock = lock_for_load();
    let root = directory("rolled-with-disks");
    roll(cluster(Path::new(CURRENT), 5, "5", Some(root)));
}

/// The cluster has expiry times and counters, and runs in memory and on disk.
#[test]
#[ignore = "full tier"]
fn a_cluster_of_the_release_is_upgraded_and_each_increment_counts_once() {
    let _lock = lock_for_load();
    for root in [None, Some(directory("upgraded"))] {
        let members = cluster(&released_server(), 3, "3", root);
        let seed = members[0].listen.clone();
        let first = seed.parse().unwrap();
        until(first, "a whole released cluster", is_whole);
        await_version(&seed, RELEASED_VERSION);
        runtime().block_on(async {
            let client = patient(first).await;
            let expiring = Update::increment(1).expiry(Expiry::KeepOrIn(86_400_000));
            let mut deadlines = Vec::new();
            for key in counters() {
                let counted = update_when_upgraded(&client, &key, expiring).await;
                deadlines.push(counted.deadline.unwrap());
            }
            let rolled = spawn_blocking(|| roll(members));
            for round in 2.. {
                let is_last = rolled.is_finished();
                for (key, deadline) in counters().zip(&deadlines) {
                    let counted = client.update(&key, expiring).await.unwrap();
                    assert_eq!(counted.deadline, Some(*deadline));
                    assert_eq!(counted.value.unwrap(), round.to_string());
                }
                if is_last {
                    break;
                }
            }
            let _members = rolled.await.unwrap();
            await_version(&seed, batchkv_version::VERSION);
        });
    }
}

/// The release let a server without a disk join a cluster on disks.
#[test]
#[ignore = "full tier"]
fn a_mixed_cluster_of_the_release_is_upgraded() {
    let _lock = lock_for_load();
    let released = released_server();
    let mut members = cluster(&released, 1, "3", Some(directory("upgraded-mixed")));
    let seed = members[0].listen.clone();
    for _ in 0..2 {
        let mut in_memory = Member::new(None);
        in_memory.start(&released, &["--join", &seed]);
        members.push(in_memory);
    }
    until(seed.parse().unwrap(), "a whole released cluster", is_whole);
    let names_partitions = || {
        let status = admin(&["--hosts", &seed, "status"]);
        status.contains("16 partitions without a majority on disks")
    };
    wait_until("the status never names the partitions", names_partitions);
    // The second round restarts members that have announced their durability.
    let _members = roll(roll(members));
    await_version(&seed, batchkv_version::VERSION);
    wait_until("the status never names the partitions", names_partitions);
}

/// Waits until the status shows this version for all three members.
fn await_version(host: &str, version: &str) {
    let end = Instant::now() + TIMEOUT;
    let entry = format!(r#""version": "{version}""#);
    loop {
        let status = admin(&["--hosts", host, "status", "--json"]);
        if status.matches(&entry).count() == 3 {
            return;
        }
        assert!(Instant::now() < end, "{status}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Keys of all partitions that the load does not use.
fn counters() -> impl Iterator<Item = Vec<u8>> {
    (KEYS..KEYS + 100).map(key)
}
