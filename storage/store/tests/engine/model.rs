//! Random chunks, compared with a simple map as the model.

use crate::harness::{Answered, PARTITIONS, Session, delete, get, put};
use batchkv_protocol::{Operation, ValueDedup};
use batchkv_store::{Dashmap, Engine, Partitioned};
use proptest::collection::vec;
use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop_oneof, proptest};
use std::collections::BTreeMap;

/// An operation that owns its bytes: kind, key, and length of the value.
type Owned = (u8, Vec<u8>, usize);

/// Few keys, so that operations often share one; short and long ones.
fn key() -> impl Strategy<Value = Vec<u8>> {
    (
        0..40u8,
        prop_oneof![Just(1), Just(8), Just(9), Just(16), 1..30usize],
    )
        .prop_map(|(number, bytes)| vec![number; bytes])
}

fn operation() -> impl Strategy<Value = Owned> {
    let value_bytes = prop_oneof![4 => 0..40usize, 4 => 100..160usize, 1 => 0..6000usize];
    (any::<u8>(), key(), value_bytes)
}

fn check<E: Engine>(engine: &E, chunks: &[Vec<Owned>], seen: Option<ValueDedup>) {
    let mut model: BTreeMap<&[u8], Vec<u8>> = BTreeMap::new();
    let mut session = Session::new(engine);
    session.seen = seen;
    for (number, chunk) in chunks.iter().enumerate() {
        let content = vec![number as u8; 6000];
        let operations: Vec<Operation<'_>> = chunk
            .iter()
            .map(|(kind, key, value_bytes)| match kind % 5 {
                0 | 1 => get(key),
                2 | 3 => put(key, &content[..*value_bytes]),
                _ => delete(key),
            })
            .collect();
        let expected: Vec<Answered> = operations
            .iter()
            .map(|operation| match *operation {
                Operation::Get { key } => model
                    .get(key.bytes())
                    .map_or(Answered::Missing, |value| Answered::Value(value.clone())),
                Operation::Put { key, value } => {
                    let key = chunk.iter().find(|owned| owned.1 == *key).unwrap();
                    model.insert(&key.1, value.to_vec());
                    Answered::Stored
                }
                Operation::Delete { key } => Answered::Deleted {
                    existed: model.remove(key.bytes()).is_some(),
                },
                _ => unreachable!("only plain operations are sent"),
            })
            .collect();
        assert_eq!(session.apply_all(&operations), expected);
        assert_eq!(engine.usage().records, model.len() as u64);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn engines_agree_with_a_plain_map(chunks in vec(vec(operation(), 1..70), 1..20)) {
        check(&Dashmap::new(PARTITIONS, None), &chunks, None);
        check(&Partitioned::new(PARTITIONS, None), &chunks, None);
        // The engine on disk is slow, so it runs only a quarter of the cases.
        #[cfg(feature = "lsm")]
        if chunks.len() % 4 == 0 {
            check(&crate::lsm::Settling::new(), &chunks, None);
        }
    }

    /// Runs of operations on one key, mostly gets, as the driver sends them. Keys of zeros differ only in their lengths.
    #[test]
    #[ignore = "full tier"]
    fn references_change_no_answer(chunks in vec(vec((key(), vec(operation(), 1..90)), 1..6), 1..12)) {
        let run = |(key, operations): (Vec<u8>, Vec<Owned>)| {
            let key: Vec<u8> = key.iter().map(|byte| byte % 2).collect();
            let kind = |kind: u8| if kind < 200 { 0 } else { kind };
            operations.into_iter().map(move |(it, _, value_bytes)| (kind(it), key.clone(), value_bytes))
        };
        let chunks: Vec<Vec<Owned>> = chunks.into_iter().map(|runs| runs.into_iter().flat_map(run).collect()).collect();
        check(&Partitioned::new(PARTITIONS, None), &chunks, Some(ValueDedup::default()));
    }
}
