//! A start needs no more memory than the server had.

use std::sync::Arc;
use std::time::Duration;

use batchkv_journal::{CheckpointWriter, Disk, LogRow, Options, SyncPolicy, open};
use batchkv_protocol::PartitionMap;
use batchkv_store::{Dashmap, Engine as _};

use super::assignment::StoreOwner;
use super::open::restore;
use super::tests::{Nothing, OPTIONS, durability};
use crate::config::{Config, EngineKind};

#[test]
fn an_evicted_record_does_not_return_beside_its_successor() {
    const VALUE: [u8; 10_000] = [7; 10_000];
    let limit_for_two = Some(25_000);
    let config = Config {
        server_index: 0,
        map: PartitionMap::fixed(1, 1).unwrap(),
        addresses: Vec::new(),
        engine: EngineKind::Dashmap,
        threads: 1,
        max_memory_bytes: limit_for_two,
        buffer_bytes_max: 0,
        max_connections: 0,
        idle_timeout: Duration::ZERO,
        eviction: None,
        redis: Default::default(),
        description: Vec::new(),
    };
    let path = tempfile::tempdir().unwrap();
    let disk = Arc::new(Disk::take(path.path()).unwrap());
    let store = StoreOwner::new(0, &config.map).new_id();
    let (mut journal, _) = open(
        Arc::clone(&disk),
        Options { store, ..OPTIONS },
        &mut Nothing,
    )
    .unwrap();
    let put = |key: &'static [u8]| LogRow::plain(key, Some(&VALUE));
    let mut tail = journal.tail();
    for row in [
        put(b"evicted"),
        LogRow::plain(b"evicted", None),
        put(b"successor"),
    ] {
        tail.append(0, |body| row.write(body));
    }
    journal.sync(&tail).unwrap();
    let mut block = Vec::new();
    put(b"old").write(&mut block);
    put(b"successor").write(&mut block);
    let mut checkpoint = CheckpointWriter::begin(&disk, store, 0).unwrap();
    checkpoint.block(&block).unwrap();
    checkpoint.finish().unwrap();

    let records_after_start = |config: &Config| {
        let durability = durability(SyncPolicy::Always, u64::MAX);
        let restored = restore(
            config,
            &durability,
            Arc::clone(&disk),
            Dashmap::new(1, limit_for_two),
        );
        restored.map(|restored| restored.shared.engine.usage().records)
    };
    assert_eq!(records_after_start(&config).unwrap(), 2);
    let without_preview = Config {
        max_memory_bytes: None,
        ..config
    };
    assert!(records_after_start(&without_preview).is_err());
}
