//! The fault schedule of a cluster, drawn from the seed. At all times a majority of the voters runs and has lost no state.

use std::time::Duration;

use tokio::time::sleep;

use super::sim_cluster::SimCluster;
use crate::transport::memory::Faults;

/// Number of faults in one run.
const STEPS: u64 = 8;

/// Runs a schedule to its end.
pub(super) async fn play(world: &SimCluster) -> Result<(), String> {
    world
        .until("a first leader", || world.leader().is_some())
        .await?;
    for _ in 0..STEPS {
        sleep(Duration::from_millis(100 + world.draw(1_000))).await;
        match world.draw(9) {
            0 => world.network.set_faults(bad(world)),
            1 => world.network.set_faults(Faults::default()),
            2 => world.network.mend(),
            3 => isolate(world, world.pick(&world.ids())),
            4 => one_way(world),
            5 => {
                if let Some(leader) = world.leader() {
                    isolate(world, leader.id);
                }
            }
            6 => hand_over(world).await,
            7 => {
                let member = world.pick(&world.ids());
                world.network.mend();
                world.leave_and_return(member).await?;
                world.admit(member).await?;
            }
            _ => replace(world).await?,
        }
    }
    sleep(Duration::from_millis(500)).await;
    Ok(())
}

/// Returns the faults of a bad network. Damaged messages are rare enough that a snapshot transfer succeeds: it restarts if
/// one chunk arrives damaged three times in a row.
fn bad(world: &SimCluster) -> Faults {
    Faults {
        lost: world.draw(15) as f64 / 100.0,
        repeated: world.draw(15) as f64 / 100.0,
        damaged: world.draw(10) as f64 / 100.0,
        delay_min: Duration::from_micros(200),
        delay_max: Duration::from_micros(300 + world.draw(25_000)),
    }
}

/// Cuts a node off from all others, in both directions.
fn isolate(world: &SimCluster, node: u64) {
    world.network.mend();
    for other in world.ids() {
        world.network.set_cut(node, other, true);
        world.network.set_cut(other, node, true);
    }
}

/// Cuts one direction between two nodes, or all links from one node.
fn one_way(world: &SimCluster) {
    world.network.mend();
    let (from, to) = (world.pick(&world.ids()), world.pick(&world.ids()));
    for other in world.ids() {
        if from == to || other == to {
            world.network.set_cut(from, other, true);
        }
    }
}

async fn hand_over(world: &SimCluster) {
    let to = world.pick(&world.ids());
    if let Some(leader) = world.leader() {
        // This may fail: the leader may be cut off, or transfer leadership to itself.
        let _outcome = leader.handle.transfer(to, Duration::from_secs(1)).await;
    }
}

/// Kills a random node, and replaces it in the group by a new one.
async fn replace(world: &SimCluster) -> Result<(), String> {
    world.network.mend();
    let dead = world.pick(&world.ids());
    world.kill(dead).await;
    sleep(Duration::from_millis(world.draw(800))).await;
    let new = world.start(None).await?;
    world.admit(new).await
}
