//! Servers with memory limits, which differ, and a client that fills them. Refused puts are never applied, deletes always work,
//! and no replica stops.

use std::rc::Rc;
use std::time::Duration;

use batchkv_client::{Batch, Client, Outcome};
use batchkv_cluster::gossip::SUSPECT_AFTER;
use batchkv_protocol::Refusal;
use batchkv_simulation::end_stalls;
use batchkv_simulation::mutant::Mutant;
use batchkv_store::Engine as _;
use tokio::time::sleep;

use crate::chosen;
use crate::clients::{connect, partition, shared_key};
use crate::sim_cluster::{PARTITIONS, REPLICAS, Setup, SimCluster, join_all, run_in};

const VALUE: [u8; 2000] = [7; 2000];
/// Together they put more than the smallest server holds, all at once.
const WRITERS: u64 = 40;
/// Time for announcements and commits to reach every server.
const SETTLE_TIME: Duration = Duration::from_millis(500);
const SMALLEST_MACHINE: usize = 1;

/// The memory limit of a machine's server.
pub(crate) fn limit_bytes(machine: usize) -> u64 {
    [160 << 10, 48 << 10, 96 << 10][machine % 3]
}

/// What became of a put.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Put {
    Stored,
    Full,
    /// Refused for another reason.
    Refused,
    Unknown,
}

/// Executes one write.
async fn write(client: &Client, key: &[u8], value: Option<&[u8]>) -> Put {
    let mut batch = Batch::new();
    match value {
        Some(value) => batch.put(key, value).unwrap(),
        None => batch.delete(key).unwrap(),
    };
    let answers = client.execute(batch).await;
    let outcome = answers.get(0).unwrap_or(Outcome::NotSent);
    match outcome {
        Outcome::Stored | Outcome::Deleted { .. } => Put::Stored,
        Outcome::Refused(Refusal::OutOfMemory) => Put::Full,
        Outcome::Unknown => Put::Unknown,
        _ => Put::Refused,
    }
}

/// Lets many clients put new records until each has been refused or has lost an answer.
async fn fill(world: &Rc<SimCluster>, round: u64) -> Result<Vec<(Vec<u8>, Put)>, String> {
    let writer = |writer: u64| {
        world.spawn(async move |world| {
            let (client, mut puts) = (connect(&world).await, Vec::new());
            while puts.last().is_none_or(|(_, put)| *put == Put::Stored) {
                let key = format!("filler {round} {writer} {}", puts.len()).into_bytes();
                let put = write(&client, &key, Some(&VALUE)).await;
                puts.push((key, put));
            }
            puts
        })
    };
    Ok(join_all((0..WRITERS).map(writer).collect()).await?.concat())
}

/// Checks that exactly the acknowledged puts have taken effect, and deletes their records.
async fn empty(world: &SimCluster, puts: Vec<(Vec<u8>, Put)>) -> Result<(), String> {
    let client = connect(world).await;
    for (key, put) in puts {
        let name = String::from_utf8_lossy(&key);
        let is_there = loop {
            let mut batch = Batch::new();
            batch.get(&key).unwrap();
            match client.execute(batch).await.get(0) {
                Some(Outcome::Value(_)) => break true,
                Some(Outcome::Missing) => break false,
                _ => sleep(Duration::from_millis(100)).await,
            }
        };
        if put != Put::Unknown && is_there != (put == Put::Stored) {
            return Err(format!(
                "the put of {name} was {put:?}, but is_there is {is_there}"
            ));
        }
        if !is_there && put != Put::Unknown {
            continue;
        }
        loop {
            match write(&client, &key, None).await {
                Put::Stored => break,
                Put::Full => return Err(format!("the delete of {name} was refused for memory")),
                Put::Refused | Put::Unknown => sleep(Duration::from_millis(100)).await,
            }
        }
    }
    Ok(())
}

/// Fills and empties the store until the world has ended.
pub(crate) async fn fill_and_empty(world: Rc<SimCluster>) {
    let mut round = 0;
    while !world.ended.get() {
        round += 1;
        let cycle = async { empty(&world, fill(&world, round).await?).await };
        if let Err(fault) = cycle.await {
            return world.book.borrow_mut().fault(fault);
        }
        // Learners do not limit puts. A small one rightly refuses the copy of a full store, and its next attempt may be 16 s away.
        while has_learner(&world) && !world.ended.get() {
            sleep(SETTLE_TIME).await;
        }
    }
}

fn has_learner(world: &SimCluster) -> bool {
    let mut leaders = (0..PARTITIONS).filter_map(|partition| world.leader(partition));
    leaders.any(|(_, status)| status.members.iter().any(|member| !member.voter))
}

async fn stays_within_all_limits(world: &Rc<SimCluster>) -> Result<(), String> {
    end_stalls();
    stays_within(world, limit_bytes).await
}

/// Stalls delay the announcements of free memory, and docs/guarantees.md allows a member to exceed its limit then.
/// The factor of 1.5 is no promise. It lies below the 2 that a leader reaches if it ignores the smallest server.
async fn stays_near_all_limits(world: &Rc<SimCluster>) -> Result<(), String> {
    stays_within(world, |machine| limit_bytes(machine) * 3 / 2).await
}

/// Fills and empties the store twice. No machine's records may take more than its `bytes_max`.
async fn stays_within(world: &Rc<SimCluster>, bytes_max: fn(usize) -> u64) -> Result<(), String> {
    let full_servers = async || {
        sleep(SETTLE_TIME).await;
        let servers = world.servers().into_iter();
        servers
            .map(|(_, server)| server.member.full_servers())
            .collect::<Vec<_>>()
    };
    world.found().await?;
    for round in 0..2 {
        if full_servers().await.iter().any(|full| !full.is_empty()) {
            return Err("an empty store is full".to_owned());
        }
        let puts = fill(world, round).await?;
        let full = full_servers().await;
        for (machine, server) in world.servers() {
            let bytes = server.member.engine().usage().memory_bytes;
            if bytes > bytes_max(machine) {
                return Err(format!(
                    "machine {machine} exceeds its limit with {bytes} bytes; the test allows {}",
                    bytes_max(machine)
                ));
            }
        }
        let smallest = world.servers()[SMALLEST_MACHINE].1.member.id();
        if full.iter().any(|full| *full != [smallest]) {
            return Err(format!(
                "server {smallest} is full, but the servers name {full:?}"
            ));
        }
        empty(world, puts).await?;
    }
    Ok(())
}

/// A link is cut, so the leader of partition 1 misses a put of partition 0. The third server's announcement already counts that put.
/// When the leader applies the put, its estimate of the third server counts the put a second time.
async fn a_lagging_leader_admits_puts(world: &Rc<SimCluster>) -> Result<(), String> {
    // One value takes over half of this limit. Several missed puts would bring the lagging server a snapshot instead of the log.
    world.limit_bytes.set(|_| 4 << 10);
    world.found().await?;
    let leader = |partition| Some(world.leader(partition)?.0.member.id());
    let leaders = || {
        leader(0)
            .zip(leader(1))
            .filter(|(first, second)| first != second)
    };
    world
        .until("two leaders", async |_| leaders().is_some())
        .await?;
    sleep(SETTLE_TIME).await;
    let (ahead, lagging) = leaders().ok_or("a leader has changed")?;
    let client = connect(world).await;
    let key_of = |wanted| {
        (0..)
            .map(shared_key)
            .find(|key| partition(key) == wanted)
            .unwrap()
    };
    let store = async |key: &[u8], value: &[u8]| match write(&client, key, Some(value)).await {
        Put::Stored => Ok(()),
        put => Err(format!("a put that fits was {put:?}")),
    };
    world.network.set_cut(ahead, lagging, true);
    store(&key_of(0), &VALUE).await?;
    sleep(SETTLE_TIME / 2).await;
    world.network.mend();
    for _ in 0..100 {
        store(&key_of(1), b"short").await?;
        sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

/// No announcement can confirm that the dead server is full, so the leaders must not answer busy for ever.
async fn refuses_for_a_dead_server(world: &Rc<SimCluster>) -> Result<(), String> {
    world.found().await?;
    sleep(SETTLE_TIME).await;
    world.kill(SMALLEST_MACHINE).await;
    sleep(SUSPECT_AFTER).await;
    let puts = fill(world, 0).await?;
    let refused_puts = puts.iter().filter(|(_, put)| *put == Put::Full).count() as u64;
    if refused_puts < WRITERS {
        return Err(format!(
            "only {refused_puts} writers were told of the full store"
        ));
    }
    let stored_bytes = (puts.len() as u64 - refused_puts) * VALUE.len() as u64;
    // Leaders do not see each other's puts in flight. The next larger server would allow twice as much.
    if stored_bytes > limit_bytes(SMALLEST_MACHINE) * 3 / 2 {
        return Err(format!(
            "{stored_bytes} bytes exceed the dead server's limit"
        ));
    }
    Ok(())
}

fn run(
    seed: u64,
    mutant: Option<Mutant>,
    scenario: impl AsyncFnOnce(&Rc<SimCluster>) -> Result<(), String>,
) -> Result<(), String> {
    let setup = Setup {
        machines: Some(3),
        sync: None,
        replicas: REPLICAS,
        has_memory_limits: true,
    };
    run_in(seed, mutant, setup, scenario).outcome
}

#[test]
fn the_smallest_server_limits_the_puts_of_many_writers() {
    for seed in chosen(0..10) {
        assert_eq!(
            run(seed, None, stays_within_all_limits),
            Ok(()),
            "seed {seed}"
        );
    }
}

#[test]
fn members_stay_near_their_limits_despite_stalls() {
    for seed in chosen(0..10) {
        assert_eq!(
            run(seed, None, stays_near_all_limits),
            Ok(()),
            "seed {seed}"
        );
    }
}

#[test]
fn a_lagging_leader_does_not_refuse_puts_that_fit() {
    for seed in chosen(0..10) {
        assert_eq!(
            run(seed, None, a_lagging_leader_admits_puts),
            Ok(()),
            "seed {seed}"
        );
    }
}

#[test]
fn a_leader_refuses_puts_beyond_the_limit_of_a_dead_server() {
    for seed in chosen(0..10) {
        assert_eq!(
            run(seed, None, refuses_for_a_dead_server),
            Ok(()),
            "seed {seed}"
        );
    }
}

#[test]
fn a_leader_that_ignores_other_servers_is_caught_despite_stalls() {
    let outcome = run(0, Some(Mutant::OthersMemoryIgnored), stays_near_all_limits);
    assert!(outcome.is_err_and(|it| it.contains("exceeds its limit")));
}

#[test]
fn a_leader_that_ignores_other_servers_or_puts_in_flight_is_caught() {
    for mutant in [Mutant::OthersMemoryIgnored, Mutant::PutsInFlightIgnored] {
        let is_caught = |seed| {
            run(seed, Some(mutant), stays_within_all_limits)
                .is_err_and(|it| it.contains("exceeds its limit"))
        };
        assert!((0..10).any(is_caught), "{mutant:?}");
    }
}
