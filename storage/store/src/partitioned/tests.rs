//! Words that no thread but an unlucky one ever sees.

use super::locator::Locator;
use super::slab::Block;
use super::table::Finding;
use super::words::copy_in;
use super::*;
use batchkv_protocol::record::Record;
use batchkv_protocol::{AnswerBuffer, Operation, Position};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;

/// The hash of a long key may equal the content of an empty slot.
#[test]
fn a_long_key_whose_hash_is_0_is_found_only_where_it_is() {
    let slab = Slab::new(None);
    let table = Table::new(&slab, RecordCount::for_each(1).next().unwrap());
    let bytes = &b"longer than a word"[..];
    let key = Key {
        bytes,
        word: 0,
        hash: 0,
    };
    let mut lookup = Lookup::new(&slab, &table, key);
    lookup.search(&slab);
    assert!(matches!(lookup.finding, Finding::Absent));
    let block = slab.allocate(key.block_bytes(0)).unwrap();
    let [length, words @ ..] = slab.words(block.unit) else {
        panic!("a block has words");
    };
    length.store(bytes.len() as u64, Relaxed);
    copy_in(bytes, words);
    let guard = lookup.lock(&slab);
    let content = (key.word, Locator::new(Some(block), Record::default(), &key));
    bucket::push(&slab, lookup.head, content).unwrap();
    drop(guard);
    lookup.search(&slab);
    assert!(matches!(lookup.finding, Finding::Present(_)));
}

#[test]
fn a_put_leaves_the_record_of_another_long_key_with_its_hash_alone() {
    let store = Partitioned::new(1, None);
    let put = ChunkOperation {
        position: Position {
            group: 0,
            operation: 0,
        },
        partition: 0,
        operation: Operation::Put {
            key: "the first long key".into(),
            value: b"new",
        },
    };
    let other = Key {
        bytes: b"the other long key",
        ..Key::new(put.operation.key(), &store.secrets)
    };
    store.put(0, other, b"old").unwrap();
    store.apply(&[put], &mut AnswerBuffer::new(0), &mut Counters::default());
    assert_eq!(store.usage().records, 2);
}

/// A read that runs during a write may return any word.
#[test]
fn a_locator_that_leads_nowhere_is_no_harm() {
    let store = Partitioned::new(1, None);
    for bytes in [&b"short"[..], b"longer than a word"] {
        let placed = ChunkOperation {
            position: Position {
                group: 0,
                operation: 0,
            },
            partition: 0,
            operation: Operation::Get { key: bytes.into() },
        };
        let key = Key::new(placed.operation.key(), &store.secrets);
        let mut lookup = Lookup::new(&store.slab, store.table(0, key.hash), key);
        let guard = lookup.lock(&store.slab);
        let block = Block {
            unit: u32::MAX,
            class: 0,
        };
        let content = (
            key.word,
            Locator::new(Some(block), Record::plain(&[0; 1000]), &key),
        );
        bucket::push(&store.slab, lookup.head, content).unwrap();
        drop(guard);
        store.stage([placed].iter(), &mut [None; CHUNK_OPERATIONS]);
    }
}

/// It is unknown where the change stopped, and so what the bucket contains: every thread that needs the bucket panics.
#[test]
fn a_bucket_whose_change_a_panic_interrupted_is_read_by_nobody() {
    let store = Partitioned::new(2, None);
    store.import(0, b"key", b"value").unwrap();
    store.import(1, b"key", b"value").unwrap();
    let panics = |act: &dyn Fn()| catch_unwind(AssertUnwindSafe(act)).is_err();
    assert!(panics(&|| {
        let key = Key::new((&b"key"[..]).into(), &store.secrets);
        let _guard = Lookup::new(&store.slab, store.table(0, key.hash), key).lock(&store.slab);
        panic!("the test's own panic, in the middle of a change");
    }));
    let export = |partition| {
        let mut records = 0;
        let mut count = |_: &[u8], _: Record<'_>| records += 1;
        let mut next = Some(ExportCursor::default());
        while let Some(cursor) = next {
            next = store.export(partition, &cursor, 100, &mut count);
        }
        records
    };
    let get = |partition| {
        let placed = ChunkOperation {
            position: Position {
                group: 0,
                operation: 0,
            },
            partition,
            operation: Operation::Get {
                key: (&b"key"[..]).into(),
            },
        };
        let mut answers = AnswerBuffer::new(100);
        store.apply(&[placed], &mut answers, &mut Counters::default());
    };
    assert!(panics(&|| get(0)));
    assert!(panics(&|| store.import(0, b"key", b"new").unwrap()));
    assert!(panics(&|| {
        export(0);
    }));
    assert!(panics(&|| store.clear(0)));
    get(1);
    store.import(1, b"key", b"new").unwrap();
    assert_eq!(export(1), 1);
}

/// A page that the system has taken back reads as zeros.
#[cfg(target_os = "linux")]
#[test]
fn freed_pages_go_back_to_the_system() {
    use crate::system::IDLE_BYTES_MIN;
    let store = Partitioned::new(1, None);
    for number in 0..8000_u32 {
        store
            .import(0, &number.to_le_bytes(), &[0xFF; 2048])
            .unwrap();
    }
    let written_bytes = || {
        let words = store.slab.words(0).iter().take((20 << 20) / 8);
        8 * words.filter(|word| word.load(Relaxed) == u64::MAX).count()
    };
    assert_eq!(written_bytes(), 8000 * 2048);
    store.clear(0);
    assert!(written_bytes() < 2 * IDLE_BYTES_MIN, "{}", written_bytes());
}

/// Only this comparison separates long keys with equal hashes.
#[test]
fn a_block_begins_only_with_its_own_key() {
    let secrets = Secrets::random();
    for key_bytes in 9..=80 {
        let own: Vec<u8> = (1..=key_bytes).collect();
        let block: Vec<_> = (0..16).map(|_| u64::from(key_bytes).into()).collect();
        copy_in(&own, &block[1..]);
        let hash = Key::new((&own).into(), &secrets).hash;
        assert!(Key::new((&own).into(), &secrets).begins(&block));
        let changed = |at: usize| [&own[..at], &[0], own.get(at + 1..).unwrap_or(&[])].concat();
        for other in (0..=own.len()).map(changed) {
            let other = Key::new((&other).into(), &secrets);
            assert!(!other.begins(&block) && other.hash != hash, "{other:?}");
        }
    }
}

#[test]
fn a_get_does_not_take_the_record_of_another_key_with_its_hash() {
    let store = Partitioned::new(1, None);
    let wanted = b"the wanted key".into();
    let other = Key {
        bytes: b"some other key",
        ..Key::new(wanted, &store.secrets)
    };
    store.put(0, other, b"value").unwrap();
    let placed = ChunkOperation {
        position: Position {
            group: 0,
            operation: 0,
        },
        partition: 0,
        operation: Operation::Get { key: wanted },
    };
    let mut counters = Counters::default();
    store.apply(&[placed], &mut AnswerBuffer::new(100), &mut counters);
    assert_eq!((counters.gets, counters.hits), (1, 0));
}

#[test]
fn samples_once_around_the_circle_have_each_key_once() {
    for partitions in [1, 64] {
        let store = Partitioned::new(partitions, None);
        let key = |number: usize| format!("{number:0width$}", width = number % 40).into_bytes();
        let mut keys: Vec<_> = (0..5000).map(key).collect();
        keys.iter()
            .for_each(|key| store.import(0, key, b"").unwrap());
        let mut sampled = Vec::new();
        for part in 0..8_u64 {
            let start = (u64::MAX / 3).wrapping_add(part << 61);
            store.sample_keys(0, start, 1 << 61, &mut |key, _| sampled.push(key.to_vec()));
        }
        keys.sort();
        sampled.sort();
        assert_eq!(sampled, keys);
    }
}
