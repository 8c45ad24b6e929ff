//! A live server that the others consider dead.

use crate::common::Server;
use crate::common::cluster::{check_all, connect, is_whole, join, put_all, signal, until};
use crate::common::running::runtime;
use batchkv_protocol::operator::{ServerState, ServerStatus};

const DEAD_SOON: [&str; 2] = ["--dead-secs", "2"];

#[test]
#[ignore = "full tier"]
fn a_replaced_server_says_so_and_ends() {
    let first = Server::start(&[&["--cluster", "--bootstrap"], &DEAD_SOON[..]].concat());
    let others = [(); 3].map(|()| join(first.address, &DEAD_SOON));
    until(first.address, "a whole cluster of four", |status| {
        is_whole(status)
            && status.servers.len() == 4
            && status.servers.iter().all(|it| it.holds > 0)
    });
    runtime().block_on(async { put_all(&connect(first.address).await, "one").await });
    let [stopped, ..] = others;
    signal(&stopped, "-STOP");
    until(first.address, "a whole cluster of three", |status| {
        is_whole(status) && status.servers.len() == 3
    });
    signal(&stopped, "-CONT");
    let (code, complaints) = stopped.end();
    assert_eq!(code, Some(75), "{complaints}");
    assert!(
        complaints.contains("took this server for dead"),
        "{complaints}"
    );
    assert!(complaints.contains("start it again"), "{complaints}");

    let again = join(first.address, &DEAD_SOON);
    until(again.address, "four again", |status| {
        let is_up = |it: &ServerStatus| it.state == ServerState::Up && it.holds > 0;
        is_whole(status) && status.servers.len() == 4 && status.servers.iter().all(is_up)
    });
    runtime().block_on(async {
        let client = connect(again.address).await;
        check_all(&client, |number, value| {
            value == Some(&format!("one {number}"))
        })
        .await;
    });
}
