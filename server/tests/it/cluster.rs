//! Real server programs as a cluster: acknowledged writes survive the death of any server.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use crate::common::cluster::{
    bootstrap, check_all, connect, delete, is_whole, join, key, kill, lead, operate, put_all, until,
};
use crate::common::running::runtime;
use crate::common::{Server, exclusive_address, wait_until};
use batchkv_protocol::operator::{OperatorAnswer, OperatorRequest};

#[test]
#[ignore = "full tier"]
fn acknowledged_writes_survive_any_server_and_service_continues() {
    let first = bootstrap("3");
    let (second, third) = (join(first.address, &[]), join(first.address, &[]));
    let whole = until(first.address, "a whole cluster", is_whole);
    assert_eq!(whole.servers.len(), 3);
    assert_eq!(whole.partitions.len(), 16);
    runtime().block_on(async {
        let client = connect(second.address).await;
        put_all(&client, "one").await;
        let any = connect(third.address).await;
        check_all(&any, |number, value| {
            value == Some(&format!("one {number}"))
        })
        .await;
        assert_ne!(delete(&client, &key(0)).await, Some(false));
        assert_ne!(delete(&client, b"nothing").await, Some(true));

        // The server that dies leads some partitions and the directory.
        kill(first);
        let after = connect(third.address).await;
        check_all(&after, |number, value| match number {
            0 => value.is_none(),
            _ => value == Some(&format!("one {number}")),
        })
        .await;
        put_all(&after, "two").await;
        check_all(&after, |number, value| {
            value == Some(&format!("two {number}"))
        })
        .await;
    });
    until(third.address, "a death that is noticed", |status| {
        let mut groups = status.partitions.iter().map(|partition| &partition.group);
        status.missing > 0 && groups.all(|group| group.leader.is_some())
    });
    second.stop();
    third.stop();
}

/// The error output of a server that does not start, and its exit code.
fn failure(arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_batchkv-server"));
    let output = command.args(arguments).output().unwrap();
    assert_eq!(output.stdout, b"");
    let said = String::from_utf8(output.stderr).unwrap();
    (output.status.code(), said)
}

#[test]
fn invalid_cluster_flags_are_refused_with_the_reason() {
    for (line, text) in [
        ("--cluster", "--bootstrap"),
        ("--bootstrap", "add --cluster"),
        ("--join 127.0.0.1:1", "add --cluster"),
        ("--cluster --bootstrap --replicas 0", "1"),
        ("--cluster --bootstrap --replicas 8", "7"),
        (
            "--cluster --join 127.0.0.1:7 --listen 127.0.0.1:7",
            "own --listen",
        ),
        ("--cluster --join nobody", "HOST:PORT"),
        ("--cluster --bootstrap --servers 3", "--servers"),
        ("--cluster --bootstrap --partitions 12", "power of two"),
        (
            "--cluster --bootstrap --listen 0.0.0.0:1 --allow-public",
            "--listen",
        ),
        (
            "--cluster --bootstrap --peer-listen 8.8.8.8:1",
            "--allow-public",
        ),
    ] {
        let words: Vec<&str> = line.split_whitespace().collect();
        let (code, said) = failure(&words);
        assert!(
            code == Some(2) && said.contains(text),
            "{line}: {code:?} {said}"
        );
    }
    let alone = Server::start(&[]);
    let address = alone.address.to_string();
    let arguments = ["--cluster", "--join", &address, "--listen", "127.0.0.1:0"];
    let (code, said) = failure(&arguments);
    assert!(
        code == Some(1) && said.contains("belongs to no cluster"),
        "{code:?} {said}"
    );
    let taken = [
        "--cluster",
        "--bootstrap",
        "--listen",
        "127.0.0.1:0",
        "--peer-listen",
        &address,
    ];
    let (code, said) = failure(&taken);
    assert!(
        code == Some(1) && said.contains("--peer-listen"),
        "{code:?} {said}"
    );
}

#[test]
#[ignore = "full tier"]
fn a_stopping_server_transfers_leadership_and_rejoins_as_a_new_one() {
    let listen = exclusive_address();
    let first = Server::start(&[
        "--cluster",
        "--bootstrap",
        "--dead-secs",
        "60",
        "--listen",
        &listen,
    ]);
    let more = ["--dead-secs", "60"];
    let (second, third) = (join(first.address, &more), join(first.address, &more));
    until(first.address, "a whole cluster", is_whole);
    runtime().block_on(async { put_all(&connect(second.address).await, "one").await });
    let (ended, _, complaints) = first.stop();
    assert!(ended.success(), "{ended}: {complaints}");
    until(second.address, "other leaders", |status| {
        let leaders = status
            .partitions
            .iter()
            .map(|partition| partition.group.leader);
        { leaders }.all(|leader| leader.is_some_and(|leader| leader != 1))
    });

    let again = join(second.address, &["--dead-secs", "60", "--listen", &listen]);
    let whole = until(third.address, "a replacement", |status| {
        is_whole(status) && status.servers.iter().all(|server| server.id != 1)
    });
    assert_eq!(whole.servers.len(), 3);
    let new = whole
        .servers
        .iter()
        .find(|server| server.address == listen)
        .unwrap();
    assert_eq!((new.id, new.holds), (4, 16));

    lead(again.address, 0, new.id);
    let unknown = OperatorRequest::Transfer {
        partition: 99,
        to: new.id,
    };
    let answer = operate(again.address, unknown);
    assert!(
        matches!(answer, OperatorAnswer::Refused { .. }),
        "{answer:?}"
    );

    runtime().block_on(async {
        let client = connect(again.address).await;
        check_all(&client, |number, value| {
            value == Some(&format!("one {number}"))
        })
        .await;
    });
    for server in [again, second, third] {
        let (status, _, complaints) = server.stop();
        assert!(status.success(), "{status}: {complaints}");
    }
}

/// The first line of the response to `GET path`.
fn asked(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer).unwrap();
    answer.trim_end().to_owned()
}

#[test]
fn a_server_says_that_it_lives_and_that_it_is_ready() {
    let mut server = Command::new(env!("CARGO_BIN_EXE_batchkv-server"))
        .args(["--cluster", "--bootstrap", "--listen", "127.0.0.1:0"])
        .args(["--metrics-listen", "127.0.0.1:0"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(server.stdout.take().unwrap()).lines();
    let metrics = lines.next().unwrap().unwrap();
    let address = metrics.strip_prefix("metrics http://").unwrap();
    let address = address.strip_suffix("/metrics").unwrap();
    assert!(lines.next().unwrap().unwrap().starts_with("ready "));
    // The server gets all of its partitions a moment later.
    wait_until("it is never ready", || {
        asked(address, "/ready") == "HTTP/1.1 200 OK"
    });
    for (path, answer) in [
        ("/live", "HTTP/1.1 200 OK"),
        ("/ready", "HTTP/1.1 200 OK"),
        ("/metrics", "HTTP/1.1 200 OK"),
        ("/other", "HTTP/1.1 404 Not Found"),
    ] {
        assert_eq!(asked(address, path), answer, "{path}");
    }
    server.kill().unwrap();
    server.wait().unwrap();
}
