//! Data directories that earlier programs wrote. Each must open with every record.
//!
//! The directories in `tests/data` were written by the programs of the commits in their names, with the flags given here. They were
//! packed with `cp -r --sparse=always` and `tar -Sc | gzip -9`. Each has a checkpoint and later log records:
//!
//! 1. `key 0` to `key 29` were put as `first N`, and `large` repeatedly until a checkpoint was written.
//! 2. Every third key was put again as `second N`, and `key 1`, `key 8`, `key 15`, `key 22` and `key 29` were deleted.
//! 3. The server was killed; or it was stopped and started again, and `key 30` was put as `third 30`.
//!    The clusters of three members got `key 30` without that restart, and then all their members were stopped at once.
//!
//! 33a2a93 and later releases also wrote these records, with the prefix `early ` in step 1 and `late ` in step 2: `lasting` expires in the year
//! 2100, `version` holds the version of `lasting`, `expired` lived for up to five minutes, and `counter` was incremented by 5.
//! From 365a309a on they also read the version of the record `plain`, which a single server logs as a row of its own. `plain version` holds it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use batchkv_client::{Batch, Client, Expiry, Outcome, Update, UpdateOutcome, When};

use crate::common::cluster::{is_whole, patient, until, update_when_upgraded};
use crate::common::running::runtime;
use crate::common::{Server, TIMEOUT, admin, directory, exclusive_address};

/// Length of the value of `large`, which consists of the letter `a`.
const LARGE_BYTES: usize = 120_000;
const YEAR_2100_SECS: u64 = 4_102_444_800;

/// A cluster gives new versions to the records of a single server's backup.
#[derive(Clone, Copy, PartialEq)]
enum Versions {
    Kept,
    New,
}

/// The last value of `key N`.
fn expected(number: u32, was_killed: bool) -> Option<String> {
    match number {
        30 => (!was_killed).then(|| "third 30".to_owned()),
        _ if number % 7 == 1 => None,
        _ if number.is_multiple_of(3) => Some(format!("second {number}")),
        _ => Some(format!("first {number}")),
    }
}

fn unpack(name: &str) -> PathBuf {
    unpack_to(name, directory(&format!("old-{name}")))
}

fn unpack_to(name: &str, path: PathBuf) -> PathBuf {
    std::fs::create_dir_all(&path).unwrap();
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data");
    let archive = data.join(format!("{name}.tar.gz"));
    let unpacked = Command::new("tar")
        .arg("-xzf")
        .arg(archive)
        .arg("-C")
        .arg(&path)
        .status();
    assert!(unpacked.unwrap().success());
    path
}

/// Checks that the server has every record, and no other.
async fn check(client: &Client, was_killed: bool) {
    let mut batch = Batch::new();
    for number in 0..=30 {
        batch.get(format!("key {number}").as_bytes()).unwrap();
    }
    batch.get(b"large").unwrap();
    let answers = client.execute(batch).await;
    for number in 0..=30 {
        let found = match answers.get(number as usize).unwrap() {
            Outcome::Value(value) => Some(std::str::from_utf8(value).unwrap()),
            Outcome::Missing => None,
            other => panic!("key {number}: {other:?}"),
        };
        assert_eq!(
            found,
            expected(number, was_killed).as_deref(),
            "key {number}"
        );
    }
    let is_whole = |value: &[u8]| value == [b'a'; LARGE_BYTES];
    assert!(matches!(answers.get(31), Some(Outcome::Value(value)) if is_whole(value)));
}

/// Checks the records that only releases with updates wrote into the directory with this name.
async fn check_updated_records(client: &Client, name: &str, versions: Versions) {
    if name.starts_with("f114f96") || name.starts_with("b2cc451") {
        return;
    }
    for step in ["early", "late"] {
        let get = async |name| client.get(format!("{step} {name}")).await.unwrap();
        assert_eq!(get("expired").await, None);
        assert_eq!(get("counter").await.unwrap(), "5");
        assert_eq!(get("lasting").await.unwrap(), "until 2100");
        let key = format!("{step} lasting");
        let lasting = update_when_upgraded(client, key.as_bytes(), Update::get()).await;
        assert_eq!(
            lasting.deadline,
            Some(UNIX_EPOCH + Duration::from_secs(YEAR_2100_SECS))
        );
        if versions == Versions::Kept {
            assert_eq!(get("version").await.unwrap(), lasting.version.to_string());
        }
        if versions == Versions::Kept && !name.starts_with("33a2a93") {
            let plain = client
                .update(format!("{step} plain"), Update::get())
                .await
                .unwrap();
            assert_eq!(plain.value.unwrap(), "read once");
            assert_eq!(
                get("plain version").await.unwrap(),
                plain.version.to_string()
            );
        }
    }
}

/// Counts this start, and gives an old record a deadline at the first one. Returns that record.
async fn update(client: &Client, start: i64) -> UpdateOutcome {
    let version = update_when_upgraded(client, b"key 2", Update::get())
        .await
        .version;
    let expire = Update::get()
        .expiry(Expiry::KeepOrIn(86_400_000))
        .when(When::Version(version));
    let record = update_when_upgraded(client, b"key 2", expire).await;
    assert!(record.is_met() && record.deadline.is_some(), "{record:?}");
    assert_eq!(record.version > version, start == 1);
    assert_eq!(client.increment("starts", 1).await.unwrap(), start);
    record
}

/// Opens the directory twice: the first start may rewrite it and takes updates, and the result must be as good.
fn open(name: &str, flags: &[&str]) {
    open_twice(&unpack(name), name, Versions::Kept, flags);
}

fn open_twice(directory: &Path, name: &str, versions: Versions, flags: &[&str]) {
    // Backups were made just before the server was killed.
    let was_killed = name.ends_with("-killed") || name.ends_with("-backup");
    let [first, second] = [1, 2].map(|start| {
        let arguments = [&["--data-dir", directory.to_str().unwrap()], flags].concat();
        let server = Server::start(&arguments);
        let record = runtime().block_on(async {
            let client = patient(server.address).await;
            check(&client, was_killed).await;
            check_updated_records(&client, name, versions).await;
            let record = update(&client, start).await;
            client.close().await.unwrap();
            record
        });
        let (status, _, complaints) = server.stop();
        assert!(status.success(), "{status}: {complaints}");
        (record.version, record.deadline)
    });
    assert_eq!(first, second, "{directory:?}");
}

#[test]
#[ignore = "full tier"]
fn a_servers_directory_of_an_earlier_program_is_whole() {
    open("f114f96-static", &[]);
    open("f114f96-static-killed", &[]);
    open("b2cc451-static-killed", &[]);
    open("33a2a93-static-killed", &[]);
    open("33a2a93-static-backup", &[]);
    open("365a309a-static-killed", &[]);
    open("365a309a-static-backup", &[]);
    open("4441fbbd-static-killed", &[]);
    open("4441fbbd-static-backup", &[]);
    open("ba81260d-static-killed", &[]);
    open("ba81260d-static-backup", &[]);
}

/// These directories have no checkpoint.
#[test]
fn directories_with_an_assignment_of_an_earlier_program_are_whole() {
    open_assigned("33a2a93-assigned-killed");
    open_assigned("365a309a-assigned-killed");
    open_assigned("4441fbbd-assigned-killed");
    open_assigned("ba81260d-assigned-killed");
}

fn open_assigned(name: &str) {
    let root = unpack(name);
    let servers = ["0", "1"].map(|index| {
        let data = format!("--data-dir={}", root.join(index).display());
        Server::start(&[
            &data,
            "--servers=2",
            "--assignment=1,0,0,1",
            "--server-index",
            index,
        ])
    });
    let hosts = servers.each_ref().map(|it| it.address.to_string());
    runtime().block_on(async {
        let builder = Client::builder()
            .deadline(TIMEOUT)
            .connect_time(TIMEOUT)
            .silence_time(TIMEOUT);
        let client = builder.connect(&hosts).await.unwrap();
        check(&client, true).await;
        check_updated_records(&client, name, Versions::Kept).await;
    });
}

#[test]
#[ignore = "full tier"]
fn a_members_directory_of_an_earlier_program_is_whole() {
    // The servers return at their former addresses, which no other program may use.
    open(
        "f114f96-member",
        &["--cluster", "--listen", "127.83.71.5:8383"],
    );
    open(
        "f114f96-member-killed",
        &["--cluster", "--listen", "127.83.71.6:8383"],
    );
    open(
        "b2cc451-member-killed",
        &[
            "--cluster",
            "--sync",
            "interval:1s",
            "--listen",
            "127.83.71.7:8383",
        ],
    );
    open(
        "33a2a93-member-killed",
        &["--cluster", "--listen", "127.83.71.8:8383"],
    );
    open(
        "365a309a-member-killed",
        &["--cluster", "--listen", "127.83.71.9:8383"],
    );
    open(
        "4441fbbd-member-killed",
        &["--cluster", "--listen", "127.83.71.10:8383"],
    );
    open(
        "ba81260d-member-killed",
        &["--cluster", "--listen", "127.83.71.11:8383"],
    );
}

#[test]
#[ignore = "full tier"]
fn a_stopped_cluster_of_f114f96_restarts_and_accepts_expiry_and_counters() {
    restart_three_members("f114f96-three-members", 20);
}

#[test]
#[ignore = "full tier"]
fn a_stopped_cluster_of_b2cc451_restarts_and_accepts_expiry_and_counters() {
    restart_three_members("b2cc451-three-members", 30);
}

#[test]
#[ignore = "full tier"]
fn a_stopped_cluster_of_ba81260d_restarts_and_accepts_expiry_and_counters() {
    restart_three_members("ba81260d-three-members", 40);
}

/// Starts all members twice. Their addresses end in `first_host` and the next two numbers.
fn restart_three_members(name: &str, first_host: u8) {
    let root = unpack(name);
    let start_member = |index: u8| {
        let listen = format!("--listen=127.83.71.{}:8383", first_host + index);
        let data = format!("--data-dir={}", root.join(index.to_string()).display());
        Server::start(&["--cluster", &listen, &data, "--dead-secs=1h"])
    };
    let [first, second] = [1, 2].map(|start| {
        // A member becomes ready only with a majority, so all three start at the same time.
        let members = std::thread::scope(|scope| {
            let starts = [0, 1, 2].map(|index| scope.spawn(move || start_member(index)));
            starts.map(|start| start.join().unwrap())
        });
        until(members[0].address, "a whole cluster", is_whole);
        let record = runtime().block_on(async {
            let client = patient(members[0].address).await;
            check(&client, false).await;
            check_updated_records(&client, name, Versions::Kept).await;
            let record = update(&client, start).await;
            check_expiry(&client).await;
            record
        });
        admin(&["--hosts", &members[1].address.to_string(), "verify"]);
        (record.version, record.deadline)
    });
    assert_eq!(first, second);
}

/// Waits until a new record with a short time to live is gone.
async fn check_expiry(client: &Client) {
    let put = Update::put(b"value").expiry(Expiry::In(100));
    let stored = update_when_upgraded(client, b"short-lived", put).await;
    assert!(stored.is_met() && stored.deadline.is_some(), "{stored:?}");
    let expiry = async {
        while client.get("short-lived").await.unwrap().is_some() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, expiry).await.unwrap();
}

#[cfg(feature = "lsm")]
#[test]
#[ignore = "full tier"]
fn an_engines_files_of_an_earlier_program_are_whole() {
    for name in [
        "f114f96-lsm",
        "b2cc451-lsm",
        "33a2a93-lsm-killed",
        "365a309a-lsm-killed",
        "4441fbbd-lsm-killed",
        "ba81260d-lsm-killed",
    ] {
        open(name, &["--engine", "lsm", "--cache-bytes", "64MiB"]);
    }
}

#[test]
#[ignore = "full tier"]
fn a_backup_of_an_earlier_program_is_restored_into_a_cluster() {
    restore("b2cc451-cluster-backup", Versions::Kept);
    restore("33a2a93-cluster-backup", Versions::Kept);
    restore("33a2a93-static-backup", Versions::New);
    restore("365a309a-cluster-backup", Versions::Kept);
    restore("365a309a-static-backup", Versions::New);
    restore("4441fbbd-cluster-backup", Versions::Kept);
    restore("4441fbbd-static-backup", Versions::New);
    restore("ba81260d-cluster-backup", Versions::Kept);
    restore("ba81260d-static-backup", Versions::New);
}

fn restore(name: &str, versions: Versions) {
    let backup = unpack_to(name, directory("old-backup"));
    let data = directory("old-restored");
    let address = exclusive_address();
    let flags = [
        "--cluster",
        "--listen",
        &address,
        "--bootstrap",
        "--replicas",
        "1",
        "--data-dir",
        data.to_str().unwrap(),
    ];
    let server = Server::start(&flags);
    admin(&["--hosts", &address, "restore", backup.to_str().unwrap()]);
    server.stop();
    open_twice(&data, name, versions, &["--cluster", "--listen", &address]);
}
