//! Many clients append to long values, and each gets the whole value back. Replicas cannot remember all these answers.

use std::rc::Rc;
use std::time::Duration;

use batchkv_client::protocol::record::Returns;
use batchkv_client::{Batch, Client, Outcome, Update};
use batchkv_protocol::request::{EncodedOperations, GroupHeader};
use batchkv_server::executor::{Executor as _, Group};
use batchkv_simulation::budget_mutant::{self, BudgetMutant};
use batchkv_simulation::mutant::Mutant;
use batchkv_simulation::{net, up_to};
use tokio::time::{Instant, sleep};

use crate::clients::{CLIENT_TIMEOUT, connect};
use crate::sim_cluster::{REPLICAS, Setup, SimCluster, join_all, run_in};
use crate::{chosen, membership};

const CLIENTS: u8 = 48;
const FIRST_BYTES: usize = 1_000_000;
/// This limit for records gives the remembered outcomes a pool of 8 MiB.
const RECORD_BYTES_MAX: u64 = 64 << 20;
const OUTCOME_BYTES_MAX: usize = 2 * (8 << 20);
const SETUP: Setup = Setup {
    machines: Some(3),
    sync: None,
    replicas: REPLICAS,
    has_memory_limits: true,
};

/// What a client has learnt about its append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AppendOutcome {
    Answered,
    /// The outcome became unknown before the client's timeout, so a resend has met a release.
    Released,
    Unknown,
    Refused,
}

async fn found(world: &Rc<SimCluster>, partitions: u32, keys: u8) -> Result<(), String> {
    world.partitions.set(partitions);
    world.limit_bytes.set(|_| RECORD_BYTES_MAX);
    world.found().await?;
    let client = connect(world).await;
    for key in 0..keys {
        let stored = client.put([key], vec![0; FIRST_BYTES]).await;
        stored.map_err(|error| error.to_string())?;
    }
    Ok(())
}

async fn append(client: &Client, key: u8, mark: &[u8]) -> AppendOutcome {
    let mut batch = Batch::new();
    let update = Update::append(mark).returns(Returns::New);
    batch.update(&[key], update).unwrap();
    let began = Instant::now();
    let answers = client.execute(batch).await;
    if let Some(answer) = answers.update(0) {
        assert!(answer.value.unwrap().ends_with(mark));
        return AppendOutcome::Answered;
    }
    match answers.get(0).unwrap() {
        Outcome::Unknown if began.elapsed() < CLIENT_TIMEOUT / 2 => AppendOutcome::Released,
        Outcome::Unknown => AppendOutcome::Unknown,
        _ => AppendOutcome::Refused,
    }
}

/// Each client appends once, and is idle afterwards.
async fn burst(world: &Rc<SimCluster>, partitions: u32, keys: u8) -> Result<(), String> {
    found(world, partitions, keys).await?;
    let append_once = |number| {
        world.spawn(async move |world| append(&connect(&world).await, number % keys, b"x").await)
    };
    let outcomes = join_all((0..CLIENTS).map(append_once).collect()).await?;
    if outcomes.iter().any(|it| *it != AppendOutcome::Answered) {
        return Err(format!("some appends were not answered: {outcomes:?}"));
    }
    let is_bounded = async |world: &SimCluster| {
        world.servers().iter().all(|(_, server)| {
            let groups = server.member.groups();
            let bytes =
                (0..partitions).filter_map(|it| groups.with(it, |it| it.replica.outcome_bytes()));
            bytes.sum::<usize>() <= OUTCOME_BYTES_MAX
        })
    };
    world.until("bounded outcomes", is_bounded).await
}

/// Answers get lost while leaders release outcomes. Returns the number of appends whose resend has met a release.
async fn with_resends(world: &Rc<SimCluster>) -> Result<usize, String> {
    found(world, 1, 1).await?;
    net::set_delay(Duration::from_millis(20));
    let append_marks = |number| {
        world.spawn(async move |world| {
            let client = connect(&world).await;
            let mut appends = Vec::new();
            for round in 0..3 {
                sleep(up_to(Duration::from_millis(400))).await;
                appends.push(([number, round], append(&client, 0, &[number, round]).await));
            }
            appends
        })
    };
    let clients = (0..CLIENTS).map(append_marks).collect();
    for machine in (0..3).cycle().take(6) {
        sleep(up_to(Duration::from_millis(400))).await;
        net::break_all(world.machines[machine].address.get());
        membership::befall(world, machine).await;
    }
    let appends = join_all(clients).await?.concat();
    world.until("a whole cluster", SimCluster::is_whole).await?;
    let value = connect(world).await.get([0]).await;
    let value = value.map_err(|error| error.to_string())?.unwrap();
    for (mark, outcome) in &appends {
        let count = value[FIRST_BYTES..]
            .chunks(2)
            .filter(|it| it == mark)
            .count();
        let allowed = match outcome {
            AppendOutcome::Answered | AppendOutcome::Released => 1..=1,
            AppendOutcome::Unknown => 0..=1,
            AppendOutcome::Refused => 0..=0,
        };
        if !allowed.contains(&count) {
            return Err(format!(
                "{mark:?} is {outcome:?}, and was appended {count} times"
            ));
        }
    }
    Ok(appends
        .iter()
        .filter(|it| it.1 == AppendOutcome::Released)
        .count())
}

#[test]
fn idle_clients_with_long_answers_block_no_partition_and_take_bounded_memory() {
    for (partitions, keys) in [(1, 1), (16, 24)] {
        let run = run_in(0, None, SETUP, async |it| burst(it, partitions, keys).await);
        assert_eq!(run.outcome, Ok(()), "{partitions} partitions");
    }
}

#[test]
fn a_leader_expects_the_true_length_of_the_values_that_a_write_returns() {
    let run = run_in(0, None, SETUP, async |world| {
        found(world, 1, 1).await?;
        let (leader, _) = world.leader(0).unwrap();
        let expected_bytes = |updates: &[(u8, Update<'_>)]| {
            let mut batch = Batch::new();
            let mut operations = EncodedOperations::default();
            for (at, (key, update)) in updates.iter().enumerate() {
                batch.update(&[*key], *update).unwrap();
                operations.push(batch.operation(at));
            }
            let header = GroupHeader {
                partition: 0,
                epoch: 0,
                flags: 0,
                operations: updates.len() as u16,
            };
            let group = Group {
                header,
                number: 0,
                bytes: operations.as_bytes(),
            };
            leader.executor().returned_bytes(&group)
        };
        let (long, missing) = (0, 1);
        let take = Update::delete().returns(Returns::Old);
        assert!(expected_bytes(&[(long, take)]) >= FIRST_BYTES);
        assert_eq!(expected_bytes(&[(missing, take)]), 0);
        assert_eq!(expected_bytes(&[(long, Update::delete())]), 0);
        assert_eq!(expected_bytes(&[(long, Update::get())]), 0);
        let mut many = vec![(missing, take); 10];
        many.push((long, take));
        assert_eq!(expected_bytes(&many), expected_bytes(&[(long, take)]));
        Ok(())
    });
    assert_eq!(run.outcome, Ok(()));
}

#[test]
fn an_append_whose_answer_was_released_takes_effect_once() {
    let mut released = 0;
    for seed in chosen(0..3) {
        let run = run_in(seed, None, SETUP, async |world| {
            released += with_resends(world).await?;
            Ok(())
        });
        assert_eq!(run.outcome, Ok(()), "seed {seed}");
    }
    assert!(released > 0, "no client has resent a released append");
}

#[test]
fn a_leader_that_releases_no_outcome_is_caught() {
    for (partitions, keys, fault) in [(1, 1, "not answered"), (16, 24, "bounded outcomes")] {
        let run = run_in(0, None, SETUP, async |world| {
            budget_mutant::choose(Some(BudgetMutant::OutcomesNeverReleased));
            burst(world, partitions, keys).await
        });
        assert!(run.outcome.unwrap_err().contains(fault));
    }
}

#[test]
fn a_long_append_that_is_applied_again_is_caught() {
    let is_caught = |seed| {
        let run = run_in(seed, Some(Mutant::SequencesIgnored), SETUP, async |world| {
            with_resends(world).await.map(drop)
        });
        run.outcome.is_err_and(|it| it.contains("appended 2 times"))
    };
    assert!((0..10).any(is_caught));
}
