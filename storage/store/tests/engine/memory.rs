//! Memory use of `partitioned`, and how the engines free memory.

use crate::harness::{Answered, PARTITIONS, Session, Stream, delete, get, put};
use batchkv_protocol::record::Record;
use batchkv_protocol::{Operation, key_placement};
use batchkv_store::{Dashmap, Engine, ExportCursor, Exportable, Partitioned};
use proptest::collection::vec;
use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop_oneof, proptest};
use std::collections::BTreeMap;
use std::ops::Range;

fn keys(count: usize) -> Vec<Vec<u8>> {
    (0..count).map(|key| key.to_string().into_bytes()).collect()
}

#[test]
#[ignore = "full tier"]
fn a_million_records_are_found_and_cost_little() {
    const RECORDS: usize = 1_000_000;
    let engine = Partitioned::new(256, None);
    let mut session = Session::new(&engine);
    let keys = keys(RECORDS);
    let content = [7; 128];
    for keys in keys.chunks(64) {
        let puts: Vec<_> = keys.iter().map(|key| put(key, &content)).collect();
        session.apply(&puts);
    }
    for keys in keys.chunks(64) {
        let gets: Vec<_> = keys.iter().map(|key| get(key)).collect();
        session.apply(&gets);
    }
    assert_eq!(session.counters.hits, RECORDS as u64);
    let usage = engine.usage();
    assert_eq!(usage.records, RECORDS as u64);
    let content_bytes: usize = keys.iter().map(|key| key.len() + content.len()).sum();
    let spare_bytes = 8 * RECORDS;
    assert!(usage.memory_bytes as usize + spare_bytes <= content_bytes * 135 / 100);
}

/// Overwrites everything ten times with values of 1 to 1024 bytes.
#[test]
#[ignore = "full tier"]
fn churn_does_not_leak() {
    const RECORDS: usize = 60_000;
    let engine = Partitioned::new(PARTITIONS, None);
    let mut session = Session::new(&engine);
    let mut sizes = Stream(1);
    let keys = keys(RECORDS);
    let content = [7; 1024];
    let mut memory_bytes = Vec::new();
    for _ in 0..=10 {
        let mut live_bytes = 0;
        for keys in keys.chunks(64) {
            let puts: Vec<Operation<'_>> = keys
                .iter()
                .map(|key| put(key, &content[..1 + sizes.below(1024) as usize]))
                .collect();
            session.apply(&puts);
            live_bytes += puts.iter().map(put_bytes).sum::<usize>();
        }
        memory_bytes.push(engine.usage().memory_bytes);
        assert!(engine.usage().memory_bytes as usize <= live_bytes * 16 / 10);
    }
    // The free blocks come and go, and each round has other sizes.
    let allowed_bytes = memory_bytes[1] + memory_bytes[1] / 32;
    assert!(memory_bytes[10] <= allowed_bytes, "{memory_bytes:?}");
    assert_eq!(session.counters.refused, 0);
}

fn put_bytes(operation: &Operation<'_>) -> usize {
    match operation {
        Operation::Put { key, value } => key.len() + value.len(),
        _ => 0,
    }
}

/// Short keys and long ones.
fn key(number: u64) -> Vec<u8> {
    format!("{number}{}", ["", "", ", a long key"][number as usize % 3]).into_bytes()
}

fn partition(key: &[u8]) -> u32 {
    key_placement(key) as u32 % PARTITIONS
}

/// Puts new keys from `first` on until the engine refuses one; returns the number of stored records.
fn fill(engine: &impl Exportable, first: u64, value_bytes: usize) -> u64 {
    let value = vec![7; value_bytes];
    let is_stored = |key: &Vec<u8>| engine.import(partition(key), key, &value).is_ok();
    (first..).map(key).take_while(is_stored).count() as u64
}

#[test]
#[ignore = "full tier"]
fn memory_of_deleted_records_takes_values_of_another_size() {
    let new = || Partitioned::new(PARTITIONS, Some(4 << 20));
    for (before, after) in [
        (100, 2048),
        (0, 2048),
        (2048, 100),
        (20_000, 300),
        (40, 100_000),
    ] {
        let fresh = fill(&new(), 1_000_000, after);
        for (kept_tenths, percent_min) in [(0, 99), (1, 75)] {
            let (engine, mut stream) = (new(), Stream(1));
            let mut session = Session::new(&engine);
            for number in 0..fill(&engine, 0, before) {
                if stream.below(10) >= kept_tenths {
                    session.one(delete(&key(number)));
                }
            }
            let stored = fill(&engine, 1_000_000, after);
            assert!(
                stored * 100 >= fresh * percent_min,
                "{stored} of {fresh} values of {after} bytes after {before}, {kept_tenths} tenths kept"
            );
        }
    }
}

#[test]
fn a_full_store_takes_the_blocks_that_an_idle_thread_has_freed() {
    let engine = &Partitioned::new(PARTITIONS, Some(4 << 20));
    fill(engine, 0, 1000);
    let full_bytes = engine.live_bytes();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            (0..10).for_each(|number| drop(Session::new(engine).one(delete(&key(3 * number)))))
        });
    });
    assert!(engine.live_bytes() <= full_bytes - 10 * 1000);
    for key in (0..10).map(|number| key(3 * number)) {
        engine.import(partition(&key), &key, &[8; 1000]).unwrap();
    }
}

#[derive(Debug, Clone)]
enum Step {
    /// Puts these keys, with values whose lengths are spread over the range.
    Put(Range<u64>, Range<u64>),
    /// Deletes records at random, and keeps this many of ten.
    Delete(u64),
    Clear(Range<u32>),
}

fn step() -> impl Strategy<Value = Step> {
    let lengths = prop_oneof![
        3 => (0..300_u64).prop_map(|bytes| bytes..bytes + 1),
        1 => (300..40_000_u64).prop_map(|bytes| bytes..bytes + 1),
        2 => (1..4000_u64).prop_map(|bytes| 0..bytes),
    ];
    let put = |(first, count, lengths): (u64, u64, Range<u64>)| {
        Step::Put(first..first + count.min((2 << 20) / lengths.end), lengths)
    };
    prop_oneof![
        4 => (0..6000_u64, 0..6000_u64, lengths).prop_map(put),
        3 => (0..10_u64).prop_map(Step::Delete),
        1 => (0..PARTITIONS).prop_map(|first| Step::Clear(first..PARTITIONS)),
    ]
}

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// The most free memory that an engine may hold: a share of the live bytes, and a short span for each small size class.
fn free_bytes_max(live_bytes: u64) -> u64 {
    live_bytes / 10 + (4 << 10)
}

fn apply_step(
    engine: &impl Exportable,
    limit: Option<u64>,
    step: &Step,
    stream: &mut Stream,
    model: &mut Model,
) {
    let mut session = Session::new(engine);
    match step {
        Step::Put(numbers, lengths) => {
            for key in numbers.clone().map(key) {
                let bytes = lengths.start + stream.below(lengths.end - lengths.start);
                let value = vec![stream.next() as u8; bytes as usize];
                if session.one(put(&key, &value)) == Answered::Stored {
                    model.insert(key, value);
                    continue;
                }
                assert!(model.get(&key).is_none_or(|old| old.len() < value.len()));
                let needed_bytes = engine.live_bytes() + bytes * 9 / 8;
                assert!(needed_bytes + free_bytes_max(needed_bytes) > limit.unwrap());
            }
        }
        Step::Delete(kept) => model.retain(|key, _| {
            stream.below(10) < *kept
                || session.one(delete(key)) != Answered::Deleted { existed: true }
        }),
        Step::Clear(partitions) => {
            partitions.clone().for_each(|number| engine.clear(number));
            model.retain(|key, _| !partitions.contains(&partition(key)));
        }
    }
}

fn content(engine: &impl Exportable) -> Model {
    let mut content = Model::new();
    for partition in 0..PARTITIONS {
        let mut next = Some(ExportCursor::default());
        while let Some(cursor) = next {
            next = engine.export(
                partition,
                &cursor,
                usize::MAX,
                &mut |key, Record { value, .. }| {
                    assert_eq!(content.insert(key.to_vec(), value.to_vec()), None);
                },
            );
        }
    }
    content
}

fn check_accounting(engine: &impl Exportable, limit: Option<u64>, steps: &[Step], seed: u64) {
    let (empty, mut stream, mut model) = (engine.usage(), Stream(seed), Model::new());
    for step in steps.iter().chain([&Step::Delete(0)]) {
        apply_step(engine, limit, step, &mut stream, &mut model);
        assert!(content(engine) == model);
        let (usage, live_bytes) = (engine.usage(), engine.live_bytes());
        assert_eq!(usage.records, model.len() as u64);
        assert!(usage.memory_bytes <= limit.unwrap_or(u64::MAX));
        let allowed = live_bytes..=live_bytes + free_bytes_max(live_bytes);
        assert!(
            allowed.contains(&usage.memory_bytes),
            "{usage:?}, {live_bytes} live"
        );
        let value_bytes: u64 = model.values().map(|value| value.len() as u64).sum();
        let record_bytes = live_bytes - empty.memory_bytes;
        assert!(record_bytes >= value_bytes);
        // In a full engine, a shorter value may stay in the block of a longer one.
        assert!(limit.is_some() || record_bytes <= value_bytes * 9 / 8 + 160 * usage.records);
    }
    assert_eq!(
        (engine.usage(), engine.live_bytes()),
        (empty, empty.memory_bytes)
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "full tier"]
    fn accounting_follows_fills_deletes_and_shifts_of_size(
        limit in prop_oneof![Just(None), (128_u64 << 10..2 << 20).prop_map(Some)],
        steps in vec(step(), 1..10),
        seed in any::<u64>(),
    ) {
        check_accounting(&Partitioned::new(PARTITIONS, limit), limit, &steps, seed);
        check_accounting(&Dashmap::new(PARTITIONS, limit), limit, &steps, seed);
    }
}
