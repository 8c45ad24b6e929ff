//! A full store, on every kind of server: puts are refused and never applied, deletes work, and then puts work again.

use std::net::SocketAddr;

use crate::common::cluster::{bootstrap, is_whole, join, key, operate, patient, until};
use crate::common::running::runtime;
use crate::common::{Server, directory, wait_until};
use batchkv_client::{Batch, Outcome, Refusal};
use batchkv_protocol::operator::{OperatorAnswer, OperatorRequest};

const LIMIT: [&str; 2] = ["--max-memory", "8MiB"];
/// Twice the limit.
const OFFERED_BYTES: usize = 16 << 20;

fn execute(address: SocketAddr, batch: Batch) -> Vec<Result<bool, Refusal>> {
    runtime().block_on(async {
        let answers = patient(address).await.execute(batch).await;
        let outcome = |outcome| match outcome {
            Outcome::Stored | Outcome::Value(_) | Outcome::Deleted { existed: true } => Ok(true),
            Outcome::Missing | Outcome::Deleted { existed: false } => Ok(false),
            Outcome::Refused(reason) => Err(reason),
            other => panic!("{other:?}"),
        };
        answers.iter().map(outcome).collect()
    })
}

/// One operation for each of the first `keys` keys.
fn each(
    address: SocketAddr,
    keys: usize,
    add: impl Fn(&mut Batch, &[u8]),
) -> Vec<Result<bool, Refusal>> {
    let mut batch = Batch::new();
    (0..keys as u32).for_each(|number| add(&mut batch, &key(number)));
    execute(address, batch)
}

/// Puts more than fits. Returns for each key whether it was stored.
fn fill(address: SocketAddr, value_bytes: usize) -> Vec<Result<bool, Refusal>> {
    let value = vec![7; value_bytes];
    let puts = each(address, OFFERED_BYTES / value_bytes, |batch, key| {
        batch.put(key, &value).unwrap();
    });
    assert!(puts.contains(&Err(Refusal::OutOfMemory)));
    assert!(
        puts.iter()
            .all(|put| matches!(put, Ok(true) | Err(Refusal::OutOfMemory)))
    );
    let stored_bytes = puts.iter().flatten().count() * value_bytes;
    assert!(
        (3 << 20..10 << 20).contains(&stored_bytes),
        "{stored_bytes} bytes of {value_bytes} each"
    );
    puts.into_iter().map(|put| Ok(put.is_ok())).collect()
}

/// Deletes all keys, and checks that exactly the stored ones were there.
fn empty(address: SocketAddr, stored: &[Result<bool, Refusal>]) {
    let found = each(address, stored.len(), |batch, key| {
        batch.get(key).unwrap();
    });
    let deleted = each(address, stored.len(), |batch, key| {
        batch.delete(key).unwrap();
    });
    assert!(found == stored && deleted == stored);
}

#[test]
#[ignore = "full tier"]
fn a_durable_server_restarts_full_without_its_refused_puts_and_takes_puts_after_deletes() {
    for engine in ["partitioned", "dashmap"] {
        let directory = directory(&format!("full-{engine}"));
        let data = ["--data-dir", directory.to_str().unwrap(), "--sync", "none"];
        let start = || Server::start(&[&data[..], &LIMIT, &["--engine", engine]].concat());
        let mut server = start();
        let stored = fill(server.address, 1 << 20);
        assert!(server.complaint().contains("full"));
        server.stop();
        let server = start();
        empty(server.address, &stored);
        for value_bytes in [500, 5000] {
            empty(server.address, &fill(server.address, value_bytes));
        }
    }
}

#[test]
#[ignore = "full tier"]
fn the_smallest_member_limits_a_cluster_and_no_replica_stops() {
    let first = bootstrap("3");
    let (_second, third) = (join(first.address, &[]), join(first.address, &LIMIT));
    let whole = until(first.address, "a whole cluster", is_whole);
    let is_third =
        |it: &&batchkv_protocol::operator::ServerStatus| it.address == third.address.to_string();
    let small = whole.servers.iter().find(is_third).unwrap().id;
    let are_full = |servers: &[u64]| {
        operate(first.address, OperatorRequest::FullServers)
            == OperatorAnswer::FullServers(servers.to_vec())
    };
    for value_bytes in [100_000, 1000] {
        let stored = fill(first.address, value_bytes);
        wait_until("the small server is not full", || are_full(&[small]));
        until(first.address, "a whole cluster", is_whole);
        empty(first.address, &stored);
        wait_until("a server stays full", || are_full(&[]));
    }
}
