//! The bytes in each server's logs and on its disk, throughout a schedule of faults under steady overwrites.
//! [`full_store`](crate::full_store) checks the records.

use std::rc::Rc;
use std::time::Duration;

use batchkv_client::Batch;
use batchkv_journal::SyncPolicy;
use batchkv_simulation::below;
use batchkv_simulation::budget_mutant::{self, BudgetMutant};
use batchkv_simulation::disk::Faulty;
use tokio::time::sleep;

use crate::clients::connect;
use crate::sim_cluster::{PARTITIONS, REPLICAS, Run, Setup, SimCluster, disk, join_all, run_in};
use crate::{assert_kept, chosen, fault_schedule};

const RECORDS: u64 = 60;
const VALUE: [u8; 300] = [7; 300];
/// An entry has one put.
const ENTRY_BYTES: u64 = 600;
/// One and a half pools, and the entry in each log that makes it too long.
const APPLIED_BYTES_MAX: u64 = (6 << 10) + PARTITIONS as u64 * ENTRY_BYTES;
/// The manual's formula. Its 512 MiB shrink with the simulation's segments and checkpoints.
const DISK_BYTES_MAX: u64 = 5 * RECORDS * VALUE.len() as u64 + (96 << 10);
const PAUSE: Duration = Duration::from_millis(10);

fn check(world: &SimCluster) -> Result<(), String> {
    for (machine, server) in world.servers() {
        let groups = (0..PARTITIONS).filter_map(|partition| server.member.groups().of(partition));
        let applied_bytes = groups.map(|group| group.status()).map(|status| {
            let unapplied_bytes = status.last.saturating_sub(status.applied) * ENTRY_BYTES;
            (status.log_bytes as u64).saturating_sub(unapplied_bytes)
        });
        let file_bytes = Faulty::take(&disk(machine)).map_or(0, |disk| disk.peak_bytes());
        for (name, bytes, max) in [
            ("logs", applied_bytes.sum(), APPLIED_BYTES_MAX),
            ("files", file_bytes, DISK_BYTES_MAX),
        ] {
            if bytes > max {
                return Err(format!(
                    "the {name} of machine {machine} have {bytes} of {max} bytes"
                ));
            }
        }
    }
    Ok(())
}

async fn watch(world: Rc<SimCluster>) -> Result<(), String> {
    while !world.ended.get() {
        check(&world)?;
        sleep(PAUSE).await;
    }
    Ok(())
}

async fn overwrite(world: Rc<SimCluster>) -> Result<(), String> {
    let client = connect(&world).await;
    while !world.ended.get() {
        let mut batch = Batch::new();
        batch.put(&below(RECORDS).to_le_bytes(), &VALUE).unwrap();
        client.execute(batch).await;
        sleep(PAUSE).await;
    }
    Ok(())
}

fn run(seed: u64, mutant: Option<BudgetMutant>) -> Run {
    let setup = Setup {
        machines: None,
        sync: (!seed.is_multiple_of(3)).then_some(SyncPolicy::Always),
        replicas: REPLICAS,
        has_memory_limits: true,
    };
    run_in(seed, None, setup, async |world| {
        budget_mutant::choose(mutant);
        world.found().await?;
        let tasks = vec![world.spawn(watch), world.spawn(overwrite)];
        fault_schedule::play(world).await?;
        world.mend();
        world.until("a whole cluster", SimCluster::is_whole).await?;
        world.ended.set(true);
        join_all(tasks).await?.into_iter().collect()
    })
}

#[test]
fn seeds_keep_every_promise() {
    for seed in chosen(0..200) {
        assert_kept(seed, run(seed, None));
    }
}

#[test]
fn a_log_outside_its_pool_is_caught() {
    let mut faults =
        (0..20).filter_map(|seed| run(seed, Some(BudgetMutant::LogPoolIgnored)).outcome.err());
    assert!(faults.any(|fault| fault.contains("the logs of")));
}
