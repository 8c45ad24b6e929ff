//! Tests of the syncs while a long checkpoint is written.

use batchkv_journal::CheckpointWriter;
use batchkv_simulation::disk::{Faulty, Trouble};

use super::{OPTIONS, Store};

const BLOCK_BYTES: usize = 1 << 20;

#[test]
fn a_long_checkpoint_is_synced_in_parts() {
    let disk = Faulty::new(0);
    let mut checkpoint = CheckpointWriter::begin(&disk, OPTIONS.store, 0).unwrap();
    let mut synced_after = Vec::new();
    for blocks in 1..=20 {
        checkpoint.block(&vec![7; BLOCK_BYTES]).unwrap();
        let before = disk.calls();
        checkpoint.sync_if_due().unwrap();
        if disk.calls() > before {
            synced_after.push(blocks);
        }
    }
    assert_eq!(synced_after, [8, 16]);
}

#[test]
fn a_failed_sync_of_a_part_ends_the_checkpoint_and_loses_no_record() {
    let disk = Faulty::new(0);
    let mut store = Store::start(&disk, 0, 0).unwrap();
    store.append();
    store.sync().unwrap();
    let files = disk.files();

    let mut checkpoint = CheckpointWriter::begin(&disk, OPTIONS.store, 1).unwrap();
    for _ in 0..8 {
        checkpoint.block(&vec![7; BLOCK_BYTES]).unwrap();
    }
    disk.plan(1, Trouble::Error);
    checkpoint.sync_if_due().unwrap_err();
    drop(checkpoint);

    assert_eq!(disk.files(), files);
    Store::start(&disk.after_crash(true), 1, 1).unwrap();
}
