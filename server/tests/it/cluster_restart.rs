//! Real server programs as a cluster with data directories. Each server returns as the same member, even if all
//! processes end at once.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use batchkv_protocol::operator::MemberRole;

use crate::common::cluster::{check_all, connect, id_of, is_whole, kill, put_all, until};
use crate::common::running::runtime;
use crate::common::{Server, directory, exclusive_address};

fn start(directory: &Path, more: &[&str]) -> Server {
    let directory = directory.to_str().unwrap();
    // A server that is silent for long must not be replaced in these tests.
    let always = ["--cluster", "--data-dir", directory, "--dead-secs", "600"];
    let listen = ["--listen", &exclusive_address()];
    Server::start(&[&always[..], &listen, more].concat())
}

/// Starts a server again at its former address.
fn again(directory: &Path, address: SocketAddr) -> Server {
    start(directory, &["--listen", &address.to_string()])
}

/// The error output of a server that does not start.
fn refusal(arguments: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_batchkv-server"));
    let output = command.args(arguments).output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{said}");
    said
}

#[test]
#[ignore = "full tier"]
fn a_restarted_cluster_has_all_acknowledged_writes() {
    let root = directory("cluster-disks");
    let place = |number: usize| root.join(number.to_string());
    let first = start(&place(0), &["--bootstrap"]);
    let seed = first.address.to_string();
    let join = |number| start(&place(number), &["--join", &seed]);
    let mut servers = vec![first, join(1), join(2)];
    let addresses: Vec<_> = servers.iter().map(|server| server.address).collect();
    until(addresses[0], "a whole cluster", is_whole);
    let is_from = |from: &'static str| {
        move |number: u32, value: Option<&str>| value == Some(&format!("{from} {number}"))
    };
    for (before, now) in [("", "one"), ("one", "two"), ("two", "three")] {
        runtime().block_on(async {
            let client = connect(addresses[1]).await;
            if !before.is_empty() {
                check_all(&client, is_from(before)).await;
            }
            put_all(&client, now).await;
        });
        servers.drain(..).for_each(kill);
        let returned = addresses.iter().enumerate();
        // Each server becomes ready only when the others are running.
        let returned = returned.map(|(number, address)| {
            let (place, address) = (place(number), *address);
            std::thread::spawn(move || again(&place, address))
        });
        let returned: Vec<_> = returned.collect();
        servers.extend(returned.into_iter().map(|server| server.join().unwrap()));
        let whole = until(addresses[0], "a whole cluster again", is_whole);
        let ids: Vec<u64> = whole.servers.iter().map(|server| server.id).collect();
        assert_eq!(ids, [1, 2, 3]);
    }
    runtime().block_on(async {
        check_all(&connect(addresses[2]).await, is_from("three")).await;
    });
    for server in servers {
        let (status, _, complaints) = server.stop();
        assert!(status.success(), "{status}: {complaints}");
    }
}

#[test]
#[ignore = "full tier"]
fn a_moved_server_rejoins_through_a_follower_if_the_directory_leader_has_a_new_address_too() {
    let root = directory("cluster-moves");
    let joining =
        |name: &str, seed: &Server| start(&root.join(name), &["--join", &seed.address.to_string()]);
    let wait_for_address = |asked: &Server, moved: &Server| {
        until(asked.address, "the new address", |status| {
            let mut servers = status.servers.iter();
            let is_recorded = servers.any(|it| it.address == moved.address.to_string());
            is_recorded && status.directory.leader.is_some()
        })
    };
    let first = start(&root.join("first"), &["--bootstrap"]);
    let second = joining("second", &first);
    let third = joining("third", &first);
    until(first.address, "a directory with three voters", |status| {
        let members = status.directory.members.iter();
        let voters = members.filter(|member| member.role == MemberRole::Voter);
        is_whole(status) && voters.count() == 3
    });

    // The third server misses both moves, so it knows only dead addresses.
    kill(third);
    kill(first);
    let first = joining("first", &second);
    wait_for_address(&second, &first);
    kill(second);
    let second = joining("second", &first);
    let status = wait_for_address(&first, &second);
    let first_leads = status.directory.leader == Some(id_of(&status, first.address));
    let follower = if first_leads { &second } else { &first };

    let third = joining("third", follower);
    wait_for_address(&third, &third);
    until(third.address, "a whole cluster", is_whole);
}

#[test]
#[ignore = "full tier"]
fn a_data_directory_belongs_to_one_server() {
    let root = directory("cluster-disks-refused");
    let path = |name: &str| root.join(name).to_str().unwrap().to_owned();
    let (one, static_one) = (path("one"), path("static"));
    let member = start(Path::new(&one), &["--bootstrap", "--replicas", "1"]);
    let other = start(
        Path::new(&path("other")),
        &["--bootstrap", "--replicas", "1"],
    );
    let (address, other_address) = (member.address.to_string(), other.address.to_string());
    Server::start(&["--data-dir", &static_one]).stop_well();

    let cluster = ["--cluster", "--listen", "127.0.0.1:0", "--data-dir"];
    let used = refusal(&[&cluster[..], &[&one]].concat());
    assert!(used.contains("another process uses it"), "{used}");
    let foreign = refusal(&[&cluster[..], &[&static_one, "--bootstrap"]].concat());
    assert!(foreign.contains("outside a cluster"), "{foreign}");
    let new = refusal(&[&cluster[..], &[&path("new")]].concat());
    assert!(new.contains("no data of a member"), "{new}");

    kill(member);
    let member = refusal(&["--listen", "127.0.0.1:0", "--data-dir", &one]);
    assert!(member.contains("add --cluster"), "{member}");
    let there = ["--cluster", "--data-dir", &one, "--listen", &address];
    let joins = refusal(&[&there[..], &["--join", &other_address]].concat());
    assert!(joins.contains("belongs to cluster"), "{joins}");

    // The end of the last segment may be torn; the first segment was synced long ago.
    let files = std::fs::read_dir(&one).unwrap();
    let files = files.map(|entry| entry.unwrap().path());
    let log = files.filter(|path| path.extension().is_some_and(|it| it == "log"));
    let log = log.min().unwrap();
    let mut bytes = std::fs::read(&log).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&log, &bytes).unwrap();
    let damaged = refusal(&there);
    let name = log.file_name().unwrap().to_str().unwrap();
    assert!(
        damaged.contains(name) && damaged.contains("damaged"),
        "{damaged}"
    );
    bytes[100] ^= 1;
    std::fs::write(&log, &bytes).unwrap();
    let (status, _, complaints) = again(Path::new(&one), address.parse().unwrap()).stop();
    assert!(status.success(), "{status}: {complaints}");
}

/// The names and lengths of a directory's entries.
fn listing(directory: &Path) -> BTreeSet<(PathBuf, u64)> {
    let entries = std::fs::read_dir(directory).unwrap().map(Result::unwrap);
    entries
        .map(|it| (it.path(), it.metadata().unwrap().len()))
        .collect()
}

#[test]
fn the_wrong_kind_of_directory_is_refused_with_the_cure_and_stays_as_it_is() {
    let root = directory("wrong-kinds");
    let [member, single, backup, cut] =
        ["member", "single", "backup", "cut"].map(|it| root.join(it));
    kill(start(&member, &["--bootstrap", "--replicas", "1"]));
    kill(Server::start(&["--data-dir", single.to_str().unwrap()]));
    // A start removes the file of an unfinished checkpoint.
    let unfinished = "image.new";
    for (place, file) in [
        (&member, unfinished),
        (&single, unfinished),
        (&backup, "backup.json"),
        (&cut, "partition-0.snapshot"),
    ] {
        std::fs::create_dir_all(place).unwrap();
        std::fs::write(place.join(file), "x").unwrap();
    }
    let restore = "batchkv-admin --hosts HOST:PORT restore";
    for (place, flags, cure) in [
        (&member, "", "add --cluster"),
        (&member, "--engine lsm", "add --cluster"),
        (&single, "--cluster --bootstrap", restore),
        (&backup, "--cluster --bootstrap", restore),
        (&backup, "--engine lsm", restore),
        (&cut, "", restore),
    ] {
        let before = listing(place);
        let mut words = vec![
            "--listen",
            "127.0.0.1:0",
            "--data-dir",
            place.to_str().unwrap(),
        ];
        words.extend(flags.split_whitespace());
        let said = refusal(&words);
        assert!(said.contains(cure), "{words:?}: {said}");
        assert_eq!(listing(place), before, "{words:?}");
    }
}
