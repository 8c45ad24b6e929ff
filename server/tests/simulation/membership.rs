//! Operators' requests during the simulation: transfers of leadership, and drains. Further tests restart servers one
//! after the other, request more replicas than there are servers, and remove members that return later.

use std::rc::Rc;
use std::time::Duration;

use batchkv_client::{Batch, Outcome};
use batchkv_protocol::operator::{MemberRole, OperatorRequest, ServerState, ServerStatus};
use batchkv_simulation::{below, up_to};
use tokio::time::sleep;

use crate::chosen;
use crate::clients;
use crate::final_state::{self, audit};
use crate::sim_cluster::{PARTITIONS, REPLICAS, SimCluster, join_all, run_as};

/// Sends one request of an operator.
pub(crate) async fn befall(world: &SimCluster, machine: usize) {
    // The directory accepts a drain while it counts a server that has just died. Without a spare machine that drain cannot end.
    let has_spare_machine = world.machines.len() > world.replicas.get().max(REPLICAS) as usize;
    match below(2) {
        0 if has_spare_machine => drain(world, machine).await,
        _ => transfer_leaderships(world).await,
    }
}

async fn transfer_leaderships(world: &SimCluster) {
    let partition = below(u64::from(PARTITIONS)) as u32;
    let all = world.ids();
    let to = all[below(all.len() as u64) as usize];
    if let Some((server, _)) = world.leader(partition) {
        // The transfer may fail: the leader may be cut off, or be the target itself.
        let request = OperatorRequest::Transfer { partition, to };
        let answer = server.member.operate(request).await;
        world.log(format!("partition {partition} to {to}: {answer:?}"));
    }
}

/// Drains a server: all its replicas move to others, then it ends and returns as a new one. If a server is already
/// draining, the drain is cancelled instead, and that server gets replicas again.
///
/// Only one server drains at a time. If too few servers remain, the directory has two voters, and neither may be lost.
async fn drain(world: &SimCluster, machine: usize) {
    let server = world.machines[machine].server.borrow().clone();
    let status = world.directory().await;
    let (Some(server), Some(status)) = (server, status) else {
        return;
    };
    let is_draining = |it: &&ServerStatus| it.state == ServerState::Draining;
    let order = match status.servers.iter().find(is_draining) {
        Some(draining) => OperatorRequest::Undrain {
            server: draining.id,
        },
        None => OperatorRequest::Drain {
            server: server.member.id(),
        },
    };
    world.order(order).await;
}

/// Runs a cluster of three with clients for some seeds, with and without disks. Then checks the clients' history.
fn each_seed(live: impl AsyncFn(&Rc<SimCluster>) -> Result<(), String>) {
    for seed in chosen(0..6) {
        for has_disks in [false, true] {
            let run = run_as(
                seed,
                None,
                (Some(3), has_disks),
                async |world: &Rc<SimCluster>| {
                    world.found().await?;
                    let clients = clients::start(world);
                    live(world).await?;
                    world.ended.set(true);
                    join_all(clients).await?;
                    world.until("a whole cluster", SimCluster::is_whole).await?;
                    audit(world).await?;
                    world.book.borrow_mut().close()
                },
            );
            let last: Vec<_> = run.log.iter().rev().take(30).rev().collect();
            assert_eq!(
                run.outcome,
                Ok(()),
                "seed {seed}, disks {has_disks}: {last:#?}"
            );
        }
    }
}

async fn is_ready(world: &SimCluster, machine: usize) -> bool {
    let server = world.machines[machine].server.borrow().clone();
    server.is_some_and(|server| server.member.is_ready())
}

/// The groups that lost their majority when a server ended just now.
async fn lost(world: &SimCluster) -> Vec<String> {
    let live = world.ids();
    let is_lost = |voters: &[u64]| {
        let left = voters.iter().filter(|id| live.contains(id)).count();
        2 * left <= voters.len()
    };
    let mut lost = Vec::new();
    for partition in 0..PARTITIONS {
        let servers = world.servers().into_iter();
        let known = servers.filter_map(|(_, server)| {
            let group = server.member.groups().of(partition)?;
            Some(group.status())
        });
        let newest = known.max_by_key(|status| (status.term, status.last));
        let voters: Vec<u64> = newest.iter().flat_map(|status| status.voters()).collect();
        if is_lost(&voters) {
            lost.push(format!("partition {partition} of {voters:?}"));
        }
    }
    for (_, server) in world.servers() {
        let members = { world.status(&server).await }.map(|status| status.directory.members);
        let members = members.unwrap_or_default().into_iter();
        let voters = members.filter(|it| it.role == MemberRole::Voter);
        let voters: Vec<u64> = voters.map(|voter| voter.id).collect();
        if is_lost(&voters) {
            lost.push(format!("the directory of {voters:?}"));
        }
    }
    lost
}

#[test]
fn servers_restarted_by_readiness_alone_never_take_a_majority() {
    each_seed(async |world| {
        for round in 0..5 {
            let replicas = 3 + below(3) as u32;
            let order = OperatorRequest::SetReplicas { replicas };
            let is_taken = async |world: &SimCluster| world.order(order).await;
            world.until("an order of replicas", is_taken).await?;
            world.replicas.set(replicas);
            let machine = round % world.machines.len();
            let server = world.machines[machine].server.borrow().clone();
            if let (Some(server), 0) = (server, below(2)) {
                server.member.transfer_leaderships().await;
            }
            world.kill(machine).await;
            let lost = lost(world).await;
            if !lost.is_empty() {
                return Err(format!("the end of machine {machine} took {lost:?}"));
            }
            sleep(up_to(Duration::from_secs(5))).await;
            world.join(machine).await?;
            let is_ready = async |world: &SimCluster| is_ready(world, machine).await;
            world.until("a server that is ready", is_ready).await?;
        }
        Ok(())
    });
}

#[test]
fn a_removed_member_leaves_all_groups_and_is_taken_in_again_when_it_comes_back() {
    each_seed(async |world| {
        let Some((_, server)) = world.kill(2).await else {
            return Err("it did not run".to_owned());
        };
        let remove = OperatorRequest::Remove {
            server,
            accept_data_loss: false,
        };
        let is_taken = async |world: &SimCluster| world.order(remove).await;
        world.until("an order to remove it", is_taken).await?;
        let is_out = async |world: &SimCluster| world.is_whole().await;
        world.until("a cluster of two", is_out).await?;
        world.join(2).await?;
        let is_in = async |world: &SimCluster| world.ids().len() == 3 && world.is_whole().await;
        world.until("a cluster of three", is_in).await
    });
}

/// All servers lose their power, and only one returns. All entries on its disk must be restored. That includes the
/// last ones, although the server never learned that they were committed.
#[test]
fn a_partition_that_is_reset_has_all_that_its_server_had_on_disk() {
    for seed in chosen(0..6) {
        let run = run_as(
            seed,
            None,
            (Some(3), true),
            async |world: &Rc<SimCluster>| {
                world.found().await?;
                let client = clients::connect(world).await;
                let key = |number: u32| format!("last {number}").into_bytes();
                for number in 0..8 {
                    let mut batch = Batch::new();
                    batch.put(&key(number), b"there").unwrap();
                    let answers = client.execute(batch).await;
                    assert_eq!(answers.get(0), Some(Outcome::Stored));
                }
                for partition in 0..PARTITIONS {
                    let are_equal = async |world: &SimCluster| {
                        world.is_whole().await && final_state::are_equal(world, partition).await
                    };
                    world.until("equal logs", are_equal).await?;
                }
                for machine in 0..3 {
                    world.kill(machine).await;
                }
                world.join(0).await?;
                let from = world.ids()[0];
                let accept_data_loss = true;
                let recover = OperatorRequest::RecoverDirectory { accept_data_loss };
                let is_done = async |world: &SimCluster| world.order(recover).await;
                world.until("a directory that is led", is_done).await?;
                for partition in 0..PARTITIONS {
                    let reset = OperatorRequest::ResetPartition {
                        partition,
                        from,
                        accept_data_loss,
                    };
                    let is_done = async |world: &SimCluster| world.order(reset).await;
                    world.until("a partition that is reset", is_done).await?;
                }
                let client = clients::connect(world).await;
                for number in 0..8 {
                    let mut batch = Batch::new();
                    batch.get(&key(number)).unwrap();
                    let answers = client.execute(batch).await;
                    assert_eq!(answers.get(0), Some(Outcome::Value(b"there")), "{number}");
                }
                Ok(())
            },
        );
        assert_eq!(run.outcome, Ok(()), "seed {seed}");
    }
}
