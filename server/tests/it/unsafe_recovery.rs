//! Real server programs, of which a majority dies: the remaining replicas continue after an operator's command.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::common::cluster::{
    bootstrap, check_all, connect, id_of, is_whole, join, key, kill, operate, order, put_all,
    until, until_replicated,
};
use crate::common::running::runtime;
use crate::common::{Server, directory, exclusive_address};
use batchkv_protocol::operator::{
    MemberRole, OperatorAnswer, OperatorRequest, PartitionStatus, ServerState,
};
use batchkv_protocol::{ClusterStatus, PartitionMap};

/// The partitions that wait for an operator.
fn lost(status: &ClusterStatus) -> Vec<u32> {
    let partitions = (0..).zip(&status.partitions);
    let lost = partitions.filter(|(_, partition)| status.has_lost_majority(&partition.group));
    lost.map(|(number, _)| number).collect()
}

fn reset(partition: u32, from: u64) -> OperatorRequest {
    OperatorRequest::ResetPartition {
        partition,
        from,
        accept_data_loss: true,
    }
}

fn refusal(server: SocketAddr, request: OperatorRequest) -> String {
    match operate(server, request) {
        OperatorAnswer::Refused { reason } => reason,
        other => panic!("{other:?}"),
    }
}

/// Waits until the status shows all partitions as lost that have no live majority without the `dead` servers.
fn until_lost(server: SocketAddr, dead: &BTreeSet<u64>) -> ClusterStatus {
    until(server, "partitions without a majority", |status| {
        let is_lost = |partition: &PartitionStatus| {
            let members = &partition.group.members;
            let gone = members.iter().filter(|member| dead.contains(&member.id));
            2 * gone.count() >= members.len()
        };
        let partitions = (0..).zip(&status.partitions);
        let expected = partitions.filter(|(_, partition)| is_lost(partition));
        let expected: Vec<u32> = expected.map(|(number, _)| number).collect();
        !expected.is_empty() && lost(status) == expected
    })
}

#[test]
#[ignore = "full tier"]
fn a_partition_is_recovered_from_one_survivor() {
    let first = bootstrap("3");
    let mut servers: Vec<Server> = (0..4).map(|_| join(first.address, &[])).collect();
    servers.insert(0, first);
    let any = servers[4].address;
    let whole = until(any, "a whole cluster of five", |status| {
        is_whole(status) && status.servers.iter().all(|server| server.holds > 0)
    });
    runtime().block_on(async { put_all(&connect(any).await, "one").await });
    until_replicated(any);
    let last = id_of(&whole, any);
    let led = refusal(any, reset(0, last));
    assert!(led.contains("nothing is lost"), "{led}");

    // The last server stays alive, so that the test can query it.
    let members = &whole.partitions[0].group.members;
    let dead: BTreeSet<u64> = members
        .iter()
        .map(|it| it.id)
        .filter(|id| *id != last)
        .take(2)
        .collect();
    for server in servers.extract_if(.., |server| dead.contains(&id_of(&whole, server.address))) {
        kill(server);
    }
    let status = until_lost(any, &dead);
    let unwanted = OperatorRequest::ResetPartition {
        partition: lost(&status)[0],
        from: last,
        accept_data_loss: false,
    };
    // A server is shown as silent before it is considered lost.
    let mut reasons = std::iter::repeat_with(|| refusal(any, unwanted));
    let reason = reasons.find(|reason| !reason.contains("nothing is lost"));
    let reason = reason.unwrap();
    assert!(
        reason.contains("accept-data-loss") || reason.contains("what is left"),
        "{reason}"
    );
    for partition in lost(&status) {
        let members = status.partitions[partition as usize].group.members.iter();
        let mut left = members.map(|it| it.id).filter(|id| !dead.contains(id));
        order(any, reset(partition, left.next().unwrap()));
    }
    until(any, "a whole cluster of three", is_whole);
    runtime().block_on(async {
        let client = connect(any).await;
        check_all(&client, |number, value| {
            value == Some(&format!("one {number}"))
        })
        .await;
        put_all(&client, "two").await;
        check_all(&client, |number, value| {
            value == Some(&format!("two {number}"))
        })
        .await;
    });
    stop(servers);
}

#[test]
#[ignore = "full tier"]
fn a_partition_without_survivors_is_recovered_empty() {
    let first = bootstrap("1");
    let (second, third) = (join(first.address, &[]), join(first.address, &[]));
    let whole = until(first.address, "servers with their shares", |status| {
        is_whole(status) && status.servers.iter().all(|server| server.holds > 4)
    });
    let runtime = runtime();
    let client = runtime.block_on(async {
        let client = connect(first.address).await;
        put_all(&client, "one").await;
        client
    });
    let dead = id_of(&whole, second.address);
    kill(second);
    let status = until_lost(first.address, &BTreeSet::from([dead]));
    let lost = lost(&status);
    let dead_server = whole.servers.iter().find(|it| it.id == dead).unwrap();
    assert_eq!(lost.len(), dead_server.holds as usize);
    let from = id_of(&whole, third.address);
    for partition in lost {
        order(first.address, reset(partition, from));
    }
    until(third.address, "a whole cluster of two", is_whole);
    runtime.block_on(async {
        check_all(&client, |number, value| {
            value.is_none_or(|value| value == format!("one {number}"))
        })
        .await;
        put_all(&client, "two").await;
        check_all(&client, |number, value| {
            value == Some(&format!("two {number}"))
        })
        .await;
    });
    stop([first, third]);
}

#[test]
#[ignore = "full tier"]
fn the_last_of_three_servers_recovers_directory_and_partitions() {
    let first = bootstrap("3");
    let (second, third) = (join(first.address, &[]), join(first.address, &[]));
    let any = third.address;
    let whole = until(any, "a whole cluster", is_whole);
    let last = id_of(&whole, any);
    runtime().block_on(async { put_all(&connect(any).await, "one").await });
    until_replicated(any);
    kill(first);
    kill(second);
    until(any, "a directory without a majority", |status| {
        status.has_lost_majority(&status.directory)
    });
    let accept_data_loss = true;
    order(any, OperatorRequest::RecoverDirectory { accept_data_loss });
    let status = until(any, "a directory that is led", |status| {
        status.directory.leader == Some(last)
    });
    for partition in 0..status.partitions.len() as u32 {
        order(any, reset(partition, last));
    }
    let others = [join(any, &[]), join(any, &[])];
    until(any, "a whole cluster again", is_whole);
    runtime().block_on(async {
        let client = connect(others[0].address).await;
        check_all(&client, |number, value| {
            value == Some(&format!("one {number}"))
        })
        .await;
        put_all(&client, "two").await;
    });
    stop(others.into_iter().chain([third]));
}

/// After a restart, no member remembers the reports of the former leaders. Only the replicas themselves know their voters.
#[test]
#[ignore = "full tier"]
fn partitions_are_recovered_when_half_of_the_servers_return_after_a_crash_of_all() {
    let root = directory("half-return");
    let start = |address: &str, more: &[&str]| {
        let path = root.join(address);
        let own = ["--listen", address, "--data-dir", path.to_str().unwrap()];
        Server::start(&[&["--cluster", "--dead-secs", "10"], &own[..], more].concat())
    };
    let first = start(&exclusive_address(), &["--bootstrap", "--replicas", "2"]);
    let seed = first.address.to_string();
    let joining = |_| start(&exclusive_address(), &["--join", &seed]);
    let mut servers: Vec<Server> = (0..5).map(joining).collect();
    let any = first.address;
    servers.push(first);
    until(any, "servers with their shares", |status| {
        is_whole(status) && status.servers.iter().all(|server| server.holds > 4)
    });
    order(any, OperatorRequest::PauseMoves);
    runtime().block_on(async { put_all(&connect(any).await, "one").await });
    until_replicated(any);
    let before = until(any, "a whole cluster", is_whole);
    let voters = before.directory.members.iter();
    let voters = voters.filter(|member| member.role == MemberRole::Voter);
    let returning: BTreeSet<u64> = voters.map(|member| member.id).take(3).collect();
    let survivors_of = |partition: u32| -> Vec<u64> {
        let members = before.partitions[partition as usize].group.members.iter();
        let ids = members.map(|member| member.id);
        ids.filter(|id| returning.contains(id)).collect()
    };
    servers.into_iter().for_each(kill);

    let servers: Vec<Server> = std::thread::scope(|scope| {
        let records = before.servers.iter();
        let records = records.filter(|server| returning.contains(&server.id));
        let starting: Vec<_> = records
            .map(|server| scope.spawn(|| start(&server.address, &[])))
            .collect();
        starting.into_iter().map(|it| it.join().unwrap()).collect()
    });
    let any = servers[0].address;
    order(any, OperatorRequest::ResumeMoves);
    let expected: Vec<u32> = (0..16).filter(|it| survivors_of(*it).len() < 2).collect();
    for server in &servers {
        until(server.address, "the lost partitions", |status| {
            let mut others = status.servers.iter().filter(|it| !it.is_heard());
            others.all(|it| it.state == ServerState::Gone) && lost(status) == expected
        });
    }
    for &partition in &expected {
        let survivor = survivors_of(partition).pop();
        let empty = *returning.iter().find(|id| Some(**id) != survivor).unwrap();
        for server in servers.iter().filter(|_| survivor.is_some()) {
            let reason = refusal(server.address, reset(partition, empty));
            assert!(reason.contains("what is left"), "{reason}");
        }
        order(any, reset(partition, survivor.unwrap_or(empty)));
    }
    let after = until(any, "a whole cluster of three", is_whole);
    runtime().block_on(async {
        let client = connect(any).await;
        let map = PartitionMap::fixed(after.partitions.len() as u32, 1).unwrap();
        check_all(&client, |number, value| {
            let partition = map.partition_of(&key(number));
            let is_left = !survivors_of(partition).is_empty();
            value == is_left.then(|| format!("one {number}")).as_deref()
        })
        .await;
    });
}

fn stop(servers: impl IntoIterator<Item = Server>) {
    for server in servers {
        let (status, _, complaints) = server.stop();
        assert!(status.success(), "{status}: {complaints}");
    }
}
