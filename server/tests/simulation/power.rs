//! Faults of machines with disks: power losses, and disks that fail or are full.

use std::rc::Rc;
use std::time::Duration;

use batchkv_simulation::disk::{Faulty, Trouble};
use batchkv_simulation::{below, net, up_to};
use tokio::time::sleep;

use crate::sim_cluster::{SimCluster, disk, has_weak_syncs, join_all};

/// Upper bound on the time between the restarts of two machines.
const BOOT_TIME_MAX: Duration = Duration::from_secs(4);

/// Injects one fault of a disk, or a power loss.
pub(crate) async fn befall(world: &Rc<SimCluster>, machine: usize) -> Result<(), String> {
    match below(3) {
        0 => disk_fault(world, machine),
        _ => lose_power(world, machine).await?,
    }
    Ok(())
}

/// Makes one of the next calls to a disk fail. Its server then ends, or waits for space.
fn disk_fault(world: &SimCluster, machine: usize) {
    let trouble = [Trouble::Error, Trouble::Full][below(2) as usize];
    let call = 1 + below(30);
    world.log(format!(
        "machine {machine}: {trouble:?} of the disk at call {call}"
    ));
    if let Ok(disk) = Faulty::take(&disk(machine)) {
        disk.plan(call, trouble);
    }
}

/// Ends one or several processes, sometimes all, usually with the loss of their unsynced data. Then restarts them as
/// the same members. If acknowledged writes may be lost, no other fault follows until the cluster is whole.
async fn lose_power(world: &Rc<SimCluster>, machine: usize) -> Result<(), String> {
    world.forget_outages().await;
    let are_all = below(3) == 0;
    let mut killed = Vec::new();
    for other in 0..world.machines.len() {
        let is_hit = are_all || other == machine || below(4) == 0;
        if is_hit && world.kill(other).await.is_some() {
            killed.push(other);
        }
    }
    let lost_since = world.may_have_lost();
    if let Some(since) = lost_since {
        world.log(format!("writes may be lost since {since:?}"));
        world.book.borrow_mut().end_era(since);
    }
    sleep(up_to(Duration::from_millis(1500))).await;
    net::mend();
    // A server that was replaced meanwhile can join only when others are running.
    let start = |machine| {
        world.spawn(async move |world| {
            // The data of a server that returns late may have been lost by its group already.
            if has_weak_syncs() {
                sleep(up_to(BOOT_TIME_MAX)).await;
            }
            world.join(machine).await
        })
    };
    let started = join_all(killed.into_iter().map(start).collect()).await?;
    started.into_iter().collect::<Result<(), _>>()?;
    if lost_since.is_some() {
        world.mend();
        let what = "a whole cluster after a loss of power";
        world.until(what, SimCluster::is_whole).await?;
        world.forget_outages().await;
        world.book.borrow_mut().begin_era();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::{connect, partition, put_until, read_until};
    use crate::final_state::audit;
    use crate::network::cut_off;
    use crate::sim_cluster::{Setup, run_in};
    use batchkv_journal::SyncPolicy;
    use batchkv_simulation::mutant::Mutant;

    const SETUP: Setup = Setup {
        machines: Some(3),
        sync: Some(SyncPolicy::None),
        replicas: 3,
        has_memory_limits: false,
    };
    /// Number of seeds. Only some of them meet the conditions of a scenario.
    const SEEDS: u64 = 24;

    /// The outcomes of the seeds in which a scenario was possible.
    fn each_seed(
        mutant: Option<Mutant>,
        live: impl AsyncFn(&Rc<SimCluster>) -> Result<bool, String>,
    ) -> Vec<(u64, Result<(), String>)> {
        let run = |seed| {
            let mut is_possible = true;
            let run = run_in(seed, mutant, SETUP, async |world| {
                is_possible = live(world).await?;
                Ok(())
            });
            is_possible.then_some((seed, run.outcome))
        };
        let runs: Vec<_> = (0..SEEDS).filter_map(run).collect();
        assert!(runs.len() > 3, "{runs:?}");
        runs
    }

    fn outages(machine: usize) -> u64 {
        Faulty::take(&disk(machine)).map_or(0, |disk| disk.outages())
    }

    /// All servers end at once. One machine keeps its power, and returns after the others have continued without it.
    async fn one_is_ahead(world: &Rc<SimCluster>) -> Result<bool, String> {
        world.found().await?;
        let client = connect(world).await;
        // The servers' gossip is synced meanwhile, and with it all earlier writes.
        sleep(Duration::from_secs(3)).await;
        for value in 0..20 {
            put_until(&client, b"key", value).await?;
        }
        for machine in 0..3 {
            world.kill(machine).await;
        }
        let has_power = |machine: &usize| outages(*machine) == 0;
        let ahead: Vec<usize> = (0..3).filter(has_power).collect();
        let [ahead] = ahead[..] else {
            return Ok(false);
        };
        let others = (0..3).filter(|machine| *machine != ahead);
        let start = |machine| world.spawn(async move |world| world.join(machine).await);
        for started in join_all(others.map(start).collect()).await? {
            started?;
        }
        for value in 100..103 {
            put_until(&client, b"key", value).await?;
        }
        world.join(ahead).await?;
        world.until("a whole cluster", SimCluster::is_whole).await?;
        for partition in 0..crate::sim_cluster::PARTITIONS {
            let are_equal =
                async |world: &SimCluster| crate::final_state::are_equal(world, partition).await;
            world.until("equal replicas", are_equal).await?;
        }
        world.book.borrow_mut().close()?;
        Ok(true)
    }

    #[test]
    fn a_replica_that_has_what_its_group_lost_is_copied_to_anew() {
        let runs = each_seed(None, one_is_ahead);
        assert!(runs.iter().all(|(_, outcome)| outcome.is_ok()), "{runs:#?}");
    }

    #[test]
    fn a_replica_that_goes_on_with_what_its_group_lost_is_caught() {
        let runs = each_seed(Some(Mutant::DivergedReplica), one_is_ahead);
        assert!(runs.iter().any(|(_, outcome)| outcome.is_err()));
    }

    /// Two of three servers have a write. One of them loses its power, and the other is cut off.
    async fn one_forgets(world: &Rc<SimCluster>) -> Result<bool, String> {
        world.found().await?;
        let client = connect(world).await;
        let partition = partition(b"key");
        put_until(&client, b"key", 1).await?;
        let (leader, status) = world.leader(partition).ok_or("nobody leads")?;
        let leader = leader.member.id();
        let mut others = status.voters().filter(|id| *id != leader);
        let (forgetful, late) = others.next().zip(others.next()).ok_or("too few")?;
        let (machine, _) = world.server(forgetful).ok_or("it has ended")?;
        cut_off(world, late);
        for value in 2..9 {
            put_until(&client, b"key", value).await?;
        }
        if world.leader(partition).map(|(it, _)| it.member.id()) != Some(leader) {
            return Ok(false);
        }
        cut_off(world, leader);
        world.kill(machine).await;
        if outages(machine) == 0 {
            return Ok(false);
        }
        world.join(machine).await?;
        sleep(Duration::from_secs(6)).await;
        world.mend();
        world.until("a whole cluster", SimCluster::is_whole).await?;
        match read_until(&client, b"key").await? {
            Some(8) => audit(world).await.map(|()| true),
            found => Err(format!(
                "{found:?} in the place of 8, which was acknowledged"
            )),
        }
    }

    #[test]
    fn one_that_may_have_forgotten_a_write_elects_nobody_who_lacks_it() {
        let runs = each_seed(None, one_forgets);
        assert!(runs.iter().all(|(_, outcome)| outcome.is_ok()), "{runs:#?}");
    }

    #[test]
    fn one_that_votes_on_what_it_has_forgotten_is_caught() {
        let runs = each_seed(Some(Mutant::ForgetfulVoter), one_forgets);
        assert!(runs.iter().any(|(_, outcome)| outcome.is_err()));
    }

    /// One of three servers never returns. The others must continue, although one of them may have lost writes.
    async fn one_is_dead_for_good(world: &Rc<SimCluster>) -> Result<bool, String> {
        world.found().await?;
        let client = connect(world).await;
        put_until(&client, b"key", 1).await?;
        world.kill(0).await;
        world.kill(1).await;
        world.join(1).await?;
        let put = put_until(&client, b"key", 2);
        let served = tokio::time::timeout(Duration::from_secs(50), put).await;
        served.map_err(|_| "nobody is elected".to_owned())??;
        Ok(true)
    }

    #[test]
    fn one_that_is_dead_for_good_holds_nobody_back_for_ever() {
        let runs = each_seed(None, one_is_dead_for_good);
        assert!(runs.iter().all(|(_, outcome)| outcome.is_ok()), "{runs:#?}");
    }
}
