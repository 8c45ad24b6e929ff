//! Clients that give their operations to any member, as Redis clients do. Followers answer most of their reads.

use std::rc::Rc;
use std::time::Duration;

use batchkv_client::{Batch, Outcome};
use batchkv_consensus::LeaderCheck;
use batchkv_consensus::transport::memory::Faults;
use batchkv_protocol::Refusal;
use batchkv_simulation::mutant::Mutant;
use batchkv_simulation::{below, end_stalls, random, up_to};
use batchkv_workload::history::Action;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::chosen;
use crate::clients::{connect, number, partition, shared_key};
use crate::network::cut_off;
use crate::operation_history::{SHARED_KEYS, Span};
use crate::sim_cluster::{PARTITIONS, SimCluster, join_all, run_as};

const PAUSE_TIME_MAX: Duration = Duration::from_millis(60);
/// The leaders of a new cluster are balanced after this time.
const BALANCE_TIME: Duration = Duration::from_secs(3);

/// The index of a shared key, and the value of a put; `None` for a get.
type SharedOperation = (u64, Option<u64>);

/// Starts a client for each machine. They end when the world has ended.
pub(crate) fn start(world: &Rc<SimCluster>) -> impl Iterator<Item = JoinHandle<()>> {
    (0..world.machines.len()).map(|machine| {
        world.spawn(async move |world| {
            while !world.ended.get() {
                sleep(up_to(PAUSE_TIME_MAX)).await;
                let draw = |_| (below(SHARED_KEYS), (below(16) == 0).then(random));
                let operations: Vec<_> = (0..=below(3)).map(draw).collect();
                execute(&world, machine, &operations).await;
            }
        })
    })
}

/// Executes a batch at the server of `machine`, if it runs, and adds the outcomes to the history.
async fn execute(world: &SimCluster, machine: usize, operations: &[SharedOperation]) {
    let mut batch = Batch::new();
    for (index, value) in operations {
        match value {
            Some(value) => batch.put(&shared_key(*index), &value.to_le_bytes()),
            None => batch.get(&shared_key(*index)),
        }
        .unwrap();
    }
    let sent = world.book.borrow_mut().moment();
    let server = world.machines[machine].server.borrow().clone();
    let Some(answers) = server.map(|server| server.dispatch(batch)) else {
        return;
    };
    let answers = answers.await.unwrap_or_default();
    let answered = world.book.borrow_mut().moment();
    let span = Span { sent, answered };
    for (at, &(index, value)) in operations.iter().enumerate() {
        let outcome = answers.get(at).unwrap_or(Outcome::Unknown);
        let text =
            format!("at machine {machine} shared {index}: {value:?} -> {outcome:?} {span:?}");
        world.log(text.clone());
        let mut book = world.book.borrow_mut();
        match (value, outcome) {
            (None, Outcome::Value(value)) => {
                book.event(index, Action::Read(Some(number(value))), span, true)
            }
            (None, Outcome::Missing) => book.event(index, Action::Read(None), span, true),
            (Some(value), Outcome::Stored) => book.event(index, Action::Write(value), span, true),
            (Some(value), Outcome::Unknown | Outcome::Refused(Refusal::Unsettled)) => {
                book.event(index, Action::Write(value), span, false);
            }
            (_, Outcome::Unknown | Outcome::NotSent | Outcome::WrongOwner(_)) => {}
            (_, Outcome::Refused(reason)) if world.may_refuse(reason) => {}
            _ => book.fault(text),
        }
    }
}

/// Reads the first shared key at its leader, whose answers must fit those of the followers.
async fn read_at_leaders(world: Rc<SimCluster>) {
    let client = connect(&world).await;
    while !world.ended.get() {
        sleep(Duration::from_millis(4)).await;
        let sent = world.book.borrow_mut().moment();
        if let Ok(value) = client.get(shared_key(0)).await {
            let mut book = world.book.borrow_mut();
            let answered = book.moment();
            book.event(
                0,
                Action::Read(value.as_deref().map(number)),
                Span { sent, answered },
                true,
            );
        }
    }
}

/// All members read one key all the time, on a slow network. Its leaders are cut off just after they have acknowledged a write.
async fn reads_race_with_elections(world: &Rc<SimCluster>) -> Result<(), String> {
    world.found().await?;
    let machines = world.machines.len();
    world.network.set_faults(Faults {
        lost: 0.03,
        delay_max: Duration::from_millis(30),
        ..Faults::default()
    });
    let readers = world.spawn(async move |world| {
        let mut reads = vec![world.spawn(read_at_leaders)];
        while !world.ended.get() {
            sleep(Duration::from_millis(4)).await;
            let machine = below(machines as u64) as usize;
            reads
                .push(world.spawn(async move |world| execute(&world, machine, &[(0, None)]).await));
        }
        join_all(reads).await
    });
    for _ in 0..4 {
        for _ in 0..6 {
            execute(
                world,
                below(machines as u64) as usize,
                &[(0, Some(random()))],
            )
            .await;
        }
        if let Some((leader, _)) = world.leader(partition(&shared_key(0))) {
            cut_off(world, leader.member.id());
            sleep(Duration::from_secs(1)).await;
            execute(
                world,
                below(machines as u64) as usize,
                &[(0, Some(random()))],
            )
            .await;
            sleep(PAUSE_TIME_MAX).await;
            world.network.mend();
        }
    }
    world.ended.set(true);
    readers.await.unwrap()?;
    world.book.borrow_mut().close()
}

fn race(seed: u64, mutant: Option<Mutant>) -> Result<(), String> {
    run_as(
        seed,
        mutant,
        (None, seed % 2 == 1),
        reads_race_with_elections,
    )
    .outcome
}

#[test]
fn reads_at_all_members_are_linearizable_during_elections() {
    for seed in chosen(0..8) {
        assert_eq!(race(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn each_broken_rule_of_reads_is_caught() {
    for mutant in [
        Mutant::FollowerReadBeforeApplied,
        Mutant::EarlierConfirmation,
        Mutant::UnconfirmedRead,
        Mutant::CommitOfOlderTerm,
        Mutant::ReadBeforeApplied,
    ] {
        let is_stale =
            |seed: &u64| race(*seed, Some(mutant)).is_err_and(|fault| fault.starts_with("key 0"));
        let seed = (0..60).find(is_stale);
        assert_eq!(
            seed.map(|seed| race(seed, None)),
            Some(Ok(())),
            "{mutant:?}"
        );
    }
}

/// A key of this partition.
pub(crate) fn key_of(number: u32) -> [u8; 1] {
    (0..)
        .map(|byte| [byte])
        .find(|key| partition(key) == number)
        .unwrap()
}

/// Runs a scenario on three servers without faults and without leases.
pub(crate) fn holds(scenario: impl AsyncFn(&Rc<SimCluster>)) {
    let has_run = |seed| {
        let mut has_run = false;
        let run = run_as(seed, None, (Some(3), false), async |world| {
            if world.read_by == LeaderCheck::Confirm {
                world.found().await?;
                sleep(BALANCE_TIME).await;
                scenario(world).await;
                has_run = true;
            }
            Ok(())
        });
        assert_eq!(run.outcome, Ok(()));
        has_run
    };
    assert!((0..20).any(has_run));
}

#[test]
fn fifty_connections_share_their_polls_and_their_entries() {
    holds(async |world: &Rc<SimCluster>| {
        let servers = world.servers();
        let counts = || {
            let polls = servers.iter().map(|(_, it)| it.member.poller().polls());
            let entries = (0..PARTITIONS).map(|it| world.leader(it).unwrap().1.last);
            (polls.sum::<u64>(), entries.sum::<u64>())
        };
        let cost = async |add: fn(&mut Batch, &[u8]), expected: Outcome<'static>| {
            let (mut batch, before) = (Batch::new(), counts());
            (0..PARTITIONS).for_each(|it| add(&mut batch, &key_of(it)));
            let all: Vec<_> = (0..50)
                .map(|_| servers[0].1.dispatch(batch.clone()))
                .collect();
            for answers in all {
                assert!(
                    answers
                        .await
                        .unwrap()
                        .iter()
                        .eq([expected; PARTITIONS as usize])
                );
            }
            (counts().0 - before.0, counts().1 - before.1)
        };
        let put = |batch: &mut Batch, key: &[u8]| _ = batch.put(key, b"value");
        // The first batches wait for the member's connections.
        cost(put, Outcome::Stored).await;
        let (polls, entries) = cost(put, Outcome::Stored).await;
        assert!(
            polls == 0 && entries <= 4,
            "{polls} polls, {entries} entries"
        );
        let (polls, entries) =
            cost(|batch, key| _ = batch.get(key), Outcome::Value(b"value")).await;
        assert!(
            (1..=4).contains(&polls) && entries == 0,
            "{polls} polls, {entries} entries"
        );
    });
}

#[test]
fn a_silent_leader_delays_only_its_own_partition() {
    holds(async |world: &Rc<SimCluster>| {
        end_stalls();
        let leaders = [0, 1].map(|it| world.leader(it).unwrap().0.member.id());
        let follower = world.ids().into_iter().find(|id| !leaders.contains(id));
        let (_, follower) = world.server(follower.unwrap()).unwrap();
        let get_and_put = |partition| {
            let [mut get, mut put] = [Batch::new(), Batch::new()];
            get.get(&key_of(partition)).unwrap();
            put.put(&key_of(partition), b"").unwrap();
            [get, put].map(|batch| follower.dispatch(batch))
        };
        cut_off(world, leaders[0]);
        let (delayed, began) = (get_and_put(0), Instant::now());
        for _ in 0..3 {
            for answers in get_and_put(1) {
                let answers = answers.await.unwrap();
                assert!(matches!(
                    answers.get(0),
                    Some(Outcome::Missing | Outcome::Value(_) | Outcome::Stored)
                ));
            }
        }
        assert!(
            began.elapsed() < Duration::from_millis(100),
            "{:?}",
            began.elapsed()
        );
        assert!(delayed.into_iter().all(|mut it| it.try_recv().is_err()));
    });
}
