//! A log that is slow, full or failed, as sessions see it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use batchkv_journal::{Directory, DiskBudget, File, JournalFault, LogMark, Options, Replay, open};
use batchkv_protocol::{Answer, AnswerSink, Counters, Key, Operation, Position, Refusal};
use batchkv_store::{ChunkOperation, Dashmap};

use super::key_locks::KeyLocks;
use super::log::Log;
use super::log_record::row_of;
use super::{Durability, DurableShared, SyncPolicy};
use crate::executor::commit_wait::{CommitWait as _, ReleaseDecision};

pub(super) const OPTIONS: Options = Options {
    store: [1; 16],
    segment_bytes: 4096,
    zeros_bytes: 0,
};

/// The disk's state: it works.
const WELL: u8 = 0;
/// Each sync fails.
const FAILS_TO_SYNC: u8 = 1;
/// Each write to a file fails.
const FAILS_TO_WRITE: u8 = 2;
/// No file can be created.
const FULL: u8 = 3;
/// Files can be created, but not written to: the file system reserves nothing.
const RESERVES_NOTHING: u8 = 4;

/// A directory that does not keep its data.
#[derive(Debug, Clone, Default)]
struct Forgetful(Arc<AtomicU8>);

impl Forgetful {
    fn is(&self, state: u8) {
        self.0.store(state, Ordering::Relaxed);
    }

    fn fails(&self, state: u8) -> io::Result<()> {
        match self.0.load(Ordering::Relaxed) == state {
            true if state == FULL => Err(io::ErrorKind::StorageFull.into()),
            true if state == RESERVES_NOTHING => Err(io::ErrorKind::QuotaExceeded.into()),
            true => Err(io::Error::other("broken")),
            false => Ok(()),
        }
    }
}

impl Directory for Forgetful {
    type File = Self;

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    fn create(&self, _name: &str, _bytes: u64) -> io::Result<Self> {
        self.fails(FULL).map(|()| self.clone())
    }

    fn open(&self, _name: &str) -> io::Result<Self> {
        Err(io::ErrorKind::NotFound.into())
    }

    fn rename(&self, _from: &str, _to: &str) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, _name: &str) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

impl File for Forgetful {
    fn bytes(&self) -> io::Result<u64> {
        Ok(0)
    }

    fn read_at(&self, _buffer: &mut [u8], _offset: u64) -> io::Result<()> {
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    fn write_at(&self, _bytes: &[u8], _offset: u64) -> io::Result<()> {
        self.fails(RESERVES_NOTHING)?;
        self.fails(FAILS_TO_WRITE)
    }

    fn cut(&self, _bytes: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.fails(FAILS_TO_SYNC)
    }
}

pub(super) struct Nothing;

impl Replay for Nothing {
    fn block(&mut self, _body: &[u8]) -> Result<(), String> {
        Err("nothing was kept".to_owned())
    }

    fn record(&mut self, _sequence: u64, _body: &[u8]) -> Result<(), String> {
        Err("nothing was kept".to_owned())
    }
}

fn start(policy: SyncPolicy) -> (Forgetful, DurableShared<Dashmap, Arc<Forgetful>>) {
    let disk = Forgetful::default();
    let shared = start_on(Arc::new(disk.clone()), policy, Dashmap::new(1, None));
    (disk, shared)
}

pub(super) fn durability(sync: SyncPolicy, checkpoint_after_bytes: u64) -> Durability {
    Durability {
        directory: "unused".into(),
        sync,
        segment_bytes: OPTIONS.segment_bytes,
        checkpoint_after_bytes,
        notice: Arc::new(drop),
    }
}

pub(super) fn start_on<D: Directory>(
    directory: D,
    policy: SyncPolicy,
    engine: Dashmap,
) -> DurableShared<Dashmap, D> {
    let (journal, _) = open(directory, OPTIONS, &mut Nothing).unwrap();
    DurableShared {
        engine: Arc::new(engine),
        key_bytes_max: 100,
        max_memory_bytes: None,
        reservations: batchkv_store::memory_limit::PutReservations::default(),
        key_locks: KeyLocks::new(),
        eviction: Default::default(),
        versions: super::Versions::after(0),
        lister: batchkv_store::KeyLister::new(None),
        log: Log::new(journal, &durability(policy, u64::MAX)),
    }
}

/// The answers: values, absences and acknowledgements, refusals.
#[derive(Default)]
struct CollectedAnswers(Vec<Result<Option<Vec<u8>>, Refusal>>);

impl AnswerSink for CollectedAnswers {
    type Mark = usize;

    fn mark(&self) -> usize {
        self.0.len()
    }

    fn rewind(&mut self, mark: usize) {
        self.0.truncate(mark);
    }

    fn answer(&mut self, _position: Position, answer: Answer<'_>) -> bool {
        self.0.push(match answer {
            Answer::Value(value) => Ok(Some(value.to_vec())),
            Answer::Refused(reason) => Err(reason),
            _ => Ok(None),
        });
        true
    }

    fn value(&mut self, _position: Position, value_bytes: usize) -> Option<&mut [u8]> {
        self.0.push(Ok(Some(vec![0; value_bytes])));
        self.0.last_mut()?.as_mut().ok()?.as_deref_mut()
    }

    fn refer(&mut self, _record: u64) {}
}

impl DurableShared<Dashmap, Arc<Forgetful>> {
    /// Executes one operation and returns its answer.
    fn execute(&self, operation: Operation<'_>) -> Result<Option<Vec<u8>>, Refusal> {
        let position = Position {
            group: 0,
            operation: 0,
        };
        let placed = ChunkOperation {
            position,
            partition: 0,
            operation,
        };
        let (mut told, mut counters) = (CollectedAnswers::default(), Counters::default());
        assert_eq!(self.apply(&[placed], &mut told, &mut counters), 1);
        told.0.remove(0)
    }

    /// Executes an operation as a connection does. Returns its answer and the mark.
    fn converse(&self, operation: Operation<'_>) -> (Result<Option<Vec<u8>>, Refusal>, u64) {
        let entry = self.log.enter();
        let told = self.execute(operation);
        (told, self.log.mark(entry))
    }
}

fn put<'a>(key: &'a str, value: &'a str) -> Operation<'a> {
    let (key, value) = (Key::from(key), value.as_bytes());
    Operation::Put { key, value }
}

fn get(key: &str) -> Operation<'_> {
    let key = Key::from(key);
    Operation::Get { key }
}

fn value(text: &str) -> Result<Option<Vec<u8>>, Refusal> {
    Ok(Some(text.into()))
}

#[test]
fn unsynced_writes_are_readable_but_unacknowledged() {
    let (_disk, shared) = start(SyncPolicy::Always);
    let (stored, written) = shared.converse(put("a", "1"));
    let (found, read) = shared.converse(get("a"));
    assert_eq!((stored, found), (Ok(None), value("1")));
    for mark in [written, read] {
        assert_eq!(shared.log.pass(mark), ReleaseDecision::Later);
    }
    shared.log.make_durable().unwrap();
    for mark in [written, read] {
        assert_eq!(shared.log.pass(mark), ReleaseDecision::Now);
    }
}

#[test]
fn the_committer_is_woken_when_an_answer_waits_for_unwritten_records() {
    let (_disk, shared) = start(SyncPolicy::Always);
    shared
        .log
        .signals
        .committer
        .set(std::thread::current())
        .unwrap();
    let (_, mark) = shared.converse(put("a", "1"));
    // This uses up any earlier wake-up.
    std::thread::park_timeout(Duration::ZERO);
    assert_eq!(shared.log.pass(mark), ReleaseDecision::Later);
    let timeout = Duration::from_secs(60);
    let parked = Instant::now();
    std::thread::park_timeout(timeout);
    assert!(parked.elapsed() < timeout, "no wake-up came");
}

#[test]
fn after_a_failed_sync_only_durable_records_are_answered() {
    let (disk, shared) = start(SyncPolicy::Always);
    let (_, safe) = shared.converse(put("a", "1"));
    shared.log.make_durable().unwrap();
    let (_, unsafe_mark) = shared.converse(put("b", "2"));
    let entered = shared.log.enter();
    disk.is(FAILS_TO_SYNC);
    assert!(shared.log.make_durable().is_err());
    disk.is(WELL);
    assert!(shared.log.make_durable().is_err());
    assert_eq!(shared.log.pass(safe), ReleaseDecision::Now);
    assert_eq!(shared.log.pass(unsafe_mark), ReleaseDecision::Never);
    // An execution that began before the failure may have read lost writes.
    assert_eq!(
        shared.log.pass(shared.log.mark(entered)),
        ReleaseDecision::Never
    );
    let failed = Err(Refusal::DiskFailed);
    for (operation, expected) in [
        (get("a"), value("1")),
        (get("b"), failed.clone()),
        (get("c"), Ok(None)),
        (put("a", "3"), failed),
        (get("a"), value("1")),
    ] {
        let (told, mark) = shared.converse(operation);
        assert_eq!(told, expected, "{operation:?}");
        assert_eq!(shared.log.pass(mark), ReleaseDecision::Now);
    }
}

#[test]
fn without_syncs_answers_leave_after_the_write() {
    let (disk, shared) = start(SyncPolicy::None);
    let (_, first) = shared.converse(put("a", "1"));
    assert_eq!(shared.log.pass(first), ReleaseDecision::Now);
    // No answer waits for a sync, so a failed sync breaks no promise.
    disk.is(FAILS_TO_SYNC);
    assert!(shared.log.make_durable().is_err());
    assert_eq!(shared.converse(get("a")).0, value("1"));
    assert_eq!(shared.converse(put("a", "2")).0, Err(Refusal::DiskFailed));

    let (disk, shared) = start(SyncPolicy::None);
    let (_, lost) = shared.converse(put("a", "1"));
    disk.is(FAILS_TO_WRITE);
    assert_eq!(shared.log.pass(lost), ReleaseDecision::Never);
    assert_eq!(shared.converse(get("a")).0, Err(Refusal::DiskFailed));
    assert_eq!(shared.converse(get("b")).0, Ok(None));
}

#[test]
fn a_full_disk_is_known_before_anything_waits_for_it_and_forgotten_when_there_is_space() {
    for policy in [SyncPolicy::Always, SyncPolicy::None] {
        let (disk, shared) = start(policy);
        let directory = Arc::new(disk.clone());
        shared.log.prepare(&directory, true).unwrap();
        assert_eq!(shared.log.refusal(), None);
        disk.is(FULL);
        let long = "x".repeat(1000);
        while shared.log.refusal().is_none() {
            let (_, mark) = shared.converse(put("a", &long));
            shared.log.prepare(&directory, true).unwrap();
            shared.log.make_durable().unwrap();
            assert_eq!(shared.log.pass(mark), ReleaseDecision::Now);
        }
        assert_eq!(shared.log.refusal(), Some(Refusal::DiskFull));
        assert_eq!(shared.execute(put("b", "2")), Err(Refusal::DiskFull));
        assert_eq!(shared.execute(get("a")), value(&long));
        let append = |write| {
            shared.log.append([row_of(write)].into_iter()).unwrap();
            shared.log.last()
        };
        let longer = "x".repeat(OPTIONS.segment_bytes as usize);
        // A write that was admitted before still fits into the remaining space.
        let mark = append(put("b", "2"));
        shared.log.make_durable().unwrap();
        assert_eq!(shared.log.pass(mark), ReleaseDecision::Now);
        // If a write does not fit, its answer waits.
        let waits = append(put("c", &longer));
        assert!(matches!(shared.log.make_durable(), Err(JournalFault::Full)));
        assert_eq!(shared.log.pass(waits), ReleaseDecision::Later);
        disk.is(WELL);
        shared.log.prepare(&directory, true).unwrap();
        shared.log.make_durable().unwrap();
        assert_eq!(shared.log.pass(waits), ReleaseDecision::Now);
        assert_eq!(shared.log.refusal(), None);
    }
}

#[test]
fn a_disk_without_space_for_waiting_records_is_full_until_they_are_written() {
    let (disk, shared) = start(SyncPolicy::Always);
    let directory = Arc::new(disk.clone());
    disk.is(RESERVES_NOTHING);
    let (_, waits) = shared.converse(put("a", "1"));
    assert!(matches!(shared.log.make_durable(), Err(JournalFault::Full)));
    for _ in 0..3 {
        shared.log.prepare(&directory, true).unwrap();
        assert_eq!(shared.log.refusal(), Some(Refusal::DiskFull));
    }
    assert_eq!(shared.log.pass(waits), ReleaseDecision::Later);
    disk.is(WELL);
    shared.log.prepare(&directory, true).unwrap();
    assert_eq!(shared.log.refusal(), None);
    shared.log.make_durable().unwrap();
    assert_eq!(shared.log.pass(waits), ReleaseDecision::Now);
}

#[test]
fn a_connection_waits_for_another_segment_and_syncs_nothing() {
    let (disk, shared) = start(SyncPolicy::None);
    disk.is(FAILS_TO_SYNC);
    let long = "x".repeat(1000);
    let mut passes = (0..).map(|_| shared.log.pass(shared.converse(put("a", &long)).1));
    let first_late = passes.find(|pass| *pass != ReleaseDecision::Now);
    assert_eq!(first_late, Some(ReleaseDecision::Later));
    assert!(shared.log.needs_segment() && !shared.log.needs_segment());
    disk.is(WELL);
    shared.log.make_durable().unwrap();
    assert_eq!(shared.log.pass(shared.log.last()), ReleaseDecision::Now);
}

#[test]
fn the_next_segment_begins_while_connections_write() {
    let (disk, shared) = start(SyncPolicy::None);
    let directory = Arc::new(disk);
    let long = "x".repeat(500);
    for _ in 0..100 {
        let (_, mark) = shared.converse(put("a", &long));
        assert_eq!(shared.log.pass(mark), ReleaseDecision::Now);
        shared.log.prepare(&directory, true).unwrap();
        shared.log.rotate(&directory).unwrap();
    }
    assert!(!shared.log.needs_segment());
}

#[test]
fn answers_wait_while_the_log_is_far_ahead_of_its_checkpoint() {
    let (_, mut shared) = start(SyncPolicy::None);
    shared.log.budget = DiskBudget::new(&durability(SyncPolicy::None, 0), Default::default());
    let long = "x".repeat(500);
    let mut marks = (0..7).map(|_| shared.converse(put("a", &long)).1);
    let held = marks
        .find(|mark| shared.log.pass(*mark) == ReleaseDecision::Later)
        .unwrap();
    let log = &shared.log;
    log.sync_written().unwrap();
    let is_synced =
        |synced| log.progress().decide(LogMark { written: 0, synced }) == ReleaseDecision::Now;
    assert!(is_synced(held - 1) && !is_synced(held));
    log.budget.begin(log.written_bytes());
    log.budget.copied(2000);
    log.hold(log.waits_for_checkpoint());
    assert_eq!(log.pass(held), ReleaseDecision::Now);
}
