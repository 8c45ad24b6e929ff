//! The engine on disk, set up for the common suites, and tests of the guarantees that only this engine gives.

use crate::harness::{Answered, PARTITIONS, Session, Stream, delete, get, put};
use batchkv_protocol::Key;
use batchkv_protocol::limits::KEY_BYTES_MAX;
use batchkv_protocol::record::Effect;
use batchkv_protocol::record::Record;
use batchkv_protocol::{AnswerSink, Counters, Refusal};
use batchkv_store::{
    ChunkOperation, DiskEngine, EarliestDeadline, Engine, ExportCursor, Exportable, KeyPage, Lsm,
    LsmMemory, OutOfMemory, Usage,
};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::{fs, io};

/// So little memory that the cache of records has its smallest size. It then evicts soon, and takes no record above 12 KiB.
const MEMORY: LsmMemory = LsmMemory {
    cache_bytes: 8 << 10,
    unflushed_bytes: 16 << 20,
};

/// An empty directory, removed when this value is dropped.
pub(crate) struct Directory(pub(crate) PathBuf);

impl Directory {
    pub(crate) fn new() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let name = format!("lsm-{}-{}", std::process::id(), NEXT.fetch_add(1, Relaxed));
        Self(Path::new(env!("CARGO_TARGET_TMPDIR")).join(name))
    }

    fn open(&self) -> Lsm {
        self.try_open().unwrap()
    }

    pub(crate) fn try_open(&self) -> io::Result<Lsm> {
        Lsm::open(&self.0, PARTITIONS, MEMORY)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).unwrap();
    }
}

/// The engine, flushed after each call whose number is a power of two, so that records are in memory, in files and in merged
/// files.
pub(crate) struct Settling {
    engine: Lsm,
    calls: AtomicU64,
    _directory: Directory,
}

impl Settling {
    pub(crate) fn new() -> Self {
        let directory = Directory::new();
        Self {
            engine: directory.open(),
            calls: AtomicU64::new(0),
            _directory: directory,
        }
    }

    fn called(&self) {
        let calls = self.calls.fetch_add(1, Relaxed) + 1;
        if calls.is_power_of_two() {
            self.engine.flush(calls).unwrap();
        }
    }
}

impl Engine for Settling {
    fn modify<'b>(
        &self,
        _: u32,
        _: Key<'_>,
        _: &'b mut Vec<u8>,
        _: impl FnOnce(Option<Record<'b>>) -> Effect<'b>,
    ) -> Result<(), Refusal> {
        unreachable!("the tests of this engine send no updates")
    }

    fn apply(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let applied = self.engine.apply(chunk, answers, counters);
        self.called();
        applied
    }

    /// With an exact count of the records, which the engine only estimates.
    fn usage(&self) -> Usage {
        Usage {
            records: (0..PARTITIONS)
                .map(|partition| self.records(partition))
                .sum(),
            ..self.engine.usage()
        }
    }
}

impl Exportable for Settling {
    fn export(
        &self,
        partition: u32,
        cursor: &ExportCursor,
        limit_bytes: usize,
        sink: &mut dyn FnMut(&[u8], Record<'_>),
    ) -> Option<ExportCursor> {
        self.engine.export(partition, cursor, limit_bytes, sink)
    }

    fn keys(
        &self,
        partition: u32,
        cursor: &ExportCursor,
        page: &mut KeyPage<'_>,
    ) -> Result<Option<ExportCursor>, Refusal> {
        self.engine.keys(partition, cursor, page)
    }

    fn earliest_deadline(&self, partition: u32) -> &EarliestDeadline {
        self.engine.earliest_deadline(partition)
    }

    fn import(&self, partition: u32, key: &[u8], value: &[u8]) -> Result<(), OutOfMemory> {
        let imported = self.engine.import(partition, key, value);
        self.called();
        imported
    }

    fn records(&self, partition: u32) -> u64 {
        self.engine.records(partition)
    }

    fn clear(&self, partition: u32) {
        self.engine.clear(partition);
        self.called();
    }

    fn on_disk(&self) -> Option<&dyn DiskEngine> {
        self.engine.on_disk()
    }
}

#[test]
fn flushed_records_are_there_after_reopening() {
    let directory = Directory::new();
    for life in 0..4_u8 {
        let engine = directory.open();
        assert_eq!(engine.flushed().unwrap(), u64::from(life) * 10);
        let mut session = Session::new(&engine);
        for number in 0..500_u32 {
            let key = number.to_le_bytes();
            let before = match life {
                0 => Answered::Missing,
                _ => Answered::Value(vec![life - 1; number as usize]),
            };
            assert_eq!(session.one(get(&key)), before);
            session.one(put(&key, &vec![life; number as usize]));
        }
        session.one(put(b"deleted", b""));
        engine.flush(1).unwrap();
        session.one(delete(b"deleted"));
        engine.flush(u64::from(life + 1) * 10).unwrap();
        session.one(put(b"late", b""));
        drop(engine);
        let engine = directory.open();
        assert_eq!(Session::new(&engine).one(get(b"late")), Answered::Missing);
        assert_eq!(
            Session::new(&engine).one(get(b"deleted")),
            Answered::Missing
        );
    }
}

#[test]
fn backpressure_lasts_until_the_flush() {
    let directory = Directory::new();
    let engine = directory.open();
    let mut session = Session::new(&engine);
    let value = vec![1; 1 << 20];
    for number in 0..15_u8 {
        session.one(put(&[number], &value));
    }
    assert!(!engine.is_behind());
    session.one(put(b"one", &value));
    session.one(put(b"more", &value));
    assert!(engine.is_behind());
    engine.flush(1).unwrap();
    assert!(!engine.is_behind());
    assert!(engine.usage().memory_bytes < 2 << 20);
    assert_eq!(session.one(get(b"one")), Answered::Value(value));
}

/// A reader that finds a record in the files must not overwrite a newer one in the cache of recent records.
#[test]
fn a_write_is_read_back_beside_concurrent_reads() {
    let directory = Directory::new();
    let engine = directory.open();
    let write = || {
        let (mut session, mut stream) = (Session::new(&engine), Stream(1));
        for round in 0..100_000_u64 {
            let (key, value) = ([stream.below(50) as u8], round.to_le_bytes());
            let (operation, expected) = match round % 8 {
                0 => (delete(&key), Answered::Missing),
                _ => (put(&key, &value), Answered::Value(value.to_vec())),
            };
            assert_eq!(session.apply(&[operation, get(&key)])[1], expected);
        }
    };
    std::thread::scope(|scope| {
        let writer = scope.spawn(write);
        let (mut session, mut stream) = (Session::new(&engine), Stream(2));
        while !writer.is_finished() {
            session.one(get(&[stream.below(50) as u8]));
        }
    });
}

#[test]
fn reads_return_the_last_write_while_other_threads_evict() {
    let directory = Directory::new();
    let engine = directory.open();
    let write_and_read = |thread: u8| {
        let mut session = Session::new(&engine);
        let mut stream = Stream(u64::from(thread) + 1);
        let mut expected = vec![Answered::Missing; 256];
        for round in 0..10_000_u32 {
            let written = stream.below(256) as u8;
            // Every sixteenth value is too long for the cache.
            let bytes = if round % 16 == 0 {
                20_000
            } else {
                100 + stream.below(400) as usize
            };
            let value = round.to_le_bytes().repeat(bytes / 4);
            session.one(put(&[thread, written], &value));
            expected[usize::from(written)] = Answered::Value(value);
            let read = stream.below(256) as u8;
            assert!(session.one(get(&[thread, read])) == expected[usize::from(read)]);
        }
    };
    std::thread::scope(|scope| {
        for thread in 0..3 {
            scope.spawn(move || write_and_read(thread));
        }
    });
}

#[test]
fn keys_that_the_files_cannot_have_are_refused() {
    let directory = Directory::new();
    let engine = directory.open();
    let mut session = Session::new(&engine);
    let (longest, longer) = (engine.key_bytes_max(), vec![1; KEY_BYTES_MAX]);
    assert!(longest < longer.len());
    let refused = Answered::Refused(Refusal::KeyTooLong);
    assert_eq!(session.one(put(&longer, b"")), refused);
    assert_eq!(session.one(get(&longer)), Answered::Missing);
    let absent = Answered::Deleted { existed: false };
    assert_eq!(session.one(delete(&longer)), absent);
    assert_eq!(session.one(put(&longer[..longest], b"")), Answered::Stored);
}

/// The result of a scan of a partition from `start` on, up to `wanted` records.
fn scan(engine: &Lsm, partition: u32, start: &[u8], wanted: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut found = Vec::new();
    let mut take = |key: &[u8], Record { value, .. }: Record<'_>| {
        found.push((key.to_vec(), value.to_vec()));
        found.len() < wanted
    };
    engine.scan(partition, start, &mut take).unwrap();
    found
}

/// The records are in memory, in files and in merged files, next to overwritten and deleted records.
#[test]
fn a_scan_gives_the_records_of_its_partition_in_the_order_of_their_keys() {
    let directory = Directory::new();
    let engine = directory.open();
    let (mut model, mut stream) = (BTreeMap::new(), Stream(1));
    for round in 1..=12_u64 {
        for _ in 0..300 {
            let number = stream.below(2000);
            let key = [
                number.to_string().as_bytes(),
                &[0xff; 3][..number as usize % 4],
            ]
            .concat();
            for partition in [3, 4] {
                engine
                    .import(partition, &key, &round.to_le_bytes())
                    .unwrap();
            }
            model.insert(key, round.to_le_bytes().to_vec());
        }
        if round.is_multiple_of(4) {
            engine.clear(3);
            model.clear();
        }
        if round.is_multiple_of(3) {
            engine.flush(round).unwrap();
        }
        for _ in 0..20 {
            let start = stream.below(2500).to_string().into_bytes();
            let wanted = 1 + stream.below(100) as usize;
            let expected = model.range(start.clone()..).take(wanted);
            let expected: Vec<_> = expected
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect();
            assert_eq!(scan(&engine, 3, &start, wanted), expected);
        }
    }
}

#[test]
fn a_scan_from_a_key_that_the_files_cannot_have_begins_behind_what_it_begins_with() {
    let directory = Directory::new();
    let engine = directory.open();
    let longest = vec![b'k'; engine.key_bytes_max()];
    for key in [&b"j"[..], &longest, b"l"] {
        engine.import(0, key, b"").unwrap();
    }
    let keys = |start: &[u8]| {
        let found = scan(&engine, 0, start, 9).into_iter();
        found.map(|(key, _)| key[0]).collect::<Vec<_>>()
    };
    assert_eq!(keys(&longest), b"kl");
    assert_eq!(keys(&[b'k'; KEY_BYTES_MAX]), b"l");
}

/// Keys in the files begin with the partition: with another number of partitions, no record would be found.
#[test]
fn files_are_refused_with_another_number_of_partitions() {
    let directory = Directory::new();
    directory.open().flush(1).unwrap();
    let refused = Lsm::open(&directory.0, 1, MEMORY).err().unwrap();
    let said = refused.to_string();
    assert!(said.contains("add --partitions 64"), "{said}");
    directory.open();
}
