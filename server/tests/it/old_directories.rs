//! Data directories that earlier programs wrote. Each must open with every record.
//!
//! The directories in `tests/data` were written by the programs of the commits in their names, with the flags given here. They were
//! packed with `cp -r --sparse=always` and `tar -Sc | gzip -9`. Each has a checkpoint and later log records:
//!
//! 1. `key 0` to `key 29` were put as `first N`, and `large` repeatedly until a checkpoint was written.
//! 2. Every third key was put again as `second N`, and `key 1`, `key 8`, `key 15`, `key 22` and `key 29` were deleted.
//! 3. The server was killed; or it was stopped and started again, and `key 30` was put as `third 30`.

use std::path::{Path, PathBuf};
use std::process::Command;

use batchkv_client::{Batch, Client, Expiry, Outcome, Update, UpdateOutcome, When};

use crate::common::cluster::{patient, update_when_upgraded};
use crate::common::running::runtime;
use crate::common::{Server, admin, directory, exclusive_address};

/// Length of the value of `large`, which consists of the letter `a`.
const LARGE_BYTES: usize = 120_000;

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
    let path = directory(&format!("old-{name}"));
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

/// Counts this start, and gives an old record a deadline at the first one. Returns that record.
async fn update(client: &Client, start: i64) -> UpdateOutcome {
    let version = client.update("key 2", Update::get()).await.unwrap().version;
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
    open_twice(&unpack(name), name.ends_with("-killed"), flags);
}

fn open_twice(directory: &Path, was_killed: bool, flags: &[&str]) {
    let [first, second] = [1, 2].map(|start| {
        let arguments = [&["--data-dir", directory.to_str().unwrap()], flags].concat();
        let server = Server::start(&arguments);
        let record = runtime().block_on(async {
            let client = patient(server.address).await;
            check(&client, was_killed).await;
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
fn a_servers_directory_of_an_earlier_program_is_whole() {
    open("f114f96-static", &[]);
    open("f114f96-static-killed", &[]);
    open("b2cc451-static-killed", &[]);
}

#[test]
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
}

#[cfg(feature = "lsm")]
#[test]
fn an_engines_files_of_an_earlier_program_are_whole() {
    for name in ["f114f96-lsm", "b2cc451-lsm"] {
        open(name, &["--engine", "lsm", "--cache-bytes", "64MiB"]);
    }
}

/// The backup was made just before the member was killed.
#[test]
#[ignore = "full tier"]
fn a_clusters_backup_of_an_earlier_program_is_whole() {
    let (backup, data) = (unpack("b2cc451-cluster-backup"), directory("old-restored"));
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
    open_twice(&data, true, &["--cluster", "--listen", &address]);
}
