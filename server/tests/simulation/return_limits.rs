//! Leaders refuse the operations whose values exceed a member's memory for them, and the member resends these.
//! Each batch must still have the answers of an execution in its order, and each write must take effect once.

use std::collections::BTreeMap;
use std::rc::Rc;

use batchkv_client::{Answers, Batch, Outcome};
use batchkv_protocol::record::{Returns, Update};
use batchkv_simulation::budget_mutant::{self, BudgetMutant};
use batchkv_simulation::{below, net};

use crate::sim_cluster::{Setup, SimCluster, join_all, run_in};
use crate::{assert_kept, chosen};

const CLIENTS: u8 = 3;
const KEYS: u64 = 4;
const BATCHES: usize = 8;
/// The lengths lie on both sides of the limits that members use.
const LENGTHS: [u64; 6] = [10, 10, 1000, 3000, 12_000, 50_000];

type Records = BTreeMap<[u8; 2], Vec<u8>>;

/// Adds a random operation on a key of this client, and returns the value that its answer must have.
fn add_operation(batch: &mut Batch, records: &mut Records, client: u8) -> Option<Vec<u8>> {
    let key = [client, below(KEYS) as u8];
    let value = vec![below(256) as u8; (1 + below(LENGTHS[below(6) as usize])) as usize];
    let old = records.get(&key).cloned();
    match below(6) {
        0 => {
            batch.put(&key, &value).unwrap();
            records.insert(key, value);
            return None;
        }
        1 => {
            batch
                .update(&key, Update::put(&value).returns(Returns::Old))
                .unwrap();
            records.insert(key, value);
        }
        2 => {
            batch
                .update(&key, Update::append(b"x").returns(Returns::Old))
                .unwrap();
            records.entry(key).or_default().push(b'x');
        }
        3 => {
            batch
                .update(&key, Update::delete().returns(Returns::Old))
                .unwrap();
            records.remove(&key);
        }
        _ => _ = batch.get(&key).unwrap(),
    }
    old
}

fn returned(answers: &Answers, at: usize) -> Result<Option<&[u8]>, String> {
    match (answers.update(at), answers.get(at)) {
        (Some(update), _) => Ok(update.value),
        (_, Some(Outcome::Value(value))) => Ok(Some(value)),
        (_, Some(Outcome::Missing | Outcome::Stored)) => Ok(None),
        (_, other) => Err(format!("operation {at} got {other:?}")),
    }
}

async fn send_batches(world: &SimCluster, client: u8) -> Result<(), String> {
    let mut records = Records::new();
    for _ in 0..BATCHES {
        let mut batch = Batch::new();
        let expected = Vec::from_iter(
            (0..=below(40)).map(|_| add_operation(&mut batch, &mut records, client)),
        );
        let servers = world.servers();
        let (_, server) = &servers[below(servers.len() as u64) as usize];
        let answers = server.dispatch(batch);
        if below(3) == 0 {
            // The member's client then resends groups whose refusals the partition remembers.
            tokio::time::sleep(batchkv_simulation::up_to(std::time::Duration::from_millis(
                20,
            )))
            .await;
            net::break_all(servers[below(servers.len() as u64) as usize].1.address);
        }
        let answers = answers.await.unwrap();
        for (at, expected) in expected.iter().enumerate() {
            if returned(&answers, at)? != expected.as_deref() {
                return Err(format!("operation {at} has returned another value"));
            }
        }
    }
    Ok(())
}

/// With one replica of each partition, members also fetch their reads.
fn run(mutant: Option<BudgetMutant>) {
    for seed in chosen(0..6) {
        let setup = Setup {
            machines: Some(3),
            sync: None,
            replicas: [3, 1][seed as usize % 2],
            has_memory_limits: false,
        };
        let live = async |world: &Rc<SimCluster>| {
            budget_mutant::choose(mutant);
            world.found().await?;
            let client =
                |client| world.spawn(async move |world| send_batches(&world, client).await);
            let ends = join_all((0..CLIENTS).map(client).collect()).await?;
            ends.into_iter().collect()
        };
        assert_kept(seed, run_in(seed, None, setup, live));
    }
}

#[test]
fn resent_operations_keep_the_order_of_their_keys() {
    run(None);
}

#[test]
#[should_panic(expected = "has returned another value")]
fn a_write_that_overtakes_a_refused_one_is_caught() {
    run(Some(BudgetMutant::RefusalOvertaken));
}
