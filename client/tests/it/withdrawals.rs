//! Tests of forwarded batches whose callers withdraw them.

use crate::cluster::connect;
use batchkv_client::internal::cluster::remote_caller::RemoteCaller;
use batchkv_client::protocol::Refusal;
use batchkv_client::protocol::interruptions::CallerState;
use batchkv_client::{Answers, Batch, Client, Outcome};
use batchkv_fakes::cluster::{Act, FakeCluster};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use tokio::task::JoinSet;

#[derive(Debug)]
struct Caller {
    has_left: AtomicBool,
}

impl Caller {
    fn new(has_left: bool) -> Arc<Self> {
        let has_left = has_left.into();
        Arc::new(Self { has_left })
    }
}

impl RemoteCaller for Caller {
    fn caller_state(&self) -> CallerState {
        if self.has_left.load(SeqCst) {
            CallerState::Departed
        } else {
            CallerState::Connected
        }
    }
}

async fn forward_put(client: Client, key: u8, caller: Arc<Caller>) -> Answers {
    let mut batch = Batch::new();
    batch.put(&[key], b"value").unwrap();
    client.forward(batch, caller).await
}

/// So many concurrent batches gather in a wave, and share its groups.
#[tokio::test]
async fn a_withdrawn_batch_costs_the_others_of_its_group_nothing() {
    let world = FakeCluster::start(3, |_, _, _| Act::Serve);
    let client = connect(&world).await;
    let mut tasks = JoinSet::new();
    for key in 0..200 {
        let has_left = key % 3 == 0;
        let put = forward_put(client.clone(), key, Caller::new(has_left));
        tasks.spawn(async move { (key, has_left, put.await) });
    }
    for (key, has_left, answers) in tasks.join_all().await {
        let expected = if has_left {
            Outcome::NotSent
        } else {
            Outcome::Stored
        };
        assert_eq!(answers.get(0), Some(expected), "{key}");
        assert_eq!(
            client.get([key]).await.unwrap().is_none(),
            has_left,
            "{key}"
        );
    }
}

#[tokio::test]
async fn a_withdrawn_batch_is_not_resent() {
    let caller = Caller::new(false);
    let leaving = Arc::clone(&caller);
    let world = FakeCluster::start(3, move |_, _, options| {
        let is_write = options.sequence.is_some();
        if is_write && !leaving.has_left.swap(true, SeqCst) {
            return Act::Refuse(Refusal::NoLeader);
        }
        Act::Serve
    });
    let client = connect(&world).await;
    forward_put(client.clone(), 1, caller).await;
    assert_eq!(client.get([1]).await.unwrap(), None);
    let answers = forward_put(client, 1, Caller::new(false)).await;
    assert_eq!(answers.get(0), Some(Outcome::Stored));
}
