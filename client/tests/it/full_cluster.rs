//! Tests of the client against a cluster without free memory: puts fail at once, and all other operations are executed.

use crate::cluster::{Random, connect};
use batchkv_client::{Batch, Client, OperationError, Outcome, Refusal};
use batchkv_fakes::cluster::{Act, FakeCluster};
use std::collections::HashMap;
use tokio::task::JoinSet;

const NO_MEMORY: Outcome<'_> = Outcome::Refused(Refusal::OutOfMemory);

/// Executes random batches on one task's own keys. Only puts may be refused, and each other answer must follow from the puts
/// that were stored. Returns the number of refused puts.
async fn refused_puts(client: Client, seed: u8) -> usize {
    let (mut random, mut model, mut refused) = (Random(seed.into()), HashMap::new(), 0);
    for _ in 0..4 {
        // Batches of this length share groups, and their lanes have several parts.
        let mut draw = |number: u32| {
            let kind = random.below(if seed == 0 { 2 } else { 4 });
            (kind, [seed, random.below(30) as u8], number.to_le_bytes())
        };
        let operations: Vec<_> = (0..1100).map(&mut draw).collect();
        let mut batch = Batch::new();
        for (index, (kind, key, value)) in operations.iter().enumerate() {
            let added = match kind {
                0 if index % 100 == 99 => batch.get_with_version(key),
                0 => batch.get(key),
                1 => batch.delete(key),
                _ => batch.put(key, value),
            };
            added.unwrap();
        }
        let answers = client.execute(batch).await;
        for ((kind, key, value), outcome) in operations.into_iter().zip(answers.iter()) {
            match (kind, outcome) {
                (0, Outcome::Missing) => assert!(!model.contains_key(&key)),
                (0, Outcome::Value(value) | Outcome::Versioned { value, .. }) => {
                    assert_eq!(value, model[&key]);
                }
                (1, Outcome::Deleted { existed }) => {
                    assert_eq!(existed, model.remove(&key).is_some())
                }
                (2.., Outcome::Stored) => drop(model.insert(key, value.to_vec())),
                (2.., NO_MEMORY) => refused += 1,
                other => panic!("{other:?}"),
            }
        }
    }
    refused
}

#[tokio::test]
async fn gets_and_deletes_between_refused_puts_are_executed_in_order() {
    let mut random = Random(1);
    let world = FakeCluster::start(2, move |_, _, _| match random.below(2) {
        0 => Act::Full,
        _ => Act::Serve,
    });
    let client = connect(&world).await;
    let tasks: JoinSet<usize> = (0..12)
        .map(|seed| refused_puts(client.clone(), seed))
        .collect();
    assert!(tasks.join_all().await.iter().sum::<usize>() > 1000);
}

#[tokio::test]
async fn a_refused_session_fails_the_writes_at_once_and_not_the_gets() {
    let mut openings = 0;
    let world = FakeCluster::start(1, move |_, _, options| {
        openings += u32::from(options.opens);
        match options.opens && openings <= 3 {
            true => Act::Refuse(Refusal::OutOfMemory),
            false => Act::Serve,
        }
    });
    let client = connect(&world).await;
    let error = client.put("k", "v").await.unwrap_err();
    assert!(matches!(
        error,
        OperationError::Refused(Refusal::OutOfMemory)
    ));
    assert!(error.to_string().contains("memory"), "{error}");
    let mut batch = Batch::new();
    batch.put(b"k", b"v").unwrap().get(b"k").unwrap();
    batch.delete(b"k").unwrap();
    let answers = client.execute(batch).await;
    assert!(answers.iter().eq([NO_MEMORY, Outcome::Missing, NO_MEMORY]));
    assert!(answers.lost().is_none());
    client.put("k", "v").await.unwrap();
}

#[tokio::test]
async fn a_refusal_of_a_resent_put_does_not_deny_its_first_sending() {
    for reason in [Refusal::OutOfMemory, Refusal::DiskFull] {
        let mut acts = [Act::Serve, Act::CutBehind, Act::Refuse(reason)].into_iter();
        let world = FakeCluster::start(1, move |_, _, _| acts.next().unwrap_or(Act::Serve));
        let client = connect(&world).await;
        let error = client.put("k", "v").await.unwrap_err();
        assert!(error.may_have_taken_effect(), "{error}");
        assert!(client.get("k").await.unwrap().is_some());
    }
}
