//! Versions, deadlines, listings and sweeps, on every engine.

use crate::harness::PARTITIONS;
use batchkv_protocol::limits::VALUE_BYTES_MAX;
use batchkv_protocol::listing::{ListedKeys, Listing};
use batchkv_protocol::record::{Effect, Meta, Record, Update, decide};
use batchkv_protocol::{AnswerBuffer, Counters, Operation, Position, Refusal};
use batchkv_store::{
    ChunkOperation, Dashmap, Engine as _, ExportCursor, Exportable, KeyLister, Partitioned,
    PlainOnly, Sweep, read_versions,
};
use std::collections::BTreeSet;

fn meta(deadline: u64) -> Meta {
    Meta {
        version: 7,
        deadline,
    }
}

fn write(engine: &impl Exportable, key: &[u8], value: &[u8], meta: Meta) -> Result<(), Refusal> {
    engine.modify(0, key.into(), &mut Vec::new(), |_| {
        Effect::Write(Record { value, meta })
    })
}

/// The record before `effect`.
fn take(engine: &impl Exportable, key: &[u8], effect: Effect<'static>) -> Option<(Vec<u8>, Meta)> {
    let mut found = None;
    let read = engine.modify(0, key.into(), &mut Vec::new(), |old| {
        found = old.map(|old| (old.value.to_vec(), old.meta));
        effect
    });
    read.map(|()| found).unwrap()
}

fn is_hit(engine: &impl Exportable, key: &[u8], now: u64) -> bool {
    let get = ChunkOperation {
        position: Position {
            group: 0,
            operation: 0,
        },
        partition: 0,
        operation: Operation::Get { key: key.into() },
    };
    let (answers, counters) = (&mut AnswerBuffer::new(0), &mut Counters::default());
    engine.apply_with(&[get], answers, counters, &mut PlainOnly { now });
    counters.hits == 1
}

fn records_of_any_length_keep_version_and_deadline(engine: &impl Exportable) {
    let half = VALUE_BYTES_MAX / 2;
    for key in [&b"k"[..], &[b'k'; 60_000]] {
        for bytes in [
            0,
            1,
            112,
            113,
            half - 17,
            half - 16,
            half,
            VALUE_BYTES_MAX - 16,
            VALUE_BYTES_MAX,
            3,
        ] {
            let value = &vec![bytes as u8; bytes];
            write(engine, key, value, meta(9)).unwrap();
            assert!(
                take(engine, key, Effect::Keep) == Some((value.clone(), meta(9))),
                "{bytes}"
            );
            assert!(is_hit(engine, key, 9) && !is_hit(engine, key, 10));
            let (mut next, mut equal) = (Some(ExportCursor::default()), 0);
            while let Some(cursor) = next {
                next = engine.export(0, &cursor, 1, &mut |_, it| {
                    equal += u32::from(
                        it == Record {
                            value,
                            meta: meta(9),
                        },
                    )
                });
            }
            assert_eq!(equal, 1);
        }
        engine.import(0, key, b"plain").unwrap();
        assert_eq!(
            take(engine, key, Effect::Remove),
            Some((b"plain".to_vec(), Meta::default()))
        );
        assert_eq!(engine.records(0), 0);
    }
}

fn a_put_of_the_same_length_removes_version_and_deadline(engine: &impl Exportable) {
    for key in [&b"short"[..], b"longer than a word"] {
        // The second put is as long as the old value together with its version and deadline.
        for value in [&[2; 32][..], &[2; 48]] {
            write(engine, key, &[1; 32], meta(9)).unwrap();
            let put = ChunkOperation {
                position: Position {
                    group: 0,
                    operation: 0,
                },
                partition: 0,
                operation: Operation::Put {
                    key: key.into(),
                    value,
                },
            };
            engine.apply(&[put], &mut AnswerBuffer::new(0), &mut Counters::default());
            assert_eq!(
                take(engine, key, Effect::Remove),
                Some((value.to_vec(), Meta::default()))
            );
        }
    }
}

fn concurrent_increments_all_count(engine: &impl Exportable) {
    let increment = || {
        let [old, new] = &mut [Vec::new(), Vec::new()];
        let added = engine.modify(0, b"n".into(), old, |old| {
            let version = old.map_or(0, |old| old.meta.version) + 1;
            decide(Update::increment(1), old, 1, version, new)
                .unwrap()
                .0
        });
        added.unwrap();
    };
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| (0..5000).for_each(|_| increment()));
        }
    });
    assert_eq!(take(engine, b"n", Effect::Keep).unwrap().0, b"20000");
}

fn a_sweep_finds_exactly_the_expired_records(engine: &impl Exportable) {
    assert_eq!(engine.earliest_deadline(0).get(), None);
    for deadline in 0..6000u64 {
        write(engine, &deadline.to_le_bytes(), b"", meta(deadline)).unwrap();
    }
    assert!(Sweep::begin(engine, 0, 1).is_none());
    drop(Sweep::begin(engine, 0, 2).unwrap());
    for (now, written_meanwhile, earliest) in [(5000, 9000, 5000), (7000, 8000, 8000)] {
        let mut sweep = Sweep::begin(engine, 0, now).unwrap();
        while let Some(keys) = sweep.step(engine, now).unwrap() {
            for key in keys {
                assert!(
                    take(engine, &key, Effect::Remove)
                        .unwrap()
                        .1
                        .is_expired(now)
                );
            }
            write(engine, b"late", b"", meta(written_meanwhile)).unwrap();
        }
        assert_eq!(engine.earliest_deadline(0).get(), Some(earliest));
    }
    assert_eq!(engine.records(0), 2);
}

fn a_listing_has_each_key_once_although_they_are_deleted(engine: &impl Exportable) {
    let keys = (0..1500).map(|number| format!("{}:{number}", number % 3).into_bytes());
    keys.clone()
        .for_each(|key| engine.import(0, &key, b"value").unwrap());
    let mut left: BTreeSet<_> = keys.filter(|key| key.starts_with(b"1:")).collect();
    let page = |lister: &KeyLister, prefix, cursor: &[u8]| {
        let request = &mut Vec::new();
        Listing {
            keys_max: 37,
            prefix,
            cursor,
        }
        .encode(request);
        lister.page(engine, (0, 0), request, |_, _| Ok(true))
    };
    let (mut lister, mut cursor, mut is_last) = (KeyLister::new(Some(1)), Vec::new(), false);
    while !is_last {
        let bytes = page(&lister, b"1:", &cursor).unwrap();
        let listed = ListedKeys::decode(&bytes).unwrap();
        assert!(listed.keys.len() <= 37);
        for key in listed.keys {
            assert!(left.remove(key));
            // All keys go before the restart, and every other one after it.
            if left.len() > 400 || left.len() % 2 == 0 {
                take(engine, key, Effect::Remove);
            }
        }
        if cursor.is_empty() {
            lister = KeyLister::new(Some(1));
        }
        (cursor, is_last) = (listed.cursor.to_vec(), listed.is_last);
        let invalid = Err(Refusal::InvalidCursor);
        assert_eq!(page(&KeyLister::new(Some(2)), b"1:", &cursor), invalid);
        assert_eq!(page(&lister, b"2:", &cursor), invalid);
        assert_eq!(page(&lister, b"1:", &cursor[1..]), invalid);
    }
    assert!(left.is_empty());
}

macro_rules! on_every_engine {
    ($($test:ident),*) => {
        mod every_engine {$(
            #[test]
            fn $test() {
                super::$test(&super::Partitioned::new(1, None));
                super::$test(&super::Dashmap::new(1, None));
                #[cfg(feature = "lsm")]
                super::$test(&crate::lsm::Directory::new().try_open().unwrap());
            }
        )*}
    };
}

on_every_engine!(
    records_of_any_length_keep_version_and_deadline,
    a_put_of_the_same_length_removes_version_and_deadline,
    concurrent_increments_all_count,
    a_sweep_finds_exactly_the_expired_records,
    a_listing_has_each_key_once_although_they_are_deleted
);

#[test]
fn a_full_store_takes_versions_and_deadlines() {
    fn check(engine: &impl Exportable) {
        let keys = (0u32..).map(u32::to_le_bytes);
        let stored: Vec<_> = keys
            .take_while(|key| engine.import(0, key, &[1; 128]).is_ok())
            .collect();
        for key in &stored {
            write(engine, key, &[1; 128], meta(9)).unwrap();
        }
        assert_eq!(
            write(engine, &stored[0], &[1; 2000], meta(9)),
            Err(Refusal::OutOfMemory)
        );
        assert!(engine.usage().memory_bytes < 5 << 19);
    }
    check(&Partitioned::new(PARTITIONS, Some(2 << 20)));
    check(&Dashmap::new(PARTITIONS, Some(2 << 20)));
}

#[test]
fn a_mass_delete_leaves_compact_memory_and_the_other_records() {
    let engine = Partitioned::new(1, None);
    let keys = || (0..10_000_u32).map(u32::to_le_bytes);
    let is_kept = |key: &[u8; 4]| key[0].is_multiple_of(8);
    for key in keys() {
        engine.import(0, &key, &key.repeat(100)).unwrap();
    }
    let full_bytes = engine.memory_bytes();
    engine.begin_mass_delete();
    for key in keys().filter(|key| !is_kept(key)) {
        take(&engine, &key, Effect::Remove);
    }
    assert!(engine.memory_bytes() > full_bytes / 2, "records were moved");
    engine.end_mass_delete();
    assert!(engine.memory_bytes() < full_bytes / 5);
    for key in keys().filter(is_kept) {
        assert_eq!(
            take(&engine, &key, Effect::Keep).unwrap().0,
            key.repeat(100)
        );
    }
}

#[test]
fn writes_are_brief_unless_they_may_compact_or_rehash() {
    assert!(!Dashmap::new(1, None).are_writes_brief());
    let engine = Partitioned::new(1, None);
    let keys = || (0..40_000_u32).map(u32::to_le_bytes);
    for key in keys().chain(keys()) {
        engine.import(0, &key, &key.repeat(100)).unwrap();
        assert!(engine.are_writes_brief());
    }
    engine.begin_mass_delete();
    for key in keys().step_by(2) {
        take(&engine, &key, Effect::Remove);
    }
    assert!(!engine.are_writes_brief());
    engine.end_mass_delete();
    assert!(engine.are_writes_brief());
}

#[test]
fn the_memory_of_versions_from_reads_is_allowed_only_while_they_last() {
    fn check(engine: &impl Exportable, value: &[u8]) {
        let of_read = Meta {
            version: read_versions::after(0),
            deadline: 0,
        };
        let ends: [&dyn Fn(); 5] = [
            &|| engine.import(0, b"k", value).unwrap(),
            &|| engine.import(0, b"k", &[0; 5000]).unwrap(),
            &|| write(engine, b"k", value, meta(9)).unwrap(),
            &|| drop(take(engine, b"k", Effect::Remove)),
            &|| engine.clear(0),
        ];
        for end in ends {
            engine.import(0, b"k", value).unwrap();
            let plain_bytes = engine.live_bytes();
            write(engine, b"k", value, of_read).unwrap();
            assert!(engine.live_bytes() <= plain_bytes + engine.read_version_bytes());
            end();
            assert_eq!(engine.read_version_bytes(), 0, "{}", value.len());
        }
    }
    for bytes in [
        0,
        1,
        112,
        128,
        1000,
        1024,
        VALUE_BYTES_MAX / 2,
        VALUE_BYTES_MAX,
    ] {
        check(&Partitioned::new(1, None), &vec![1; bytes]);
        check(&Dashmap::new(1, None), &vec![1; bytes]);
    }
}

#[cfg(feature = "lsm")]
#[test]
fn files_keep_versions_and_deadlines() {
    let directory = crate::lsm::Directory::new();
    let engine = directory.try_open().unwrap();
    write(&engine, b"k", b"value", meta(9)).unwrap();
    engine.on_disk().unwrap().flush(1).unwrap();
    drop(engine);
    let engine = directory.try_open().unwrap();
    assert_eq!(
        take(&engine, b"k", Effect::Keep),
        Some((b"value".to_vec(), meta(9)))
    );
    assert_eq!(engine.earliest_deadline(0).get(), Some(9));
}
