//! A replica that cannot apply a committed entry stops. It votes again when it can apply the entry.

use std::time::Instant;

use crate::common::TIMEOUT;
use crate::common::cluster::{bootstrap, connect, is_whole, join, key, until};
use crate::common::running::runtime;
use batchkv_client::{Batch, Client, Outcome};
use batchkv_protocol::PartitionMap;
use batchkv_protocol::operator::{ClusterStatus, MemberRole};

const VALUE_BYTES: usize = 100_000;
/// Number of values that exceed the memory of the partition's smallest replica.
const VALUES: usize = 600;
const SMALL: &str = "30MB";

/// Repeats the operation that `add` makes for each key until the server has acknowledged it.
async fn each(client: &Client, keys: &[Vec<u8>], add: impl Fn(&mut Batch, &[u8])) {
    let end = Instant::now() + TIMEOUT;
    for keys in keys.chunks(10) {
        let mut left = keys.to_vec();
        while !left.is_empty() {
            assert!(
                Instant::now() < end,
                "{} are never acknowledged",
                left.len()
            );
            let mut batch = Batch::new();
            left.iter().for_each(|key| add(&mut batch, key));
            let answers = client.execute(batch).await;
            let mut outcomes = answers.iter();
            left.retain(|_| {
                let outcome = outcomes.next().unwrap();
                !matches!(outcome, Outcome::Stored | Outcome::Deleted { .. })
            });
        }
    }
}

fn role(status: &ClusterStatus, partition: usize, server: u64) -> Option<MemberRole> {
    let members = status.partitions[partition].group.members.iter();
    { members }
        .find(|member| member.id == server)
        .map(|member| member.role)
}

#[test]
#[ignore = "full tier"]
fn a_replica_without_room_stops_and_is_copied_to_again_when_there_is_room() {
    let first = bootstrap("3");
    let _second = join(first.address, &[]);
    let third = join(first.address, &["--max-memory", SMALL]);
    let whole = until(first.address, "a whole cluster", is_whole);
    let small = whole.servers.iter();
    let small = { small }
        .find(|server| server.address == third.address.to_string())
        .unwrap()
        .id;
    let is_led_elsewhere = |number: &usize| whole.partitions[*number].group.leader != Some(small);
    let partition = (0..16).find(is_led_elsewhere).unwrap();
    let map = PartitionMap::fixed(16, 1).unwrap();
    let keys = (0..).map(key);
    let keys = keys.filter(|key| map.partition_of(&key[..]) as usize == partition);
    let keys: Vec<Vec<u8>> = keys.take(VALUES).collect();

    runtime().block_on(async {
        let client = connect(first.address).await;
        each(&client, &keys, |batch, key| {
            batch.put(key, &[7; VALUE_BYTES]).unwrap();
        })
        .await;
        until(first.address, "a replica that votes no more", |status| {
            status.missing > 0 && role(status, partition, small) != Some(MemberRole::Voter)
        });
        // The other replicas continue without it.
        let mut batch = Batch::new();
        batch.get(&keys[0]).unwrap();
        let answers = client.execute(batch).await;
        assert_eq!(answers.get(0), Some(Outcome::Value(&[7; VALUE_BYTES])));
        each(&client, &keys, |batch, key| {
            batch.delete(key).unwrap();
        })
        .await;
    });
    let whole = until(first.address, "a whole cluster", is_whole);
    assert_eq!(role(&whole, partition, small), Some(MemberRole::Voter));
}
