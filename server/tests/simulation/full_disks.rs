//! Members whose disks are small, or are filled by others.

use std::rc::Rc;
use std::time::Duration;

use batchkv_client::{Batch, Client, Outcome};
use batchkv_journal::SyncPolicy;
use batchkv_protocol::Refusal;
use batchkv_simulation::budget_mutant::{self, BudgetMutant};
use batchkv_simulation::disk::Faulty;
use batchkv_simulation::{below, up_to};
use tokio::time::sleep;

use crate::clients::{self, connect};
use crate::sim_cluster::{PARTITIONS, REPLICAS, Setup, SimCluster, disk, join_all, run_in};
use crate::{assert_kept, chosen, final_state, network};

const VALUE: [u8; 1000] = [7; 1000];

fn disk_of(machine: usize) -> Faulty {
    Faulty::take(&disk(machine)).unwrap()
}

fn run(live: impl AsyncFn(&Rc<SimCluster>) -> Result<(), String>) {
    for seed in chosen(0..4) {
        let setup = Setup {
            machines: Some(3),
            sync: Some([SyncPolicy::Always, SyncPolicy::None][seed as usize % 2]),
            replicas: REPLICAS,
            has_memory_limits: false,
        };
        assert_kept(seed, run_in(seed, None, setup, &live));
    }
}

/// Puts a record, or deletes it. Returns `false` if a full disk refuses that.
async fn write(client: &Client, key: u64, value: Option<&[u8]>) -> bool {
    // An outcome may be unknown while a disk is running full.
    for _ in 0..3 {
        let mut batch = Batch::new();
        match value {
            Some(value) => batch.put(&key.to_le_bytes(), value).unwrap(),
            None => batch.delete(&key.to_le_bytes()).unwrap(),
        };
        match client.execute(batch).await.get(0) {
            Some(Outcome::Stored | Outcome::Deleted { .. }) => return true,
            Some(Outcome::Refused(Refusal::DiskFull)) => return false,
            other => assert_eq!(other, Some(Outcome::Unknown), "key {key}"),
        }
    }
    panic!("the writes of key {key} get no answer");
}

#[test]
fn overwrites_keep_the_formula_for_the_disk() {
    const WRITERS: u64 = 4;
    const RECORDS: u64 = 100;
    /// The manual's 512 MiB, for the simulation's segments and checkpoints.
    const FIXED_BYTES: u64 = 96 << 10;
    run(async |world| {
        world.found().await?;
        let writer = |_| {
            world.spawn(async |world| {
                let client = connect(&world).await;
                for _ in 0..3 * RECORDS {
                    assert!(write(&client, below(RECORDS), Some(&VALUE)).await);
                }
            })
        };
        join_all((0..WRITERS).map(writer).collect()).await?;
        let peaks = [0, 1, 2].map(|machine| disk_of(machine).peak_bytes());
        let formula = 5 * RECORDS * VALUE.len() as u64 + FIXED_BYTES;
        assert!(peaks.iter().all(|peak| *peak <= formula), "{peaks:?}");
        Ok(())
    });
}

async fn fill_the_disk_of_a_leader(world: &Rc<SimCluster>) -> Result<(), String> {
    world.found().await?;
    let client = connect(world).await;
    let sick = world.leader(0).unwrap().0;
    let id = sick.member.id();
    let disk = disk_of(world.server(id).unwrap().0);
    disk.set_capacity(Some(0));
    for key in 0..100 {
        assert!(write(&client, key, Some(&VALUE)).await);
    }
    sleep(Duration::from_secs(1)).await;
    for partition in 0..PARTITIONS {
        let (leader, status) = world.leader(partition).unwrap();
        assert_ne!(leader.member.id(), id);
        assert!(sick.member.groups().of(partition).unwrap().status().last < status.last);
    }
    for (_, server) in world.servers() {
        assert_eq!(server.member.full_disks(), [id]);
        assert_eq!(server.member.is_ready(), server.member.id() != id);
    }
    disk.set_capacity(None);
    let has_returned = async |world: &SimCluster| sick.member.is_ready() && world.is_whole().await;
    world.until("a whole cluster", has_returned).await
}

#[test]
fn a_member_with_a_full_disk_steps_aside_until_it_has_space() {
    run(fill_the_disk_of_a_leader);
}

#[test]
#[should_panic(expected = "Refused(Busy)")]
fn a_full_member_that_stays_is_caught() {
    run(async |world| {
        budget_mutant::choose(Some(BudgetMutant::FullMemberStays));
        fill_the_disk_of_a_leader(world).await
    });
}

async fn fill_all_disks_with_records(world: &Rc<SimCluster>) -> Result<(), String> {
    // The smallest misses puts, and then deletes.
    for (machine, kib) in [300 + below(100), 400, 400 + below(100)]
        .into_iter()
        .enumerate()
    {
        disk_of(machine).set_capacity(Some(kib << 10));
    }
    world.found().await?;
    let client = connect(world).await;
    let mut records = 0;
    while write(&client, records, Some(&VALUE)).await {
        records += 1;
    }
    assert!(records > 80, "{records}");
    // A checkpoint may still free space for a few puts.
    let answers = loop {
        let key = records.to_le_bytes();
        let mut mixed = Batch::new();
        mixed.delete(&key).unwrap();
        mixed.put(&key, &VALUE).unwrap();
        mixed.get(&key).unwrap();
        let answers = client.execute(mixed).await;
        if answers.get(1) != Some(Outcome::Stored) {
            break answers;
        }
        records += 1;
    };
    let expected = [
        Outcome::Deleted { existed: false },
        Outcome::Refused(Refusal::DiskFull),
        Outcome::Missing,
    ];
    assert_eq!(
        [0, 1, 2].map(|at| answers.get(at)),
        expected.map(Some),
        "the disks refuse more than puts"
    );
    for key in 0..records {
        assert!(
            write(&client, key, None).await,
            "the disks refuse more than puts"
        );
    }
    world
        .until("free disk space", async |_| {
            write(&client, 0, Some(&VALUE)).await
        })
        .await?;
    world.until("a whole cluster", SimCluster::is_whole).await?;
    assert_eq!(
        [0, 1, 2].map(|machine| disk_of(machine).overflows()),
        [0; 3]
    );
    Ok(())
}

#[test]
fn disks_that_are_full_of_records_take_deletes_and_never_overflow() {
    run(fill_all_disks_with_records);
}

#[test]
#[should_panic(expected = "the disks refuse more than puts")]
fn a_log_in_the_space_of_the_checkpoint_is_caught() {
    run(async |world| {
        budget_mutant::choose(Some(BudgetMutant::NoSpaceForCheckpoint));
        fill_all_disks_with_records(world).await
    });
}

#[test]
fn disks_that_fill_and_empty_break_no_promise() {
    run(async |world| {
        world.found().await?;
        let clients = clients::start(world);
        for _ in 0..8 {
            sleep(up_to(Duration::from_millis(1200))).await;
            let machine = below(3) as usize;
            match below(4) {
                0 => network::befall(world, machine),
                1 => disk_of(machine).set_capacity(None),
                _ => disk_of(machine).set_capacity(Some(below(100 << 10))),
            }
        }
        world.mend();
        world.ended.set(true);
        join_all(clients).await?;
        let has_space = async |world: &SimCluster| {
            world
                .servers()
                .iter()
                .all(|(_, it)| it.member.full_disks().is_empty())
        };
        world.until("free disk space", has_space).await?;
        world.until("a whole cluster", SimCluster::is_whole).await?;
        final_state::audit(world).await?;
        world.book.borrow_mut().close()
    });
}
