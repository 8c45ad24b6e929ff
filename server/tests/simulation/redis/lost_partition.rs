//! A partition without a majority, beside a healthy one.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::deployment::{Deployment, Features};
use super::wire::{Reply, command};
use crate::clients::partition;
use crate::sim_cluster::{SimCluster, join_all};

const HEALTHY: u32 = 0;
const LOST: u32 = 1;

fn voting_machines(world: &SimCluster, partition: u32) -> Vec<usize> {
    let (_, status) = world.leader(partition).unwrap();
    status
        .voters()
        .map(|id| world.server(id).unwrap().0)
        .collect()
}

/// A pipeline of commands that a member forwards, and whose answers may have values.
fn requests(of: u32, count: usize) -> String {
    let keys = (0..).map(|number: u32| number.to_string());
    let keys = keys.filter(|key| partition(key.as_bytes()) == of);
    keys.take(count)
        .map(|key| command(&["GETDEL", &key]))
        .collect()
}

#[test]
fn requests_for_a_lost_partition_delay_no_others() {
    let features = Features {
        members: 4,
        ..Features::default()
    };
    let run = Deployment::run(0, features, async |store| {
        let world = &store.world;
        sleep(Duration::from_secs(10)).await;
        let healthy = voting_machines(world, HEALTHY);
        let mut lost = voting_machines(world, LOST);
        lost.sort_by_key(|machine| healthy.contains(machine));
        world.kill(lost[0]).await;
        world.kill(lost[1]).await;
        let survivor = lost[2];
        sleep(Duration::from_secs(3)).await;

        let wait = |_| {
            let store = Rc::clone(store);
            tokio::task::spawn_local(async move {
                store
                    .send(survivor, &requests(LOST, 64), Duration::ZERO)
                    .await
            })
        };
        let waiting = (0..40).map(wait).collect();
        sleep(Duration::from_secs(1)).await;
        let began = Instant::now();
        let reply = store
            .send(survivor, &requests(HEALTHY, 1), Duration::ZERO)
            .await;
        assert_eq!(reply, Some(Reply::Nil));
        assert!(began.elapsed() < Duration::from_secs(1));
        for reply in join_all(waiting).await? {
            let Some(Reply::Error(text)) = reply else {
                panic!("{reply:?} is no error")
            };
            assert!(
                text.contains("connection refused") || text.contains("the partition is busy"),
                "{text}"
            );
        }
        Ok(())
    });
    assert_eq!(run.outcome, Ok(()));
}
