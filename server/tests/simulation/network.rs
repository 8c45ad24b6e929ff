//! Faults of the network: loss, delay, and cuts between servers, or between servers and clients.

use std::time::Duration;

use batchkv_consensus::transport::memory::Faults;
use batchkv_simulation::net::{self, Way};
use batchkv_simulation::{below, up_to};

use crate::sim_cluster::{PARTITIONS, SimCluster};

/// Injects one fault of the network, or ends all of them.
pub(crate) fn befall(world: &SimCluster, machine: usize) {
    let address = world.machines[machine].address.get();
    match below(9) {
        0 => {
            let faults = bad();
            world.log(format!("peers: {faults:?}"));
            world.network.set_faults(faults);
        }
        1 => {
            let delay = up_to(Duration::from_millis(60));
            world.log(format!("clients: up to {delay:?}"));
            net::set_delay(delay);
        }
        2 => {
            world.log("mended".to_owned());
            world.mend();
        }
        3 => isolate(world, machine),
        4 => one_way(world, machine),
        5 => isolate_leader(world),
        6 | 7 => {
            world.log(format!("machine {machine}: connections break"));
            net::break_all(address);
        }
        _ => {
            let ways = [(true, true), (true, false), (false, true)][below(3) as usize];
            world.log(format!("machine {machine}: clients are cut off {ways:?}"));
            net::set_cut(address, Way::In, ways.0);
            net::set_cut(address, Way::Out, ways.1);
        }
    }
}

fn bad() -> Faults {
    Faults {
        lost: below(12) as f64 / 100.0,
        repeated: below(15) as f64 / 100.0,
        damaged: below(30) as f64 / 100.0,
        delay_min: Duration::from_micros(200),
        delay_max: Duration::from_micros(300 + below(25_000)),
    }
}

/// Cuts a machine off from all others in both directions. Clients may still reach it.
fn isolate(world: &SimCluster, machine: usize) {
    if let Some(server) = &*world.machines[machine].server.borrow() {
        cut_off(world, server.member.id());
    }
}

fn isolate_leader(world: &SimCluster) {
    if let Some((server, _)) = world.leader(below(u64::from(PARTITIONS)) as u32) {
        cut_off(world, server.member.id());
    }
}

/// Cuts a server off from all others in both directions.
pub(crate) fn cut_off(world: &SimCluster, id: u64) {
    world.log(format!("server {id} is cut off"));
    world.network.mend();
    for other in world.ids() {
        world.network.set_cut(id, other, true);
        world.network.set_cut(other, id, true);
    }
}

/// Cuts one direction between two machines, or everything that one machine sends.
fn one_way(world: &SimCluster, machine: usize) {
    world.network.mend();
    let all = world.ids();
    let from = all[machine % all.len()];
    let to = all[below(all.len() as u64) as usize];
    world.log(format!("one way is cut: {from} to {to}"));
    for other in all {
        if from == to || other == to {
            world.network.set_cut(from, other, true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::{connect, partition, put_until};
    use crate::sim_cluster::{Setup, run_in};
    use batchkv_simulation::mutant::Mutant;
    use std::rc::Rc;

    const SETUP: Setup = Setup {
        machines: Some(5),
        sync: None,
        replicas: 5,
        has_memory_limits: false,
    };

    /// The old leader reaches only one of three servers that reach each other. The fifth server is cut off.
    async fn leader_of_two(world: &Rc<SimCluster>) -> Result<(), String> {
        world.found().await?;
        let client = connect(world).await;
        put_until(&client, b"key", 1).await?;
        let (leader, status) = { world.leader(partition(b"key")) }.ok_or("nobody leads")?;
        let leader = leader.member.id();
        let others: Vec<u64> = status.voters().filter(|id| *id != leader).collect();
        let cut = |one, other| {
            world.network.set_cut(one, other, true);
            world.network.set_cut(other, one, true);
        };
        cut_off(world, others[0]);
        cut(leader, others[1]);
        cut(leader, others[2]);
        let put = put_until(&client, b"key", 2);
        let served = tokio::time::timeout(Duration::from_secs(15), put).await;
        served.map_err(|_| "those who reach each other elect nobody".to_owned())?
    }

    #[test]
    fn three_of_five_elect_a_leader_though_one_of_them_hears_the_old_one() {
        for seed in 0..8 {
            let run = run_in(seed, None, SETUP, leader_of_two);
            assert_eq!(run.outcome, Ok(()), "seed {seed}");
        }
    }

    #[test]
    fn a_leader_without_a_majority_that_goes_on_is_caught() {
        let run = |seed| run_in(seed, Some(Mutant::LoneLeader), SETUP, leader_of_two);
        assert!((0..8).any(|seed| run(seed).outcome.is_err()));
    }
}
