//! Weaker and stronger guarantees than the default: reads from any replica, acknowledgements by one replica or by all.

use std::process::Command;
use std::time::{Duration, Instant};

use crate::common::cluster::{
    KEYS, bootstrap, check_all, connect, is_whole, join, key, kill, options, put_all, until,
};
use crate::common::running::runtime;
use crate::common::{self, Answered, Peer, Server, TIMEOUT};
use batchkv_client::{Batch, Client, Options, Outcome, Reads};
use batchkv_protocol::frame::{self, Kind};
use batchkv_protocol::operator::ClusterStatus;
use batchkv_protocol::{
    Ack, Answer, AnswerFrame, Freshness, GroupOptions, Key, Operation, Ownership, PartitionMap,
    Refusal, RequestWriter, SendBuffer,
};

/// Three servers, each with a replica of every partition.
fn three() -> ([Server; 3], ClusterStatus) {
    let first = bootstrap("3");
    let (second, third) = (join(first.address, &[]), join(first.address, &[]));
    let whole = until(first.address, "a whole cluster", is_whole);
    ([first, second, third], whole)
}

fn any() -> Options {
    Options {
        reads: Reads::Any,
        ..options()
    }
}

async fn connect_with(server: &Server, options: Options) -> Client {
    let seeds = [server.address.to_string()];
    Client::connect(&seeds, options).await.unwrap()
}

async fn connect_any(server: &Server) -> Client {
    connect_with(server, any()).await
}

/// Gets all keys until each get is answered. Returns their values, and the longest time since a replica last heard its
/// leader.
async fn get_all(client: &Client) -> (Vec<Option<String>>, Duration) {
    let end = Instant::now() + TIMEOUT;
    let mut values = vec![None; KEYS as usize];
    let mut heard = Duration::ZERO;
    let mut left: Vec<u32> = (0..KEYS).collect();
    while !left.is_empty() {
        assert!(Instant::now() < end, "{left:?} are never answered");
        let mut batch = Batch::new();
        for number in &left {
            batch.get(&key(*number)).unwrap();
        }
        let answers = client.execute(batch).await;
        let mut again = Vec::new();
        for (place, number) in left.iter().enumerate() {
            let value = match answers.get(place).unwrap() {
                Outcome::Value(value) => Some(std::str::from_utf8(value).unwrap().to_owned()),
                Outcome::Missing => None,
                _ => {
                    again.push(*number);
                    continue;
                }
            };
            let freshness = answers.freshness(place).expect("how fresh it is");
            heard = heard.max(freshness.heard);
            values[*number as usize] = value;
        }
        left = again;
    }
    (values, heard)
}

#[test]
#[ignore = "full tier"]
fn reads_of_any_replica_see_own_writes_never_go_back_and_need_no_leader() {
    let ([first, second, third], _) = three();
    runtime().block_on(async {
        let client = connect_any(&second).await;
        for round in 0..10 {
            put_all(&client, &format!("{round}")).await;
            // The client reads each key from one replica after the other.
            for _ in 0..3 {
                let (values, _) = get_all(&client).await;
                for (number, value) in values.iter().enumerate() {
                    assert_eq!(value.as_deref(), Some(&*format!("{round} {number}")));
                }
            }
        }
        kill(first);
        put_all(&client, "after").await;
        let (values, _) = get_all(&client).await;
        assert!({ values.iter() }.all(|value| value.as_ref().unwrap().starts_with("after")));
    });

    // One of three servers is left, so no partition has a leader.
    until(third.address, "members that lack nothing", |status| {
        let mut groups = status.partitions.iter().map(|partition| &partition.group);
        groups.all(|group| {
            let member = |id| group.members.iter().find(|member| member.id == id);
            group.leader.is_some_and(|id| id != 1)
                && [2, 3].map(|id| member(id).and_then(|member| member.behind)) == [Some(0); 2]
        })
    });
    kill(second);
    runtime().block_on(async {
        let client = connect_any(&third).await;
        let end = Instant::now() + TIMEOUT;
        loop {
            let (values, heard) = get_all(&client).await;
            assert!({ values.iter() }.all(Option::is_some));
            // The answers report a longer silence than a live leader ever causes.
            if heard > Duration::from_secs(2) {
                break;
            }
            assert!(Instant::now() < end, "{heard:?}");
        }
    });
}

/// Asks any replica for a key's value, as a client that has seen `entry`.
fn ask(
    peer: &mut Peer,
    owned: Ownership,
    partition: u32,
    entry: u64,
) -> (Option<Freshness>, Answered) {
    let options = GroupOptions {
        any: Some(entry),
        ..GroupOptions::default()
    };
    let map = PartitionMap::fixed(16, 1).unwrap();
    let key = (0..)
        .map(key)
        .find(|key| map.partition_of(key) == partition);
    let key = key.unwrap();
    let get = Operation::Get {
        key: Key::from(&*key),
    };
    let mut out = SendBuffer::default();
    let mut writer = RequestWriter::begin(&mut out, 1);
    let epoch = owned.epoch;
    assert!(writer.begin_group((partition, epoch), &options, get.bytes()));
    assert!(writer.operation(partition, epoch, get));
    writer.finish(true);
    peer.send(out.pending());
    loop {
        let body = peer.receive().expect("an answer");
        if frame::kind(&body).unwrap() != Kind::Answer {
            continue;
        }
        let mut frame = AnswerFrame::parse(&body).unwrap();
        frame.next_piece().unwrap().expect("a piece");
        let answer = frame.next_answer().unwrap().expect("an answer");
        return (frame.freshness, common::own(answer));
    }
}

/// Asks server `number` as clients that have seen an old entry and ones that it does not have. An answer that does not fit
/// `status` is an error: another member may lead by now.
fn redirects(
    status: &ClusterStatus,
    partition: u32,
    (number, server): (u64, &Server),
) -> Result<(), Answered> {
    // The first entry is in every partition's log. The second will not be for long, and the third belongs to a later
    // incarnation.
    let (seen, later, incarnation) = (1, 1 << 30, 1 << 40);
    let group = &status.partitions[partition as usize].group;
    let epoch = group.term;
    let mut peer = Peer::greeted(server.address);
    let owned = Ownership { owner: 0, epoch };
    let (freshness, answer) = ask(&mut peer, owned, partition, seen);
    if !matches!(answer, Answered::Value(_)) {
        return Err(answer);
    }
    assert!(freshness.unwrap().entry >= seen);
    for missed in [later, incarnation] {
        let (_, answer) = ask(&mut peer, owned, partition, missed);
        assert!(!matches!(answer, Answered::Value(_)), "{answer:?}");
        let is_sent_away = match &answer {
            Answered::Other(Answer::WrongOwner(known)) => known.epoch >= epoch,
            Answered::Other(Answer::Refused(Refusal::NoLeader)) => group.leader == Some(number),
            _ => false,
        };
        if !is_sent_away {
            return Err(answer);
        }
    }
    Ok(())
}

#[test]
#[ignore = "full tier"]
fn a_replica_behind_the_client_redirects_it_to_the_leader() {
    let ([first, second, third], _) = three();
    runtime().block_on(async { put_all(&connect_any(&first).await, "one").await });
    for partition in [0, 7] {
        for member in (1_u64..).zip([&first, &second, &third]) {
            let end = Instant::now() + TIMEOUT;
            loop {
                let whole = until(first.address, "a whole cluster", is_whole);
                match redirects(&whole, partition, member) {
                    Ok(()) => break,
                    Err(answer) => assert!(Instant::now() < end, "{answer:?}"),
                }
            }
        }
    }
}

fn signal(server: &Server, name: &str) {
    let pid = server.pid().to_string();
    let sent = Command::new("kill").args([name, &pid]).status();
    assert!(sent.unwrap().success());
}

/// Suspends a server's process, and returns when it is suspended.
fn pause(server: &Server) {
    signal(server, "-STOP");
    let stat = format!("/proc/{}/stat", server.pid());
    let end = Instant::now() + TIMEOUT;
    loop {
        let stat = std::fs::read_to_string(&stat).unwrap();
        let (_, state) = stat.rsplit_once(") ").unwrap();
        if state.starts_with('T') {
            return;
        }
        assert!(Instant::now() < end, "{state}");
    }
}

fn resume(server: &Server) {
    signal(server, "-CONT");
}

fn all_keys(value: &str) -> Batch {
    let mut batch = Batch::new();
    for number in 0..KEYS {
        let value = format!("{value} {number}");
        batch.put(&key(number), value.as_bytes()).unwrap();
    }
    batch
}

#[test]
#[ignore = "full tier"]
fn ack_all_waits_for_a_stopped_replica() {
    let ([first, second, third], _) = three();
    runtime().block_on(async {
        let options = Options {
            ack: Ack::All,
            deadline: Duration::from_secs(3),
            ..options()
        };
        let client = connect_with(&second, options).await;
        put_all(&client, "one").await;
        pause(&third);
        let answers = client.execute(all_keys("two")).await;
        assert!(answers.iter().all(|outcome| outcome != Outcome::Stored));
        assert!(answers.iter().any(|outcome| outcome == Outcome::Unknown));
        resume(&third);
        put_all(&client, "three").await;
        let reader = connect(first.address).await;
        check_all(&reader, |number, value| {
            value == Some(&format!("three {number}"))
        })
        .await;
    });
}

#[test]
#[ignore = "full tier"]
fn ack_leader_answers_before_replication() {
    let ([first, second, third], _) = three();
    let options = Options {
        ack: Ack::Leader,
        deadline: Duration::from_millis(500),
        ..options()
    };
    runtime().block_on(async {
        let client = connect_with(&first, options).await;
        put_all(&client, "one").await;
        let end = Instant::now() + TIMEOUT;
        loop {
            // A leader without followers steps down after a while. On a busy machine that may happen before the
            // client's writes.
            until(first.address, "a whole cluster", is_whole);
            pause(&second);
            pause(&third);
            let puts = client.execute(all_keys("two")).await;
            let mut batch = Batch::new();
            for number in 0..KEYS {
                batch.delete(&key(number)).unwrap();
            }
            let deletes = client.execute(batch).await;
            resume(&second);
            resume(&third);
            let is_deleted = |outcome| matches!(outcome, Outcome::Deleted { .. });
            assert!(!deletes.iter().any(is_deleted), "{deletes:?}");
            if puts.iter().any(|outcome| outcome == Outcome::Stored) {
                break;
            }
            assert!(Instant::now() < end, "never acknowledged: {puts:?}");
        }
        put_all(&client, "three").await;
        let reader = connect(second.address).await;
        check_all(&reader, |_, value| {
            value.is_none_or(|value| {
                ["one", "two", "three"].contains(&value.split(' ').next().unwrap())
            })
        })
        .await;
    });
}
