//! Servers join and leave while clients write: no operation fails, and no write is lost.

use crate::common::Server;
use crate::common::cluster::{
    KEYS, bootstrap, check_all, digests, id_of, is_whole, join, lock_for_load, order, patient,
    put_all, until, write_until,
};
use crate::common::running::runtime;
use batchkv_protocol::operator::{OperatorRequest, ServerState};
use tokio::task::spawn_blocking;

/// Drains the first server of a cluster under load. The cluster has one server more than it has replicas.
fn drain_the_first(replicas: u32) {
    let _lock = lock_for_load();
    let first = bootstrap(&replicas.to_string());
    let others: Vec<Server> = (0..replicas).map(|_| join(first.address, &[])).collect();
    let any = others[0].address;
    until(any, "a server with its share", |status| {
        let all = status.servers.len() == replicas as usize + 1;
        all && is_whole(status) && status.servers.iter().all(|it| it.holds > 0)
    });
    runtime().block_on(async {
        let client = patient(first.address).await;
        let drained = spawn_blocking(move || {
            order(any, OperatorRequest::Drain { server: 1 });
            first.end()
        });
        let (code, said) = write_until(client.clone(), drained).await.unwrap();
        assert_eq!(code, Some(0), "{said}");
        check_all(&client, |_, value| value.is_some()).await;
    });
    until(any, "a whole cluster without it", |status| {
        is_whole(status) && status.servers.iter().all(|server| server.id != 1)
    });
}

#[test]
#[ignore = "full tier"]
fn a_server_of_an_unreplicated_cluster_is_drained_and_ends_well() {
    drain_the_first(1);
}

#[test]
#[ignore = "full tier"]
fn a_server_of_a_replicated_cluster_is_drained_and_ends_well() {
    drain_the_first(3);
}

#[test]
#[ignore = "full tier"]
fn replicas_are_compared_at_one_entry_while_clients_write() {
    let _lock = lock_for_load();
    let first = bootstrap("3");
    let others = [join(first.address, &[]), join(first.address, &[])];
    let any = others[0].address;
    let whole = until(any, "three replicas of each", is_whole);
    runtime().block_on(async {
        let client = patient(first.address).await;
        put_all(&client, "first").await;
        let compared = spawn_blocking(move || {
            let servers = [first.address, others[0].address, others[1].address];
            let mut records = 0;
            for partition in 0..whole.partitions.len() as u32 {
                let found = std::iter::repeat_with(|| digests(&servers, partition));
                let found = found.take(100).flatten().next().unwrap();
                assert!(found.iter().all(|it| *it == found[0]), "{found:?}");
                records += found[0].records;
            }
            (records, first, others)
        });
        let (records, ..) = write_until(client, compared).await.unwrap();
        assert_eq!(records, u64::from(KEYS));
    });
}

#[test]
#[ignore = "full tier"]
fn drain_on_exit_drains_before_the_end() {
    let _lock = lock_for_load();
    let first = bootstrap("1");
    let drains = ["--drain-on-exit", "--drain-secs", "200"];
    let second = join(first.address, &drains);
    until(first.address, "a server with its share", |status| {
        is_whole(status) && status.servers.len() == 2 && status.servers[1].holds > 0
    });
    runtime().block_on(async {
        let client = patient(first.address).await;
        let stopped = spawn_blocking(move || second.stop());
        let (status, _, said) = write_until(client.clone(), stopped).await.unwrap();
        assert!(status.success() && !said.contains("not drained"), "{said}");
        // The server had the only replicas of its partitions.
        check_all(&client, |_, value| value.is_some()).await;
    });

    let third = join(first.address, &drains);
    until(first.address, "a server that is up", |status| {
        let mut servers = status.servers.iter();
        servers.any(|it| it.address == third.address.to_string() && it.state == ServerState::Up)
    });
    order(first.address, OperatorRequest::SetReplicas { replicas: 2 });
    let (code, _, complaints) = third.stop();
    assert!(code.success(), "{complaints}");
    assert!(complaints.contains("is not drained"), "{complaints}");
}

#[test]
#[ignore = "full tier"]
fn replicas_are_added_and_removed_and_a_drain_is_cancelled() {
    let first = bootstrap("1");
    let second = join(first.address, &[]);
    until(first.address, "one replica of each", is_whole);
    order(second.address, OperatorRequest::SetReplicas { replicas: 2 });
    until(second.address, "two replicas of each", |status| {
        status.replicas == 2 && is_whole(status)
    });
    order(first.address, OperatorRequest::SetReplicas { replicas: 1 });
    let whole = until(first.address, "one replica of each again", |status| {
        status.replicas == 1 && is_whole(status)
    });
    order(first.address, OperatorRequest::PauseMoves);
    let server = id_of(&whole, second.address);
    order(first.address, OperatorRequest::Drain { server });
    order(first.address, OperatorRequest::Undrain { server });
    until(second.address, "a server that stays", |status| {
        let mut servers = status.servers.iter();
        status.moves_paused && servers.any(|it| it.id == server && it.state == ServerState::Up)
    });
    let (status, _, said) = second.stop();
    assert!(status.success(), "{said}");
}
