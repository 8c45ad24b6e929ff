//! Compactions that fail lose no records.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use batchkv_store::{DiskEngine as _, Exportable as _, Lsm};

use crate::lsm::Directory;

const RECORDS: u8 = 100;

fn files_in(directory: &Path) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(directory).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// Overwrites all records, and returns the file that their flush has written.
fn flush_round(engine: &Lsm, tables: &Path, round: u8) -> PathBuf {
    let before = files_in(tables);
    for key in 0..RECORDS {
        engine.import(0, &[key], &[round; 2000]).unwrap();
    }
    engine.flush(round.into()).unwrap();
    while engine.is_compacting() {
        std::thread::yield_now();
    }
    (&files_in(tables) - &before).pop_first().unwrap()
}

fn flip_bit(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let place = bytes.len() / 10;
    bytes[place] ^= 1;
    fs::write(file, bytes).unwrap();
}

/// The list of files has one byte for the number of files that overlap.
#[test]
fn the_files_still_open_after_many_flushes_without_a_compaction() {
    let directory = Directory::new();
    let tables = directory.0.join("tables");
    let engine = directory.try_open().unwrap();
    let files: Vec<_> = (0..4).map(|it| flush_round(&engine, &tables, it)).collect();
    flip_bit(&files[1]);
    let failures = (4..300).filter(|sequence| engine.flush(*sequence).is_err());
    assert!(failures.count() > 0);
    drop(engine);
    flip_bit(&files[1]);
    let mut records = 0;
    let scanned = directory
        .try_open()
        .unwrap()
        .scan(0, b"", &mut |_, record| {
            records += u8::from(record.value == [3; 2000]);
            true
        });
    scanned.unwrap();
    assert_eq!(records, RECORDS);
}
