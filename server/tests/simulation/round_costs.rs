//! The entries and polls that the library's callers cost, and whom they wait for. All times are those of the simulated clock.

use std::rc::Rc;
use std::time::Duration;

use batchkv_client::{Batch, Client};
use batchkv_simulation::end_stalls;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::clients::connect;
use crate::member_clients::{holds, key_of};
use crate::network::cut_off;
use crate::sim_cluster::{PARTITIONS, SimCluster};

const CALLERS: u32 = 64;
const CALLS: u64 = 20;

/// The entries of all partitions.
async fn entries(world: &SimCluster) -> u64 {
    // The counters of a status are published every 50 ms.
    sleep(Duration::from_millis(100)).await;
    let last = |partition| world.leader(partition).unwrap().1.last;
    (0..PARTITIONS).map(last).sum()
}

/// A client that has its connections and sessions.
async fn warm_client(world: &SimCluster) -> Client {
    let client = connect(world).await;
    for partition in 0..PARTITIONS {
        client.put(key_of(partition), b"").await.unwrap();
        client.get(key_of(partition)).await.unwrap();
    }
    client
}

async fn put_in_each_partition(client: &Client) {
    let mut batch = Batch::new();
    for partition in 0..PARTITIONS {
        batch.put(&key_of(partition), b"").unwrap();
    }
    assert!(client.execute(batch).await.lost().is_none());
}

#[test]
fn concurrent_puts_and_batches_share_their_entries() {
    holds(async |world: &Rc<SimCluster>| {
        let client = warm_client(world).await;
        for is_single in [true, false] {
            let before = entries(world).await;
            let mut callers = JoinSet::new();
            for caller in 0..CALLERS {
                let client = client.clone();
                callers.spawn(async move {
                    // Callers that begin together would stay together without waves.
                    sleep(Duration::from_millis((caller / PARTITIONS).into())).await;
                    for _ in 0..CALLS {
                        if is_single {
                            client.put(key_of(caller % PARTITIONS), b"").await.unwrap();
                        } else {
                            put_in_each_partition(&client).await;
                        }
                    }
                });
            }
            callers.join_all().await;
            let cost = entries(world).await - before;
            let entries_of_full_waves = CALLS * u64::from(PARTITIONS);
            // Without waves, single puts cost more than twice that.
            assert!(cost <= entries_of_full_waves * 7 / 4, "{cost} entries");
        }
    });
}

#[test]
fn a_lone_get_polls_one_follower() {
    holds(async |world: &Rc<SimCluster>| {
        let client = warm_client(world).await;
        let (leader, _) = world.leader(0).unwrap();
        let before = leader.member.poller().polls();
        for _ in 0..CALLS {
            client.get(key_of(0)).await.unwrap();
        }
        assert_eq!(leader.member.poller().polls() - before, CALLS);
    });
}

#[test]
fn a_silent_follower_fails_no_get() {
    holds(async |world: &Rc<SimCluster>| {
        end_stalls();
        let client = warm_client(world).await;
        let leader = world.leader(0).unwrap().0.member.id();
        for follower in world.ids().into_iter().filter(|id| *id != leader) {
            world.mend();
            // The poll that the last cut has lost times out after 450 ms. Until then that follower gets no other.
            sleep(Duration::from_millis(550)).await;
            cut_off(world, follower);
            let began = Instant::now();
            client.get(key_of(0)).await.unwrap();
            assert!(
                began.elapsed() < Duration::from_millis(20),
                "{:?}",
                began.elapsed()
            );
        }
    });
}

#[test]
fn puts_to_a_silent_leader_delay_no_put_of_another_partition() {
    holds(async |world: &Rc<SimCluster>| {
        end_stalls();
        let client = warm_client(world).await;
        let slowest_put = async |crowd: &mut JoinSet<_>, crowd_size| {
            let mut slowest = Duration::ZERO;
            for _ in 0..5 {
                for _ in 0..crowd_size {
                    let client = client.clone();
                    crowd.spawn(async move { client.put(key_of(0), b"").await });
                }
                tokio::task::yield_now().await;
                let began = Instant::now();
                client.put(key_of(1), b"").await.unwrap();
                slowest = slowest.max(began.elapsed());
            }
            slowest
        };
        let mut crowd = JoinSet::new();
        let alone = slowest_put(&mut crowd, 0).await;
        cut_off(world, world.leader(0).unwrap().0.member.id());
        let first = client.clone();
        crowd.spawn(async move { first.put(key_of(0), b"").await });
        sleep(Duration::from_millis(110)).await;
        assert_eq!(slowest_put(&mut crowd, 10).await, alone);
        assert!(crowd.try_join_next().is_none());
    });
}
