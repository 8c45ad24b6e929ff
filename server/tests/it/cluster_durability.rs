//! A cluster stays as durable as its founders chose, whichever servers ask to join.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use crate::common::cluster::{is_whole, join, kill, status, until};
use crate::common::{Server, admin, directory, exclusive_address, wait_until};

/// The error output of a server that the cluster refuses.
fn refusal(seed: SocketAddr, flags: &[&str]) -> String {
    let mut server = Command::new(env!("CARGO_BIN_EXE_batchkv-server"))
        .args(["--cluster", "--listen", "127.0.0.1:0"])
        .args(["--join", &seed.to_string()])
        .args(flags)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(server.stdout.take().unwrap()).lines();
    if lines.any(|line| line.unwrap().starts_with("ready")) {
        server.kill().unwrap();
    }
    let output = server.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{flags:?} has joined");
    String::from_utf8(output.stderr).unwrap()
}

/// Data directories for one test, by their names.
fn directories(test: &str) -> impl Fn(&str) -> String {
    let root = directory(test);
    move |name| root.join(name).to_str().unwrap().to_owned()
}

fn found(flags: &[&str]) -> Server {
    Server::start(&[&["--cluster", "--bootstrap", "--partitions", "4"], flags].concat())
}

#[test]
#[ignore = "full tier"]
fn a_cluster_on_disks_refuses_less_durable_servers() {
    let disk = directories("durable-founder");
    let first = found(&["--data-dir", &disk("first")]);
    let in_memory = refusal(first.address, &[]);
    assert!(in_memory.contains("add --data-dir"), "{in_memory}");
    for sync in ["none", "interval:1s"] {
        let unsynced = refusal(first.address, &["--data-dir", &disk("new"), "--sync", sync]);
        assert!(unsynced.contains("--sync always"), "{unsynced}");
    }
    assert_eq!(status(first.address).servers.len(), 1);

    let address = exclusive_address();
    let second = join(
        first.address,
        &["--data-dir", &disk("new"), "--listen", &address],
    );
    let third = join(first.address, &["--data-dir", &disk("third")]);
    until(first.address, "a whole cluster", is_whole);
    let shown = admin(&["--hosts", &first.address.to_string(), "status"]);
    assert!(shown.contains("nothing is missing"), "{shown}");

    // The operator restarts a member, and forgets its directory.
    kill(second);
    let forgotten = refusal(third.address, &["--listen", &address]);
    assert!(forgotten.contains("add --data-dir"), "{forgotten}");
}

#[test]
#[ignore = "full tier"]
fn a_cluster_without_syncs_takes_any_server_with_a_disk() {
    let disk = directories("unsynced-founder");
    let first = found(&["--data-dir", &disk("first"), "--sync", "interval:1s"]);
    assert!(refusal(first.address, &[]).contains("add --data-dir"));
    let _synced = join(first.address, &["--data-dir", &disk("second")]);
    let _unsynced = join(
        first.address,
        &["--data-dir", &disk("third"), "--sync", "none"],
    );
    until(first.address, "a whole cluster", is_whole);
}

#[test]
#[ignore = "full tier"]
fn a_cluster_in_memory_takes_any_server_and_its_status_names_partitions_without_disks() {
    let disk = directories("founder-in-memory");
    let first = found(&[]);
    let host = first.address.to_string();
    let shown = || admin(&["--hosts", &host, "status"]);
    assert!(!shown().contains("disks"));
    let _on_disk = join(first.address, &["--data-dir", &disk("second")]);
    let in_memory = join(first.address, &[]);
    until(first.address, "a whole cluster", is_whole);
    let names_the_partitions = || {
        let shown = shown();
        shown.contains("4 partitions without a majority on disks")
            && shown.contains("no majority on disks: partitions 0, 1, 2, 3.")
    };
    wait_until(
        "the status never names the partitions",
        names_the_partitions,
    );
    kill(in_memory);
    wait_until(
        "a silent member counts as one with a disk",
        names_the_partitions,
    );
}

#[test]
#[ignore = "full tier"]
fn a_cluster_refuses_a_new_server_that_evicts_more() {
    let when_full = |policy| ["--max-memory", "64MiB", "--when-full", policy];
    let keeping = found(&[]);
    for policy in ["evict-expiring", "evict"] {
        assert!(refusal(keeping.address, &when_full(policy)).contains("--when-full"));
    }
    let expiring = found(&when_full("evict-expiring"));
    assert!(refusal(expiring.address, &when_full("evict")).contains("--when-full"));
    let _same = join(expiring.address, &when_full("evict-expiring"));
    let _refusing = join(expiring.address, &[]);
    until(expiring.address, "a whole cluster", is_whole);
}

#[test]
#[ignore = "full tier"]
fn a_member_without_a_disk_may_restart_with_another_eviction_policy() {
    let first = found(&[]);
    let _second = join(first.address, &[]);
    let seed = first.address.to_string();
    let start = |address: &str, flags: &[&str]| {
        Server::start(&[&["--cluster", "--join", &seed, "--listen", address], flags].concat())
    };
    let third = start(&exclusive_address(), &[]);
    let address = third.address.to_string();
    until(first.address, "a whole cluster", is_whole);
    kill(third);
    let _third = start(&address, &["--max-memory", "64MiB", "--when-full", "evict"]);
    until(first.address, "a whole cluster", is_whole);
}
