//! Members that return or are replaced in a store at its limits. They must be whole after at most two snapshots of each partition,
//! and a bounded number of written bytes.

use std::rc::Rc;
use std::time::Duration;

use batchkv_client::{Batch, Client, Outcome};
use batchkv_journal::{Directory as _, SyncPolicy};
use batchkv_protocol::{PartitionMap, Refusal};
use batchkv_simulation::below;
use batchkv_simulation::budget_mutant::{self, BudgetMutant};
use batchkv_simulation::disk::Faulty;
use tokio::time::sleep;

use crate::clients::connect;
use crate::final_state::are_equal;
use crate::sim_cluster::{REPLICAS, Setup, SimCluster, disk, run_in};
use crate::{assert_kept, chosen};

const VALUE: [u8; 1000] = [7; 1000];
/// A key, a value, and the manual's 32 bytes.
const RECORD_BYTES: u64 = 8 + VALUE.len() as u64 + 32;
const RECORDS: u64 = 200;
/// The manual's 512 MiB, for the simulation's segments and checkpoints.
const FIXED_BYTES: u64 = 96 << 10;
const FORMULA_BYTES: u64 = 5 * RECORDS * RECORD_BYTES + FIXED_BYTES;
/// The machine whose member must catch up.
const VICTIM: usize = 2;

/// The resource that limits the records of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bound {
    /// [`RECORDS`] records, on disks of exactly the manual's size.
    Formula,
    FullDisks,
    /// Full disks, with all records in one partition.
    SkewedDisks,
    FullMemory,
}

fn disk_of(machine: usize) -> Faulty {
    Faulty::take(&disk(machine)).unwrap()
}

/// Puts a record, or deletes it. Returns `false` if a full store refuses that.
async fn write(client: &Client, key: u64, value: Option<&[u8]>) -> bool {
    loop {
        let mut batch = Batch::new();
        match value {
            Some(value) => batch.put(&key.to_le_bytes(), value).unwrap(),
            None => batch.delete(&key.to_le_bytes()).unwrap(),
        };
        match client.execute(batch).await.get(0) {
            Some(Outcome::Stored | Outcome::Deleted { .. }) => return true,
            Some(Outcome::Refused(Refusal::DiskFull | Refusal::OutOfMemory)) => return false,
            _ => sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Fills the store, ends the victim, and writes all records again. Returns their number.
async fn leave_behind(world: &Rc<SimCluster>, bound: Bound) -> Result<u64, String> {
    let capacity_bytes = match bound {
        Bound::FullDisks | Bound::SkewedDisks => (400 << 10) + below(400 << 10),
        Bound::Formula | Bound::FullMemory => FORMULA_BYTES,
    };
    (0..3).for_each(|machine| disk_of(machine).set_capacity(Some(capacity_bytes)));
    world.limit_bytes.set(|_| RECORDS * RECORD_BYTES);
    world.found().await?;
    let client = connect(world).await;
    let partitioning = PartitionMap::fixed(world.partitions.get(), 1)
        .unwrap()
        .partitioning();
    let is_used =
        |key: &u64| bound != Bound::SkewedDisks || partitioning.of(&key.to_le_bytes()) == 0;
    let mut records = 0;
    for key in (0..).filter(is_used) {
        let is_complete = bound == Bound::Formula && records == RECORDS;
        if is_complete || !write(&client, key, Some(&VALUE)).await {
            break;
        }
        records += 1;
    }
    assert!(records == RECORDS || bound != Bound::Formula, "{records}");
    world.until("a whole cluster", SimCluster::is_whole).await?;
    world.end_process(VICTIM).await;
    for key in (0..).filter(is_used).take(records as usize) {
        // A full store refuses overwrites.
        assert!(write(&client, key, None).await);
        let is_stored = write(&client, key, Some(&VALUE)).await;
        assert!(is_stored || bound != Bound::Formula);
    }
    // The bounds are for an idle cluster. A leader may still be offering a snapshot from before the last writes.
    sleep(Duration::from_secs(20)).await;
    Ok(records)
}

/// Waits for equal replicas, and checks the victim's writes since it had `written_bytes`.
async fn await_catch_up(
    world: &SimCluster,
    records: u64,
    written_bytes: u64,
) -> Result<(), String> {
    world.until("a whole cluster", SimCluster::is_whole).await?;
    for partition in 0..world.partitions.get() {
        let are_equal = async |world: &SimCluster| are_equal(world, partition).await;
        world.until("equal replicas", are_equal).await?;
    }
    check_bounds(world, records, written_bytes)?;
    world.book.borrow_mut().close()
}

fn check_bounds(world: &SimCluster, records: u64, bytes_before: u64) -> Result<(), String> {
    match (
        check_snapshots(world),
        check_writes(world, records, bytes_before),
    ) {
        (Err(snapshots), Err(writes)) => Err(format!("{snapshots}, and {writes}")),
        (snapshots, writes) => snapshots.and(writes),
    }
}

fn check_snapshots(world: &SimCluster) -> Result<(), String> {
    let victim = world.machines[VICTIM].server.borrow().clone();
    let received = victim.unwrap().member.snapshot_partitions();
    assert!(
        !received.is_empty(),
        "the member has received no snapshot, so this scenario tests nothing"
    );
    for partition in 0..world.partitions.get() {
        let count = received.iter().filter(|it| **it == partition).count();
        if count > 2 {
            return Err(format!(
                "the member has received partition {partition} {count} times"
            ));
        }
    }
    Ok(())
}

fn check_writes(world: &SimCluster, records: u64, bytes_before: u64) -> Result<(), String> {
    // Each partition may arrive twice, and a checkpoint may follow each arrival. Two more checkpoints may free disk space.
    let writes_per_record = 2 + 2 * u64::from(world.partitions.get()) + 2;
    let bytes = disk_of(VICTIM).written_bytes() - bytes_before;
    if bytes > writes_per_record * records * RECORD_BYTES + FIXED_BYTES {
        return Err(format!(
            "the member has written {bytes} bytes for {records} records"
        ));
    }
    Ok(())
}

fn run(bound: Bound, live: impl AsyncFn(&Rc<SimCluster>) -> Result<(), String>) {
    for seed in chosen(0..4) {
        let setup = Setup {
            machines: Some(3),
            sync: Some([SyncPolicy::Always, SyncPolicy::None][seed as usize / 2 % 2]),
            replicas: REPLICAS,
            has_memory_limits: bound == Bound::FullMemory,
        };
        let run = run_in(seed, None, setup, async |world| {
            world.partitions.set([1, 4][seed as usize % 2]);
            live(world).await
        });
        assert_kept(seed, run);
    }
}

fn run_with_each_bound(is_replaced: bool) {
    for bound in [
        Bound::Formula,
        Bound::FullDisks,
        Bound::SkewedDisks,
        Bound::FullMemory,
    ] {
        run(bound, async |world| {
            let records = leave_behind(world, bound).await?;
            let disk = disk_of(VICTIM);
            for name in disk.list().unwrap().iter().filter(|_| is_replaced) {
                disk.remove(name).unwrap();
            }
            let written_bytes = disk.written_bytes();
            world.join(VICTIM).await?;
            let caught_up = await_catch_up(world, records, written_bytes).await;
            caught_up.map_err(|fault| format!("{bound:?}: {fault}"))
        });
    }
}

#[test]
fn a_member_that_returns_catches_up() {
    run_with_each_bound(false);
}

#[test]
fn a_new_member_of_the_same_size_replaces_another() {
    run_with_each_bound(true);
}

async fn return_to_a_disk_that_is_too_small(world: &Rc<SimCluster>) -> Result<(), String> {
    world.partitions.set(1);
    let records = leave_behind(world, Bound::Formula).await?;
    let disk = disk_of(VICTIM);
    // It holds two checkpoints, but no snapshot beside them.
    disk.set_capacity(Some(records * RECORD_BYTES * 29 / 10));
    let written_bytes = disk.written_bytes();
    world.join(VICTIM).await?;
    sleep(Duration::from_secs(100)).await;
    check_bounds(world, records, written_bytes)?;
    for (_, server) in world.servers() {
        let said = server.member.service().waiting_snapshots().concat();
        assert!(said.contains("enlarge the disk"), "{said}");
    }
    disk.set_capacity(Some(FORMULA_BYTES));
    await_catch_up(world, records, written_bytes).await
}

#[test]
fn a_member_without_space_for_a_snapshot_says_so_and_waits_for_space() {
    run(Bound::Formula, return_to_a_disk_that_is_too_small);
}

#[test]
#[should_panic(expected = "times, and the member has written")]
fn a_snapshot_that_repeats_in_vain_is_caught() {
    run(Bound::Formula, async |world| {
        budget_mutant::choose(Some(BudgetMutant::SnapshotRepeats));
        return_to_a_disk_that_is_too_small(world).await
    });
}
