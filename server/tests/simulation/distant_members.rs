//! Members with the longest round trip that the manual allows.

use std::rc::Rc;
use std::time::Duration;

use batchkv_client::{Batch, Client, Outcome};
use batchkv_consensus::transport::memory::Faults;
use tokio::time::{Instant, sleep};

use crate::clients::connect;
use crate::sim_cluster::{PARTITIONS, SimCluster, run_as};
use crate::{assert_kept, chosen};

const ROUND_TRIP: Duration = Duration::from_millis(300);
/// The default of `--dead-secs`. A new server is silent until it has the directory, which takes about ten round trips.
const DEFAULT_DEAD_TIME: Duration = Duration::from_secs(5);
/// The cluster may move leaderships for this long after its members have changed.
const BALANCING_TIME: Duration = Duration::from_secs(10);
const WATCHED_TIME: Duration = Duration::from_secs(12);

fn terms(world: &SimCluster) -> Vec<Option<u64>> {
    let term = |partition| world.leader(partition).map(|(_, status)| status.term);
    (0..PARTITIONS).map(term).collect()
}

async fn put_and_get(client: &Client, number: u64) {
    let bytes = number.to_le_bytes();
    let mut put = Batch::new();
    put.put(&bytes, &bytes).unwrap();
    assert_eq!(client.execute(put).await.get(0), Some(Outcome::Stored));
    let mut get = Batch::new();
    get.get(&bytes).unwrap();
    assert_eq!(
        client.execute(get).await.get(0),
        Some(Outcome::Value(&bytes))
    );
}

/// Checks that no partition has an election while it is idle, nor while it serves a client.
async fn assert_stable(world: &SimCluster) {
    let has_leaders = async |world: &SimCluster| !terms(world).contains(&None);
    world.until("leaders", has_leaders).await.unwrap();
    world.log("all partitions have leaders".to_owned());
    sleep(BALANCING_TIME).await;
    let before = terms(world);
    sleep(WATCHED_TIME).await;
    assert_eq!(terms(world), before, "idle");
    let client = connect(world).await;
    let began = Instant::now();
    let mut pairs = 0;
    while began.elapsed() < WATCHED_TIME {
        put_and_get(&client, pairs).await;
        pairs += 1;
    }
    world.log(format!("{pairs} puts and gets"));
    assert_eq!(terms(world), before, "under load");
    assert!(pairs >= 6, "{pairs}");
}

async fn live(world: &Rc<SimCluster>) -> Result<(), String> {
    world.network.set_faults(Faults {
        delay_min: ROUND_TRIP / 2,
        delay_max: ROUND_TRIP / 2 + Duration::from_millis(5),
        ..Faults::default()
    });
    world.dead_after.set(DEFAULT_DEAD_TIME);
    world.found().await?;
    assert_stable(world).await;
    let leader = world.leader(0).unwrap().0.member.id();
    let machine = world.server(leader).unwrap().0;
    world.end_process(machine).await;
    assert_stable(world).await;
    world.join(machine).await?;
    world.until("a whole cluster", SimCluster::is_whole).await
}

#[test]
fn distant_members_keep_their_leaders_and_replace_a_dead_one() {
    for seed in chosen(0..4) {
        assert_kept(seed, run_as(seed, None, (Some(3), seed % 2 == 0), live));
    }
}
