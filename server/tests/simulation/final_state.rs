//! Checks the final state on every replica, when all faults have ended and the cluster is whole.

use std::time::Duration;

use batchkv_client::{Batch, Client, Outcome};
use batchkv_cluster::replica::Digest;
use batchkv_protocol::group_options::ANY_VERSION;
use batchkv_workload::history::Action;
use tokio::time::sleep;

use crate::clients::{connect, number, partition, shared_key};
use crate::operation_history::{SHARED_KEYS, Span};
use crate::sim_cluster::{PARTITIONS, SimCluster};

/// Number of attempts for an operation that must succeed now.
const TRIES: usize = 5;

/// Reads everything back, writes to each partition, and compares the replicas.
pub(crate) async fn audit(world: &SimCluster) -> Result<(), String> {
    let client = connect(world).await;
    for index in 0..SHARED_KEYS {
        let sent = world.book.borrow_mut().moment();
        let value = read(&client, &shared_key(index)).await?;
        let mut book = world.book.borrow_mut();
        let answered = book.moment();
        let action = Action::Read(value.as_deref().map(number));
        book.event(index, action, Span { sent, answered }, true);
    }
    let owned = std::mem::take(&mut world.book.borrow_mut().owned);
    for owned in owned {
        let value = read(&client, &owned.key).await?;
        let found = value.as_deref().map_or(Outcome::Missing, Outcome::Value);
        if !owned.may_be(found) {
            let fault = format!("in the end {found:?}: {owned:?}");
            world.book.borrow_mut().fault(fault);
        }
    }
    for partition in 0..PARTITIONS {
        write(world, &client, partition).await?;
        world
            .until("equal replicas", async |world| {
                are_equal(world, partition).await
            })
            .await?;
    }
    Ok(())
}

async fn read(client: &Client, key: &[u8]) -> Result<Option<Vec<u8>>, String> {
    for _ in 0..TRIES {
        let mut batch = Batch::new();
        batch.get(key).map_err(|error| error.to_string())?;
        let answers = client.execute(batch).await;
        match answers.get(0) {
            Some(Outcome::Value(value)) => return Ok(Some(value.to_vec())),
            Some(Outcome::Missing) => return Ok(None),
            _ => sleep(Duration::from_millis(100)).await,
        }
    }
    Err(format!("{key:?} cannot be read, though all is mended"))
}

/// Checks that a partition takes one more write, with a version above all earlier ones.
async fn write(world: &SimCluster, client: &Client, number: u32) -> Result<(), String> {
    let mut names = (0..).map(|name: u32| format!("last {name}").into_bytes());
    let key = names
        .find(|key| partition(key) == number)
        .unwrap_or_default();
    let mut batch = Batch::new();
    let put = batch.put_if(&key, b"", ANY_VERSION);
    put.map_err(|error| error.to_string())?;
    let sent = world.book.borrow_mut().moment();
    let answers = client.execute(batch).await;
    match answers.get(0) {
        Some(Outcome::StoredAs { version }) => {
            let mut book = world.book.borrow_mut();
            let answered = book.moment();
            book.stored(number, version, Span { sent, answered });
            Ok(())
        }
        other => Err(format!("a put into a whole cluster was answered {other:?}")),
    }
}

/// Whether all replicas of a partition have applied the same entry. If so, their contents must be equal.
pub(crate) async fn are_equal(world: &SimCluster, partition: u32) -> bool {
    let mut digests: Vec<Digest> = Vec::new();
    for (_, server) in world.servers() {
        let watch = |running: &batchkv_cluster::node::LocalGroup<_, _>| running.replica.clone();
        if let Some(replica) = server.member.groups().with(partition, watch) {
            if let Some(fault) = replica.fault() {
                world
                    .book
                    .borrow_mut()
                    .fault(format!("a replica stopped: {fault}"));
            }
            digests.extend(replica.digest().await);
        }
    }
    let is_same_entry = digests
        .windows(2)
        .all(|pair| pair[0].applied == pair[1].applied);
    let is_same = digests.windows(2).all(|pair| pair[0] == pair[1]);
    if is_same_entry && !is_same {
        let fault = format!("partition {partition}: replicas differ: {digests:?}");
        world.book.borrow_mut().fault(fault);
    }
    is_same_entry
}
