//! Servers that find each other at the first start, or after a long absence, at any addresses.

use std::rc::Rc;
use std::time::Duration;

use batchkv_cluster::node::JoinMode;
use batchkv_protocol::operator::{ClusterStatus, MemberRole};
use batchkv_simulation::{net, up_to};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::chosen;
use crate::sim_cluster::{PARTITIONS, REPLICAS, SimCluster, join_all, run_as};

/// Runs `live` with this many seeds. Each run must succeed.
fn all(
    seeds: u64,
    machines: u8,
    has_disks: Option<bool>,
    live: impl AsyncFn(&Rc<SimCluster>) -> Result<(), String>,
) {
    for seed in chosen(0..seeds) {
        let has_disks = has_disks.unwrap_or(seed % 2 == 1);
        let run = run_as(seed, None, (Some(machines), has_disks), async |world| {
            live(world).await
        });
        assert_eq!(run.outcome, Ok(()), "seed {seed}: {:#?}", run.log);
    }
}

/// This is the situation behind a headless service of Kubernetes, where the servers' addresses appear one after the
/// other.
#[test]
fn one_name_that_leads_to_all_servers_gives_one_cluster() {
    all(30, 4, None, async |world| {
        world.publish();
        let published: Rc<std::cell::RefCell<Vec<_>>> = Rc::default();
        let start = |number: usize| {
            let published = Rc::clone(&published);
            world.spawn(async move |world| {
                sleep(up_to(Duration::from_millis(600))).await;
                let publish = async {
                    sleep(up_to(Duration::from_millis(600))).await;
                    published
                        .borrow_mut()
                        .push(world.machines[number].address.get().ip());
                    net::set_name("peers", published.borrow().clone());
                    Ok(())
                };
                let entry = JoinMode::BootstrapOrJoin {
                    seeds: vec!["peers:7000".to_owned()],
                    partitions: PARTITIONS,
                    replicas: REPLICAS,
                };
                let (started, published) = tokio::join!(world.start(number, entry), publish);
                started.and(published)
            })
        };
        let started = join_all((0..4).map(start).collect()).await?;
        started.into_iter().collect::<Result<(), String>>()?;
        world.until("one whole cluster", SimCluster::is_whole).await
    });
}

/// Starts all servers at once.
fn start_all(world: &Rc<SimCluster>) -> Vec<JoinHandle<Result<(), String>>> {
    world.publish();
    let start = |number| world.spawn(async move |world| world.join(number).await);
    (0..world.machines.len()).map(start).collect()
}

#[test]
fn servers_that_all_answered_begin_with_all_voters_and_survive_the_founders_death() {
    for machines in [3, 5] {
        all(10, machines, None, async |world| {
            let _starting = start_all(world);
            let deadline = Instant::now() + Duration::from_secs(5);
            loop {
                let leaders = (0..PARTITIONS).filter_map(|partition| world.leader(partition));
                let groups: Vec<_> = leaders.map(|(_, status)| status).collect();
                for status in &groups {
                    assert!(status.voters().count() >= REPLICAS as usize, "{status:?}");
                }
                if groups.iter().filter(|it| it.applied > 0).count() == PARTITIONS as usize {
                    break;
                }
                assert!(Instant::now() < deadline, "the founder waits for nobody");
                sleep(Duration::from_millis(1)).await;
            }
            let (founder, _) = world.server(1).ok_or("the founder runs")?;
            world.kill(founder).await;
            let is_led = async |world: &SimCluster| {
                (0..PARTITIONS).all(|partition| world.leader(partition).is_some())
                    && world.directory().await.is_some()
            };
            world.until("leaders without the founder", is_led).await
        });
    }
}

#[test]
fn a_founder_continues_without_a_server_that_answered_and_died() {
    all(20, 4, None, async |world| {
        let _starting = start_all(world);
        while world.server(2).is_none() {
            sleep(Duration::from_millis(1)).await;
        }
        sleep(up_to(Duration::from_millis(600))).await;
        let (cofounder, _) = world.server(2).ok_or("it runs")?;
        // The change to three voters may still be under way.
        let has_three = |status: ClusterStatus| {
            let members = status.directory.members.iter();
            members.filter(|it| it.role == MemberRole::Voter).count() == 3
        };
        while !world.directory().await.is_some_and(has_three) {
            sleep(Duration::from_millis(1)).await;
        }
        world.kill(cofounder).await;
        let is_whole =
            async |world: &SimCluster| world.servers().len() == 3 && world.is_whole().await;
        world.until("a whole cluster of three", is_whole).await
    });
}

#[test]
fn a_server_that_was_replaced_while_it_was_away_joins_in_the_same_start() {
    all(30, 4, Some(true), async |world| {
        world.found().await?;
        let (_, old) = world.kill(1).await.ok_or("it runs")?;
        world.relocate(1);
        let is_replaced = async |world: &SimCluster| {
            let status = world.directory().await;
            world.is_whole().await
                && status.is_some_and(|status| status.servers.iter().all(|it| it.id != old))
        };
        world.until("a cluster without it", is_replaced).await?;
        world.join(1).await?;
        let (_, new) = world.servers().swap_remove(1);
        assert!(new.member.id() > old, "it is a new server");
        world.until("four servers", SimCluster::is_whole).await?;
        assert!(!new.is_lost.get(), "nobody has to start it again");
        Ok(())
    });
}

/// Name servers of Kubernetes may give out a pod's old address for 30 s.
#[test]
fn a_server_whose_name_leads_to_its_old_address_gets_no_leadership_and_is_not_ready() {
    let settle = || sleep(Duration::from_secs(2));
    all(6, 3, Some(true), async |world| {
        world.found().await?;
        world.kill(0).await;
        settle().await;
        world.move_address(0);
        world.join(0).await?;
        world.until("all three", SimCluster::is_whole).await?;
        let [moved, one, other] = [0, 1, 2].map(|at| world.servers().swap_remove(at).1);
        let led = || {
            let leaders = (0..PARTITIONS).filter_map(|partition| world.leader(partition));
            leaders.filter(|(it, _)| Rc::ptr_eq(it, &moved)).count()
        };
        one.member.transfer_leaderships().await;
        settle().await;
        assert_eq!((led(), moved.member.is_ready()), (0, false));

        world.publish();
        settle().await;
        other.member.transfer_leaderships().await;
        settle().await;
        assert_eq!(
            (led(), moved.member.is_ready()),
            (PARTITIONS as usize, true)
        );
        Ok(())
    });
}
