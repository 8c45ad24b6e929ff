//! The engines' counts by database are those of a walk over their keys.

use batchkv_protocol::record::{Effect, Meta, Record};
use batchkv_store::{Dashmap, ExportCursor, Exportable, Keyspace, PackedKeys, Partitioned};
use proptest::collection::vec;
use proptest::prelude::*;

const KEYS: [&str; 6] = [
    "short",
    "a key of more than eight bytes",
    "__batchkv_redis_db_01:a",
    "__batchkv_redis_db_01:b",
    "__batchkv_redis_db_15:a",
    "__batchkv_redis_db_16:a",
];

fn walked(engine: &impl Exportable, partition: u32) -> Keyspace {
    let mut keyspace = Keyspace::default();
    let mut cursor = Some(ExportCursor::default());
    while let Some(from) = cursor {
        let (keys, next) = PackedKeys::read(engine, partition, &from, b"", 100).unwrap();
        keys.iter()
            .for_each(|(key, meta)| keyspace.add(key, meta.deadline));
        cursor = next;
    }
    keyspace
}

/// A step has its kind, its partition, its key, and a number for the deadline and the value's length.
fn check(engine: &impl Exportable, steps: &[(u8, u32, usize, u64)]) {
    for &(kind, partition, key, number) in steps {
        let key = KEYS[key].as_bytes();
        let value = vec![0; number as usize * 100];
        let meta = Meta {
            version: 1,
            deadline: number * 1000,
        };
        let effect = match kind {
            0..=3 => Effect::Write(Record {
                value: &value,
                meta,
            }),
            4..=5 => Effect::Remove,
            _ => Effect::Keep,
        };
        engine
            .modify(partition, key.into(), &mut Vec::new(), |_| effect)
            .unwrap();
        match kind {
            6..=8 => engine.import(partition, key, &value).unwrap(),
            9 => engine.clear(partition),
            _ => {}
        }
        for partition in 0..2 {
            assert_eq!(engine.keyspace(partition), Some(walked(engine, partition)));
        }
    }
}

proptest! {
    #[test]
    fn counts_follow_every_change(steps in vec((0..10_u8, 0..2_u32, 0..KEYS.len(), 0..3_u64), 0..30)) {
        check(&Partitioned::new(2, None), &steps);
        check(&Dashmap::new(2, None), &steps);
    }
}

#[test]
fn databases_are_told_by_their_prefixes() {
    let now = 1_800_000_000_000;
    let mut keyspace = Keyspace::default();
    for (key, ttl) in KEYS
        .iter()
        .zip([None, None, Some(32_000), Some(64_000), None, None])
    {
        keyspace.add(key.as_bytes(), ttl.map_or(0, |ttl| now + ttl));
    }
    let counts = [0, 1, 15].map(|number| keyspace.databases[number]);
    let counts = counts.map(|it| (it.records, it.expiring, it.mean_ttl_millis(now)));
    assert_eq!(counts, [(3, 0, 0), (2, 2, 48_000), (1, 0, 0)]);
    assert_eq!(keyspace.databases[1].mean_ttl_millis(now + 100_000), 0);
}
