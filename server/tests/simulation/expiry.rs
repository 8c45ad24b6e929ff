//! Scenarios of expiry: its cost in log entries, wrong clocks, new leaders, restarts and snapshots.

use std::rc::Rc;
use std::time::Duration;

use batchkv_client::{Client, Expiry, Returns, Update};
use batchkv_simulation::clock;
use batchkv_simulation::mutant::Mutant;
use batchkv_store::Engine;
use tokio::time::sleep;

use crate::chosen;
use crate::clients::{connect, partition};
use crate::clocks::HOUR_MILLIS;
use crate::final_state::are_equal;
use crate::record_model::RecordModel;
use crate::sim_cluster::{PARTITIONS, SimCluster, join_all, run_as};
use crate::updates::KeyUser;

const SEEDS: u64 = 4;
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

trait Scenario: AsyncFn(&Rc<SimCluster>, &Client) -> Result<(), String> {}
impl<F: AsyncFn(&Rc<SimCluster>, &Client) -> Result<(), String>> Scenario for F {}

/// Runs a scenario on three servers, which have disks in every other seed.
fn run(seed: u64, mutant: Option<Mutant>, scenario: &impl Scenario) -> Result<(), String> {
    let run = run_as(seed, mutant, (Some(3), seed % 2 == 1), async |world| {
        world.found().await?;
        // The leaders are balanced meanwhile.
        sleep(3 * SECOND).await;
        scenario(world, &connect(world).await).await?;
        world.book.borrow_mut().close()
    });
    run.outcome
}

fn holds(scenario: impl Scenario) {
    for seed in chosen(0..SEEDS) {
        assert_eq!(run(seed, None, &scenario), Ok(()), "seed {seed}");
    }
}

/// The machine of a key's leader, and the index of its last entry.
fn leader(world: &SimCluster, key: &str) -> (usize, u64) {
    let (server, status) = world.leader(partition(key.as_bytes())).unwrap();
    (world.server(server.member.id()).unwrap().0, status.last)
}

async fn have_records(world: &SimCluster, records: u64) -> Result<(), String> {
    let are_left = async |world: &SimCluster| {
        world
            .servers()
            .iter()
            .all(|(_, it)| it.member.engine().usage().records == records)
    };
    world.until("expired records are freed", are_left).await
}

#[test]
fn reads_write_only_for_an_expired_record_and_then_share_one_entry() {
    holds(async |world: &Rc<SimCluster>, client: &Client| {
        let mut readers = Vec::new();
        for _ in 0..20 {
            readers.push(connect(world).await);
        }
        let all_read = async |is_there| {
            let read =
                |reader: Client| world.spawn(async move |_| reader.get("key").await.unwrap());
            let found = join_all(readers.iter().cloned().map(read).collect())
                .await
                .unwrap();
            assert!(found.iter().all(|it| it.is_some() == is_there));
        };
        let deadline = clock::true_millis() + 3000;
        client
            .update("key", Update::put(b"1").expiry(Expiry::At(deadline)))
            .await
            .unwrap();
        // A group's status lags behind its log.
        sleep(SECOND).await;
        let (_, before) = leader(world, "key");
        all_read(true).await;
        sleep(Duration::from_millis(deadline - clock::true_millis() - 5)).await;
        assert_eq!(leader(world, "key").1, before);
        sleep(Duration::from_millis(8)).await;
        all_read(false).await;
        have_records(world, 0).await?;
        all_read(false).await;
        sleep(SECOND).await;
        // One entry has the time, and one the sweep's removal.
        assert!(leader(world, "key").1 <= before + 2);
        Ok(())
    });
}

#[test]
fn expired_records_that_nobody_reads_are_freed_on_all_replicas() {
    holds(async |world: &Rc<SimCluster>, client: &Client| {
        for number in 0..40 {
            let ttl = [SECOND, 3 * SECOND, 5 * SECOND, 10 * MINUTE][number % 4];
            client
                .put_with_ttl(number.to_string(), "1", ttl)
                .await
                .unwrap();
        }
        have_records(world, 10).await
    });
}

#[test]
fn a_leaders_wrong_clock_is_not_followed() {
    holds(async |world: &Rc<SimCluster>, client: &Client| {
        let (user, model) = (KeyUser::new(world, client), &mut RecordModel::default());
        let put = Update::put(b"1")
            .expiry(Expiry::In(5000))
            .returns(Returns::Old);
        user.check(model, Some(put)).await;
        let (machine, _) = leader(world, &user.key);
        for offset in [HOUR_MILLIS, -HOUR_MILLIS] {
            clock::set_offset(machine as u64, offset);
            user.check(model, Some(put)).await;
            while user.check(model, None).await == Some(true) {
                sleep(SECOND / 10).await;
            }
        }
        Ok(())
    });
}

/// A record expires by a clock that is a little ahead. Then all clocks step back, and the leader dies, or with disks all servers.
async fn stays_expired(world: &Rc<SimCluster>, client: &Client) -> Result<(), String> {
    let (user, model) = (KeyUser::new(world, client), &mut RecordModel::default());
    let (machine, _) = leader(world, &user.key);
    let put = Update::put(b"1")
        .expiry(Expiry::In(1000))
        .returns(Returns::Old);
    user.check(model, Some(put)).await;
    clock::set_offset(machine as u64, 300);
    while user.check(model, None).await == Some(true) {}
    let killed = (0..3).filter(|it| world.has_disks || *it == machine);
    for machine in killed.clone() {
        world.kill(machine).await;
    }
    (0..3).for_each(|machine| clock::set_offset(machine, -HOUR_MILLIS));
    for machine in killed {
        world.join(machine).await?;
    }
    user.check(model, None).await;
    Ok(())
}

#[test]
fn a_record_that_was_seen_expired_stays_so_after_restarts_with_earlier_clocks() {
    holds(stays_expired);
}

#[test]
fn an_expired_record_that_is_shown_again_is_caught() {
    let outcome = |seed| run(seed, Some(Mutant::UncommittedExpiry), &stays_expired);
    assert!((0..SEEDS).any(|seed| outcome(seed).is_err_and(|it| it.contains("is back"))));
}

#[test]
fn snapshots_and_checkpoints_keep_deadlines_and_the_time() {
    holds(async |world: &Rc<SimCluster>, client: &Client| {
        let stored = client
            .update("key", Update::put(b"1").expiry(Expiry::after(MINUTE)))
            .await
            .unwrap();
        // Checkpoints replace the log.
        for number in 0..40 {
            client
                .put((number % 8).to_string(), [0; 4000])
                .await
                .unwrap();
        }
        let time = || {
            let number = partition(b"key");
            world
                .leader(number)?
                .0
                .member
                .groups()
                .with(number, |it| it.replica.time())
        };
        let before = time().unwrap();
        for machine in 0..3 {
            world.kill(machine).await;
            world.join(machine).await?;
            world.until("a whole cluster", SimCluster::is_whole).await?;
            for partition in 0..PARTITIONS {
                world
                    .until("equal replicas", async |world| {
                        are_equal(world, partition).await
                    })
                    .await?;
            }
        }
        let found = client.update("key", Update::get()).await.unwrap();
        assert_eq!(
            (found.deadline, found.version, time()),
            (stored.deadline, stored.version, Some(before))
        );
        (0..3).for_each(|machine| clock::set_offset(machine, HOUR_MILLIS));
        have_records(world, 8).await
    });
}
