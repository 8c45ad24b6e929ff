//! Operations that move a partition, on every engine: export while writes go on, import, clear.

use crate::harness::{Stream, delete, get, key_bytes_max, put};
use batchkv_protocol::limits::VALUE_BYTES_MAX;
use batchkv_protocol::record::Record;
use batchkv_protocol::{AnswerBuffer, Counters, Operation, Position};
use batchkv_store::{ChunkOperation, Dashmap, Engine, ExportCursor, Exportable, Partitioned};
use proptest::collection::vec;
use proptest::prelude::{Just, ProptestConfig, Strategy, prop_oneof, proptest};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

/// So few partitions that each has several tables in the engine `partitioned`, as the partition of a single server has.
const PARTITIONS: u32 = 8;
const PARTITION: u32 = 5;
const OTHER_PARTITION: u32 = 6;

type Content = BTreeMap<Vec<u8>, Vec<u8>>;
/// A key, and its new value; none for a delete.
type Write = (Vec<u8>, Option<Vec<u8>>);

/// Short keys, which are in their slots, and long ones.
fn key(number: u64) -> Vec<u8> {
    let mut key = number.to_string().into_bytes();
    key.resize(key.len() + (number % 4) as usize * 5, b'/');
    key
}

fn apply(engine: &impl Engine, operation: Operation<'_>) {
    let position = Position {
        group: 0,
        operation: 0,
    };
    let placed = ChunkOperation {
        position,
        partition: PARTITION,
        operation,
    };
    let mut answers = AnswerBuffer::new(usize::MAX);
    let applied = engine.apply(&[placed], &mut answers, &mut Counters::default());
    assert_eq!(applied, 1);
}

fn write(engine: &impl Engine, (key, value): &Write) {
    match value {
        Some(value) => apply(engine, put(key, value)),
        None => apply(engine, delete(key)),
    }
}

fn replay(content: &mut Content, (key, value): &Write) {
    match value {
        Some(value) => drop(content.insert(key.clone(), value.clone())),
        None => drop(content.remove(key)),
    }
}

/// One call of an export; no key may occur twice.
fn export_step(
    engine: &impl Exportable,
    cursor: &ExportCursor,
    limit_bytes: usize,
    content: &mut Content,
) -> Option<ExportCursor> {
    let (mut bytes, mut records) = (0, 0);
    let next = engine.export(
        PARTITION,
        cursor,
        limit_bytes,
        &mut |key, Record { value, .. }| {
            bytes += key.len() + value.len();
            records += 1;
            let before = content.insert(key.to_vec(), value.to_vec());
            assert_eq!(before, None, "exported twice");
        },
    );
    assert!(bytes <= limit_bytes || records == 1);
    next
}

fn export_all(engine: &impl Exportable, limit_bytes: usize) -> Content {
    let (mut content, mut next) = (Content::new(), Some(ExportCursor::default()));
    while let Some(cursor) = next {
        next = export_step(engine, &cursor, limit_bytes, &mut content);
    }
    content
}

/// The changes between two steps of an export.
#[derive(Debug, Clone)]
enum Between {
    /// Puts of new keys and old ones, which make the table grow.
    Puts(Range<u64>, usize),
    Deletes(Range<u64>),
}

fn between() -> impl Strategy<Value = Between> {
    let keys = || (0..2000_u64, 0..200_u64).prop_map(|(first, count)| first..first + count);
    let bytes = prop_oneof![4 => 0..40_usize, 4 => 100..160_usize, 1 => 0..6000_usize];
    prop_oneof![
        2 => (keys(), bytes).prop_map(|(keys, bytes)| Between::Puts(keys, bytes)),
        1 => keys().prop_map(Between::Deletes),
        // So many that the table shrinks, and compaction moves the remaining records.
        1 => (0..100_u64).prop_map(|first| Between::Deletes(first..2200)),
    ]
}

fn writes(between: &Between, step: usize) -> Vec<Write> {
    let value = |bytes: usize| Some(vec![step as u8; bytes]);
    match between {
        Between::Puts(keys, bytes) => keys.clone().map(|n| (key(n), value(*bytes))).collect(),
        Between::Deletes(keys) => keys.clone().map(|n| (key(n), None)).collect(),
    }
}

/// Exports in steps with writes in between, and checks the content that the export and those writes give together.
fn check_export(engine: &impl Exportable, before: u64, limit_bytes: usize, steps: &[Between]) {
    let mut model = Content::new();
    for number in 0..before {
        let write = (key(number), Some(number.to_le_bytes().to_vec()));
        replay(&mut model, &write);
        self::write(engine, &write);
    }
    let mut throughout = model.clone();
    let (mut copy, mut log) = (Content::new(), Vec::new());
    let mut next = Some(ExportCursor::default());
    for (number, between) in steps.iter().enumerate() {
        if let Some(cursor) = next {
            next = export_step(engine, &cursor, limit_bytes, &mut copy);
        }
        let writes = writes(between, number);
        writes.iter().for_each(|write| self::write(engine, write));
        log.extend(writes);
    }
    while let Some(cursor) = next {
        next = export_step(engine, &cursor, limit_bytes, &mut copy);
    }
    for write in &log {
        throughout.remove(&write.0);
        replay(&mut model, write);
    }
    for (key, value) in &throughout {
        assert_eq!(copy.get(key), Some(value), "a record that nobody touched");
    }
    for write in &log {
        replay(&mut copy, write);
    }
    assert_eq!(copy, model);
    assert_eq!(export_all(engine, 777), model);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "full tier"]
    fn an_export_and_the_writes_since_its_begin_are_the_content(
        before in 0..600_u64,
        limit_bytes in prop_oneof![Just(0), 1..300_usize, 300..20_000_usize],
        steps in vec(between(), 0..25),
    ) {
        check_export(&Partitioned::new(PARTITIONS, None), before, limit_bytes, &steps);
        check_export(&Dashmap::new(PARTITIONS, None), before, limit_bytes, &steps);
        // The engine on disk is slow, so it runs only an eighth of the cases.
        #[cfg(feature = "lsm")]
        if before % 8 == 0 {
            check_export(&crate::lsm::Settling::new(), before, limit_bytes, &steps);
        }
    }
}

/// The writes of one of several threads, on its own keys: ever more of them, so that the table grows.
fn write_many(engine: &impl Engine, writer: u64, done: &AtomicUsize) -> Vec<Write> {
    let (mut stream, mut log) = (Stream(writer), Vec::new());
    for count in 0..40_000 {
        let number = 4 * stream.below(500 + count / 10) + writer;
        let bytes = stream.below(200) as usize;
        let value = (stream.below(4) > 0).then(|| vec![count as u8; bytes]);
        let write = (key(number), value);
        self::write(engine, &write);
        log.push(write);
    }
    done.fetch_add(1, Ordering::Release);
    log
}

/// Repeats an action while two threads write; returns its results and the writes of each thread.
fn beside_writers<T>(
    engine: &impl Engine,
    mut act: impl FnMut() -> T,
) -> (Vec<T>, [Vec<Write>; 2]) {
    let done = &AtomicUsize::new(0);
    thread::scope(|scope| {
        let writers = [0, 1].map(|writer| scope.spawn(move || write_many(engine, writer, done)));
        let mut acts = Vec::new();
        while done.load(Ordering::Acquire) < writers.len() {
            acts.push(act());
        }
        (acts, writers.map(|writer| writer.join().unwrap()))
    })
}

/// The key of a record that no writer touches.
fn key_throughout(number: u64) -> Vec<u8> {
    key(4 * number + 3)
}

fn writers_do_not_disturb_an_export<E: Exportable>(engine: &E) {
    const THROUGHOUT: Range<u64> = 0..2000;
    for key in THROUGHOUT.map(key_throughout) {
        engine.import(PARTITION, &key, &key).unwrap();
    }
    let (exports, logs) = beside_writers(engine, || export_all(engine, 3000));
    let content = export_all(engine, usize::MAX);
    // Each log is complete, so it contains all writes since the start of any export. The last write of a key counts.
    let last: BTreeMap<_, _> = logs.into_iter().flatten().collect();
    for mut copy in exports {
        for key in THROUGHOUT.map(key_throughout) {
            assert_eq!(copy.get(&key), Some(&key));
        }
        for (key, value) in &last {
            replay(&mut copy, &(key.clone(), value.clone()));
        }
        assert!(copy == content);
    }
}

/// So many buckets that a call ends between two of them, and not at its limit of bytes.
fn many_small_records_move<E: Exportable>(engine: &E) {
    const RECORDS: u64 = 40_000;
    for number in 0..RECORDS {
        engine.import(PARTITION, &key(number), b"").unwrap();
    }
    let content = export_all(engine, usize::MAX);
    assert!(
        content
            .into_keys()
            .eq((0..RECORDS).map(key).collect::<BTreeSet<_>>())
    );
}

fn extreme_records_move<E: Exportable>(engine: &E) {
    let long: Vec<u8> = (0..VALUE_BYTES_MAX).map(|at| (at % 251) as u8).collect();
    let mut model = Content::new();
    for key_bytes in [1, 7, 8, 9, 16, 17, 1000, key_bytes_max(engine)] {
        for value_bytes in [0, 1, 8, VALUE_BYTES_MAX] {
            let key = vec![value_bytes as u8 ^ 0x55; key_bytes];
            engine
                .import(PARTITION, &key, &long[..value_bytes])
                .unwrap();
            model.insert(key, long[..value_bytes].to_vec());
        }
    }
    for limit_bytes in [0, 1, 5000, 3 << 20] {
        assert!(export_all(engine, limit_bytes) == model);
    }
}

fn an_import_is_a_put<E: Exportable>(engine: &E) {
    for value in [&b"first"[..], b"", b"third"] {
        engine.import(PARTITION, b"key", value).unwrap();
        assert_eq!(engine.usage().records, 1);
        assert_eq!(export_all(engine, 1)[&b"key"[..]], value);
    }
    let mut counters = Counters::default();
    let placed = ChunkOperation {
        position: Position {
            group: 0,
            operation: 0,
        },
        partition: PARTITION,
        operation: get(b"key"),
    };
    engine.apply(&[placed], &mut AnswerBuffer::new(100), &mut counters);
    assert_eq!(counters.hits, 1);
}

fn clear_removes_one_partition<E: Exportable>(engine: &E) {
    for number in 0..3000 {
        engine
            .import(PARTITION, &key(number), &key(number))
            .unwrap();
        engine.import(OTHER_PARTITION, &key(number), b"").unwrap();
    }
    engine.clear(PARTITION);
    assert_eq!(engine.usage().records, 3000);
    assert_eq!(export_all(engine, 1000), Content::new());
    engine.import(PARTITION, b"again", b"").unwrap();
    assert_eq!(engine.usage().records, 3001);
    engine.clear(OTHER_PARTITION);
    engine.clear(PARTITION);
    assert_eq!(engine.usage().records, 0);
}

/// Other threads write while a partition is cleared repeatedly: no record is counted twice or lost.
fn clear_beside_writers_counts_right<E: Exportable>(engine: &E) {
    let mut number = 0;
    beside_writers(engine, || {
        number += 1;
        let key = key_throughout(number);
        engine.import(PARTITION, &key, b"").unwrap();
        engine.clear(PARTITION);
    });
    let content = export_all(engine, usize::MAX);
    assert_eq!(engine.usage().records, content.len() as u64);
    assert!((0..=number).all(|number| !content.contains_key(&key_throughout(number))));
    engine.clear(PARTITION);
    assert_eq!(engine.usage().records, 0);
}

fn refuses_when_full<E: Exportable>(engine: &E) {
    let value = vec![1; 10_000];
    let refused =
        (0..10_000).find(|number| engine.import(PARTITION, &key(*number), &value).is_err());
    let refused = refused.unwrap();
    assert_eq!(engine.usage().records, refused);
    engine.clear(PARTITION);
    for number in 0..refused {
        engine.import(PARTITION, &key(number), &value).unwrap();
    }
}

macro_rules! on_all {
    ($($test:ident,)*) => {
        mod dashmap {
            $(#[test] fn $test() { super::$test(&super::Dashmap::new(super::PARTITIONS, None)); })*
        }
        mod partitioned {
            $(#[test] fn $test() { super::$test(&super::Partitioned::new(super::PARTITIONS, None)); })*
        }
        #[cfg(feature = "lsm")]
        mod lsm {
            $(#[test] fn $test() { super::$test(&crate::lsm::Settling::new()); })*
        }
    };
}

on_all! {
    writers_do_not_disturb_an_export,
    many_small_records_move,
    extreme_records_move,
    an_import_is_a_put,
    clear_removes_one_partition,
    clear_beside_writers_counts_right,
}

#[test]
fn a_full_store_refuses_an_import() {
    const LIMIT: Option<u64> = Some(4 << 20);
    refuses_when_full(&Dashmap::new(PARTITIONS, LIMIT));
    refuses_when_full(&Partitioned::new(PARTITIONS, LIMIT));
}

#[test]
#[ignore = "full tier"]
fn memory_of_a_cleared_partition_is_used_again() {
    let engine = Partitioned::new(PARTITIONS, None);
    let value = [7; 3000];
    let import = || {
        for number in 0..20_000 {
            let bytes = (number * 37 % 3000) as usize;
            engine
                .import(PARTITION, &key(number), &value[..bytes])
                .unwrap();
        }
    };
    import();
    let after_first = engine.usage().memory_bytes;
    for _ in 0..5 {
        engine.clear(PARTITION);
        assert_eq!(engine.usage().records, 0);
        import();
        assert!(engine.usage().memory_bytes <= after_first);
    }
}
