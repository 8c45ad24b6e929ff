//! Flips bits in the files of the engine on disk: the engine detects each flip, or the flip changes nothing that is read.

use crate::harness::{Answered, PARTITIONS, Session, Stream, delete, get, put};
use crate::lsm::Directory;
use batchkv_protocol::Refusal;
use batchkv_protocol::record::Record;
use batchkv_store::{DiskEngine as _, Lsm};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// The default number of flips; the variable `BATCHKV_FLIPS` sets another.
const FLIPS: u64 = 300;
const KEYS: u64 = 300;
/// The log position that the engine records.
const SEQUENCE: u64 = 40;

type Model = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Records in files that overlap: overwritten, deleted and unchanged ones.
fn fill(directory: &Directory) -> Model {
    let (mut model, mut stream) = (Model::new(), Stream(5));
    for round in 1..=3_u8 {
        let engine = directory.try_open().unwrap();
        let mut session = Session::new(&engine);
        for number in 0..KEYS {
            let key = number.to_string().into_bytes();
            let value = match stream.below(4) {
                0 => None,
                _ => Some(vec![round; stream.below(60) as usize]),
            };
            if round == 1 || stream.below(3) == 0 {
                session.one(
                    value
                        .as_ref()
                        .map_or(delete(&key), |value| put(&key, value)),
                );
                model.insert(key, value);
            }
        }
        engine.flush(SEQUENCE).unwrap();
    }
    model
}

/// All files below `directory`: their names there, and their lengths in bytes.
fn files(directory: &Path) -> Vec<(PathBuf, u64)> {
    let mut files = Vec::new();
    for below in ["", "tables"] {
        for entry in fs::read_dir(directory.join(below)).unwrap() {
            let entry = entry.unwrap();
            let metadata = entry.metadata().unwrap();
            if metadata.is_file() {
                files.push((Path::new(below).join(entry.file_name()), metadata.len()));
            }
        }
    }
    files.sort();
    files
}

/// A copy of `from` with one flipped bit.
fn damaged(from: &Path, files: &[(PathBuf, u64)], mut bit: u64) -> Directory {
    let copy = Directory::new();
    fs::create_dir_all(copy.0.join("tables")).unwrap();
    for (name, bytes) in files {
        let mut content = fs::read(from.join(name)).unwrap();
        if let Some(byte) = content.get_mut((bit / 8) as usize) {
            *byte ^= 1 << (bit % 8);
            bit = u64::MAX;
        } else {
            bit = bit.saturating_sub(bytes * 8);
        }
        fs::write(copy.0.join(name), content).unwrap();
    }
    copy
}

/// Reads everything by gets and by scans; returns whether the engine reported any damage.
fn read(engine: &Lsm, model: &Model) -> bool {
    let mut session = Session::new(engine);
    for (key, value) in model {
        match (session.one(get(key)), value) {
            (Answered::Refused(Refusal::DiskFailed), _) | (Answered::Missing, None) => {}
            (Answered::Value(found), Some(value)) if found == *value => {}
            (found, _) => panic!("{key:?}: {found:?} in the place of {value:?}"),
        }
    }
    let (mut scanned, mut is_found) = (BTreeMap::new(), session.counters.refused > 0);
    for partition in 0..PARTITIONS {
        let mut take = |key: &[u8], Record { value, .. }: Record<'_>| {
            let known = model.get(key).and_then(Option::as_deref);
            assert_eq!(known, Some(value), "{key:?}");
            scanned.insert(key.to_vec(), ()).is_none()
        };
        is_found |= engine.scan(partition, b"\0", &mut take).is_err();
    }
    let records = model.values().flatten().count();
    assert!(is_found || scanned.len() == records, "{}", scanned.len());
    match engine.flushed() {
        Ok(flushed) => assert_eq!(flushed, SEQUENCE),
        Err(_) => is_found = true,
    }
    is_found
}

#[test]
#[ignore = "full tier"]
fn a_flipped_bit_is_found_or_changes_nothing() {
    let directory = Directory::new();
    let model = fill(&directory);
    assert!(!read(&directory.try_open().unwrap(), &model));
    let files = files(&directory.0);
    let bits = files.iter().map(|(_, bytes)| bytes * 8).sum();
    let flips = env::var("BATCHKV_FLIPS").map_or(FLIPS, |flips| flips.parse().unwrap());
    let (mut stream, mut found) = (Stream(flips), 0);
    for _ in 0..flips {
        let bit = stream.below(bits);
        let copy = damaged(&directory.0, &files, bit);
        let is_found = match copy.try_open() {
            Ok(engine) => read(&engine, &model),
            Err(_) => true,
        };
        found += u64::from(is_found);
    }
    assert!(found > flips / 2, "{found} of {flips} were found");
}

/// The list names the valid files: a wrong one could bring old records back, or lose some.
#[test]
fn a_list_of_files_with_a_flipped_bit_is_refused() {
    let directory = Directory::new();
    fill(&directory);
    let files = files(&directory.0).into_iter();
    let lists = files.filter(|(name, _)| !name.starts_with("tables"));
    let mut refused = 0;
    for (name, _) in lists {
        let path = directory.0.join(name);
        let whole = fs::read(&path).unwrap();
        for place in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[place] ^= 1 << (place % 8);
            fs::write(&path, &damaged).unwrap();
            assert!(directory.try_open().is_err(), "{path:?}, byte {place}");
            refused += 1;
        }
        fs::write(&path, &whole).unwrap();
    }
    assert!(refused > 100, "{refused}");
    directory.try_open().unwrap();
}
