//! Upgrades from the releases before the last two. test.sh selects these tests by the module's name, for its group `packages`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use batchkv_client::{Client, Update};

use super::{CURRENT, cluster, counters, released, roll, upgrade_with_counters};
use crate::common::cluster::{is_whole, lock_for_load, patient, until, update_when_upgraded};
use crate::common::running::runtime;
use crate::common::{Server, TIMEOUT, directory, exclusive_address};

/// The oldest commit from which a cluster is upgraded one server after the other.
const WITHOUT_UPDATES: &str = "b2cc451";
/// The first release with deadlines, counters and conditions.
const WITH_UPDATES: &str = "33a2a93";

#[test]
#[ignore = "full tier"]
fn a_cluster_with_deadlines_and_counters_is_upgraded_and_each_increment_counts_once() {
    upgrade_with_counters(WITH_UPDATES, "0.1.0");
}

#[test]
#[ignore = "full tier"]
fn a_released_cluster_is_upgraded_in_memory_and_on_disk_and_no_operation_fails() {
    let _lock = lock_for_load();
    for root in [None, Some(directory("upgraded"))] {
        let mut members = cluster(&released(WITHOUT_UPDATES), 3, "3", root);
        let (seed, first) = (
            members[0].listen.clone(),
            members[0].listen.parse().unwrap(),
        );
        until(first, "a whole released cluster", is_whole);
        // A member can be rolled back as long as another one is old.
        for program in [CURRENT.into(), released(WITHOUT_UPDATES)] {
            members[1].stop("-TERM");
            let resp = (program == Path::new(CURRENT)).then(exclusive_address);
            let mut flags = vec!["--join", &seed];
            flags.extend(resp.iter().flat_map(|it| ["--resp-listen", it]));
            members[1].start(&program, &flags);
            until(first, "a leader on each server", |it| {
                is_whole(it) && it.servers.iter().all(|server| server.leads > 0)
            });
            runtime().block_on(async { check_refusals(&patient(first).await).await });
            if let Some(address) = resp {
                check_released_commands(&address);
            }
        }
        let mut members = roll(members);
        until(first, "a whole upgraded cluster", is_whole);
        runtime().block_on(async {
            let client = patient(first).await;
            for key in counters() {
                let counted = update_when_upgraded(&client, &key, Update::increment(1)).await;
                assert_eq!(counted.value.unwrap(), "1");
            }
        });
        check_released_fails(&["--cluster", "--join", &seed], "this program is too old");
        members[1].stop("-KILL");
        if let Some(directory) = &members[1].directory {
            let flags = ["--cluster", "--data-dir", directory.to_str().unwrap()];
            check_released_fails(&flags, "format Some(3) is not known");
        }
        members[1].start(Path::new(CURRENT), &["--join", &seed]);
    }
}

/// Checks that all leaders refuse updates, whichever program they run.
async fn check_refusals(client: &Client) {
    for key in counters() {
        let refusal = client.increment(key, 1).await.unwrap_err().to_string();
        assert!(refusal.contains("upgrade all servers"), "{refusal}");
    }
}

/// Checks that the released commands of Redis need no updates.
fn check_released_commands(address: &str) {
    let commands = "MSET a apple b pear\nGET a\nGETRANGE a 1 2\nSTRLEN a\nEXISTS a c\nDEL b\nDBSIZE\nFLUSHDB\nMGET a\nQUIT\n";
    let (mut stream, mut replies) = (TcpStream::connect(address).unwrap(), String::new());
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(commands.as_bytes()).unwrap();
    stream.read_to_string(&mut replies).unwrap();
    assert_eq!(
        replies.replace("\r\n", " "),
        "+OK $5 apple $2 pp :5 :1 :1 :1 +OK *1 $-1 +OK "
    );
}

/// Checks that the released server ends with these words instead of becoming ready.
fn check_released_fails(flags: &[&str], words: &str) {
    let mut old = Command::new("timeout");
    old.arg(TIMEOUT.as_secs().to_string())
        .arg(released(WITHOUT_UPDATES));
    let ended = old
        .args(flags)
        .args(["--listen", "127.0.0.1:0"])
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&ended.stderr);
    assert!(
        ended.status.code() == Some(1) && errors.contains(words),
        "{}: {errors}",
        ended.status
    );
}

#[test]
#[ignore = "full tier"]
fn a_released_server_refuses_a_new_directory_and_a_new_cluster() {
    let directory = directory("released-refuses");
    let flags = ["--data-dir", directory.to_str().unwrap()];
    Server::start(&flags).stop();
    check_released_fails(&flags, "version 2");
    let founder = Server::start(&["--cluster", "--bootstrap", "--replicas", "1"]);
    let counted =
        runtime().block_on(async { patient(founder.address).await.increment("visits", 1).await });
    assert_eq!(counted.unwrap(), 1);
    check_released_fails(
        &["--cluster", "--join", &founder.address.to_string()],
        "this program is too old",
    );
}
