//! Tests the state machines through the interface that consensus uses: entries are applied by hand, and snapshots are
//! copied between machines.

use batchkv_cluster::Directory;
use batchkv_cluster::directory::{Command, CommandRefusal, CommandResult, ServerDescription};
use batchkv_cluster::limits::SNAPSHOT_BYTES_MAX;
use batchkv_cluster::state_machines::{
    AppliedPosition, DirectoryMachine, PartitionMachine, PartitionSlots, ProposalContext, Workers,
};
use batchkv_cluster::versioned_values::split;
use batchkv_cluster::{Proposal, ProposalAnswer, Write, WriteOutcome};
use batchkv_consensus::limits::CHUNK_BYTES;
use batchkv_consensus::{
    CommittedEntry, Proposal as Proposed, ProposeError, SnapshotImport, SnapshotStream,
    StateMachine,
};
use batchkv_protocol::{Answer as Wire, AnswerSink, Counters, Operation, Position};
use batchkv_store::{ChunkOperation, Engine, Exportable, Partitioned};
use bytes::Bytes;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::thread::{self, ThreadId};

const PARTITIONS: u32 = 4;
const PARTITION: u32 = 3;

fn wait<F: Future>(future: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = { runtime }.build().unwrap();
    runtime.block_on(future)
}

/// A server: an engine, and one partition's machine.
struct Server<P = ()> {
    engine: Arc<Partitioned>,
    slots: Arc<PartitionSlots>,
    machine: PartitionMachine<Partitioned, P>,
}

fn server<P: ProposalContext>() -> Server<P> {
    let slots = Arc::new(PartitionSlots::new(PARTITIONS));
    let engine = Arc::new(Partitioned::new(slots.engine_partitions(), None));
    let workers = Arc::new(Workers::start(2).unwrap());
    let machine =
        PartitionMachine::new(PARTITION, Arc::clone(&engine), Arc::clone(&slots), workers);
    Server {
        engine,
        slots,
        machine,
    }
}

fn put(key: &[u8], value: &[u8]) -> Bytes {
    let writes = vec![Write::Put { key, value }];
    let proposal = Proposal::Writes {
        sequence: None,
        writes,
    };
    proposal.encode().unwrap().into()
}

fn entry<P>(index: u64, proposals: Vec<(Bytes, Option<P>)>) -> CommittedEntry<P> {
    let proposals = proposals.into_iter();
    CommittedEntry {
        index,
        term: 1,
        time_millis: 0,
        proposals: proposals
            .map(|(bytes, context)| Proposed { bytes, context })
            .collect(),
    }
}

/// Collects one value.
struct One(Option<Vec<u8>>);

impl AnswerSink for One {
    type Mark = ();

    fn mark(&self) {}
    fn rewind(&mut self, (): ()) {
        self.0 = None;
    }
    fn answer(&mut self, _: Position, answer: Wire<'_>) -> bool {
        if let Wire::Value(value) = answer {
            self.0 = Some(value.to_vec());
        }
        true
    }
    fn value(&mut self, _: Position, value_bytes: usize) -> Option<&mut [u8]> {
        Some(self.0.insert(vec![0; value_bytes]))
    }
    fn refer(&mut self, _: u64) {}
}

fn read(engine: &Partitioned, slot: u32, key: &[u8]) -> Option<Vec<u8>> {
    let placed = ChunkOperation {
        position: Position {
            group: 0,
            operation: 0,
        },
        partition: slot,
        operation: Operation::Get { key: key.into() },
    };
    let mut one = One(None);
    engine.apply(&[placed], &mut one, &mut Counters::default());
    one.0.map(|stored| split(&stored).unwrap().0.to_vec())
}

/// A pending get.
struct Get(Arc<Partitioned>);

impl ProposalContext for Get {
    type Done = (ProposalAnswer, Option<Vec<u8>>);

    fn applied(self, answer: ProposalAnswer, place: AppliedPosition) -> Self::Done {
        (answer, read(&self.0, place.slot, b"k"))
    }

    fn refused(self, _: &ProposeError) {}
}

#[test]
fn unreplicated_gets_see_their_own_write_and_no_later_one() {
    let mut server = server::<Get>();
    let get = || Some(Get(Arc::clone(&server.engine)));
    let proposals = vec![
        (put(b"k", b"one"), get()),
        (put(b"k", b"two"), None),
        (put(b"k", b"three"), get()),
    ];
    let done = wait(server.machine.apply(vec![entry(1, proposals)]));
    let stored = |version| ProposalAnswer::Applied([WriteOutcome::Stored { version }].into());
    let expected = [
        (stored(1), Some(b"one".to_vec())),
        (stored(3), Some(b"three".to_vec())),
    ];
    assert_eq!(done.unwrap(), expected);
    assert!(server.machine.watch().fault().is_none());
}

/// Sends its answer to a channel when the proposal is applied.
struct Told(std::sync::mpsc::Sender<ProposalAnswer>);

impl ProposalContext for Told {
    type Done = ();

    fn applied(self, answer: ProposalAnswer, _: AppliedPosition) {
        self.0.send(answer).unwrap();
    }

    fn refused(self, _: &ProposeError) {}
}

#[test]
fn a_stopped_replica_ends_its_group_with_unknown_outcomes() {
    let mut server = server::<Told>();
    let (told, answers) = std::sync::mpsc::channel();
    let caller = || Some(Told(told.clone()));
    let faulty = vec![
        (Bytes::from_static(b"no proposal"), caller()),
        (put(b"k", b"four"), caller()),
    ];
    let next = vec![(put(b"k", b"five"), caller())];
    let ended = wait(server.machine.apply(vec![entry(1, faulty), entry(2, next)]));
    assert!(ended.is_err(), "{ended:?}");
    assert!(server.machine.watch().fault().is_some());
    let answers: Vec<ProposalAnswer> = answers.try_iter().collect();
    assert_eq!(
        answers,
        [
            ProposalAnswer::Unknown,
            ProposalAnswer::Unknown,
            ProposalAnswer::Unknown
        ]
    );
}

fn apply(server: &mut Server, index: u64, bytes: Bytes) -> ProposalAnswer {
    let entries = vec![entry(index, vec![(bytes, Some(()))])];
    wait(server.machine.apply(entries)).unwrap().remove(0)
}

fn digest(server: &Server) -> batchkv_cluster::replica::Digest {
    wait(server.machine.watch().digest()).unwrap()
}

#[test]
fn a_snapshot_taken_during_writes_lets_another_member_continue() {
    let (mut one, mut two) = (server(), server());
    let value = vec![7; 50_000];
    for index in 1..=10u64 {
        apply(&mut one, index, put(&index.to_le_bytes(), &value));
    }
    // The other machine's state is replaced.
    apply(&mut two, 1, put(b"old", b"old"));
    let before = two.slots.of(PARTITION);

    let mut snapshot = one.machine.snapshot();
    let mut import = two.machine.import();
    let mut index = 10;
    while let Some(chunk) = wait(snapshot.next()) {
        assert!(chunk.len() <= CHUNK_BYTES);
        index += 1;
        apply(
            &mut one,
            index,
            put(&(index % 7).to_le_bytes(), &[index as u8]),
        );
        wait(import.take(chunk)).unwrap();
    }
    assert!(read(&two.engine, before, b"old").is_some());
    wait(two.machine.install(import)).unwrap();
    let after = two.slots.of(PARTITION);
    assert_ne!(before, after);
    assert_eq!(two.engine.usage().records, one.engine.usage().records);

    // Entries after the one at which the snapshot began.
    for index in 11..=index {
        let bytes = put(&(index % 7).to_le_bytes(), &[index as u8]);
        apply(&mut two, index, bytes);
    }
    assert_eq!(digest(&two), digest(&one));
}

#[test]
fn a_second_import_replaces_an_aborted_one() {
    let (mut one, mut two) = (server(), server());
    apply(&mut one, 1, put(b"k", &vec![1; CHUNK_BYTES]));
    let mut late = two.machine.import();
    let mut snapshot = one.machine.snapshot();
    let first = wait(snapshot.next()).unwrap();
    wait(late.take(first)).unwrap();

    let mut import = two.machine.import();
    let mut again = one.machine.snapshot();
    while let Some(chunk) = wait(again.next()) {
        wait(import.take(chunk)).unwrap();
    }
    let second = wait(snapshot.next()).unwrap();
    assert!(wait(late.take(second)).is_err());
    wait(two.machine.install(import)).unwrap();
    assert_eq!(digest(&two), digest(&one));
}

#[test]
fn an_aborted_snapshot_ends_the_transfer_and_keeps_the_old_state() {
    let (mut one, mut two) = (server(), server());
    apply(&mut two, 1, put(b"k", b"mine"));
    let value = vec![1; 1_000_000];
    let mut snapshot = one.machine.snapshot();
    let mut indexes = 1..;
    let mut write_too_much = || {
        for index in indexes.by_ref().take(SNAPSHOT_BYTES_MAX / 1_000_000 + 2) {
            apply(&mut one, index, put(&[index as u8 % 4], &value));
        }
    };
    // Writes before the first chunk take no memory.
    write_too_much();
    let mut import = two.machine.import();
    wait(import.take(wait(snapshot.next()).unwrap())).unwrap();
    write_too_much();
    let chunk = wait(snapshot.next()).unwrap();
    assert!(wait(import.take(chunk)).is_err());
    assert_eq!(wait(snapshot.next()), None);
    let slot = two.slots.of(PARTITION);
    assert_eq!(read(&two.engine, slot, b"k"), Some(b"mine".to_vec()));
    assert!(wait(two.machine.install(import)).is_err());
}

#[test]
fn the_directory_answers_publishes_changes_and_is_copied() {
    let (mut machine, mut changes) = DirectoryMachine::new(Directory::default());
    let server = ServerDescription {
        token: 1,
        address: "a:1".to_owned(),
        peer_address: "a:2".to_owned(),
        machine: 1,
    };
    let bootstrap = Command::Bootstrap {
        cluster: 7,
        partitions: 4096,
        replicas: 3,
        server,
    };
    let proposals = vec![
        (bootstrap.encode().into(), Some(())),
        (bootstrap.encode().into(), None),
        (Bytes::from_static(b"?"), Some(())),
    ];
    let answers = wait(machine.apply(vec![entry(1, proposals)]));
    let joined = CommandResult::Joined {
        cluster: 7,
        server: 1,
        is_new: true,
    };
    assert_eq!(
        answers.unwrap(),
        [Ok(joined), Err(CommandRefusal::Malformed)]
    );
    assert!(changes.has_changed().unwrap());
    assert_eq!(changes.borrow_and_update().version(), 1);

    let (mut other, copied) = DirectoryMachine::new(Directory::default());
    let (mut snapshot, mut import) = (machine.snapshot(), other.import());
    while let Some(chunk) = wait(snapshot.next()) {
        assert!(chunk.len() <= CHUNK_BYTES);
        wait(import.take(chunk)).unwrap();
    }
    wait(other.install(import)).unwrap();
    assert_eq!(*copied.borrow(), *changes.borrow());
    let mut nonsense = other.import();
    wait(nonsense.take(Bytes::from_static(&[9]))).unwrap();
    assert!(wait(other.install(nonsense)).is_err());
}

/// A context that tells the thread which has applied its proposal, after so many waiting gets.
struct ThreadContext(Option<usize>);

impl ProposalContext for ThreadContext {
    type Done = ThreadId;

    fn waiting_gets(&self) -> Option<usize> {
        self.0
    }

    fn applied(self, _: ProposalAnswer, _: AppliedPosition) -> ThreadId {
        thread::current().id()
    }

    fn refused(self, _: &ProposeError) {}
}

/// Whether the calling thread applies the proposal itself, as the next entry.
fn is_inline(server: &mut Server<ThreadContext>, bytes: Bytes, gets: Option<usize>) -> bool {
    let index = server.machine.watch().newest() + 1;
    let entries = vec![entry(index, vec![(bytes, Some(ThreadContext(gets)))])];
    wait(server.machine.apply(entries)).unwrap() == [thread::current().id()]
}

#[test]
fn only_entries_that_are_quick_for_certain_are_applied_without_the_worker() {
    let mut server = server();
    let short = || put(b"key", b"value");
    assert!(is_inline(&mut server, short(), Some(100)));
    assert!(!is_inline(&mut server, short(), Some(10_000)));
    assert!(!is_inline(&mut server, short(), None));
    let marker = Proposal::ConsistencyMarker.encode().unwrap();
    assert!(!is_inline(&mut server, marker.into(), Some(0)));
    let timed = Proposal::TimedWrites {
        time: 1,
        sequence: None,
        writes: vec![Write::Delete { key: b"key" }],
    };
    assert!(is_inline(
        &mut server,
        timed.encode().unwrap().into(),
        Some(0)
    ));

    // From now on each get may copy a long value, here and in a copy of the replica.
    assert!(!is_inline(
        &mut server,
        put(b"long", &[0; 100_000]),
        Some(0)
    ));
    let mut copy = self::server();
    let mut snapshot = server.machine.snapshot();
    let mut import = copy.machine.import();
    while let Some(chunk) = wait(snapshot.next()) {
        wait(import.take(chunk)).unwrap();
    }
    wait(copy.machine.install(import)).unwrap();
    for server in [&mut server, &mut copy] {
        assert!(is_inline(server, short(), Some(0)));
        assert!(!is_inline(server, short(), Some(100)));
    }
}

#[test]
fn a_short_entry_waits_for_the_job_of_its_worker() {
    let mut server = server::<ThreadContext>();
    let view = server.machine.watch();
    let (finish, finished) = std::sync::mpsc::channel();
    let context = &mut Context::from_waker(Waker::noop());
    let mut job = pin!(view.on_worker(move || finished.recv().unwrap()));
    assert!(job.as_mut().poll(context).is_pending());
    let proposal = (put(b"key", b"value"), Some(ThreadContext(Some(0))));
    let mut applied = pin!(server.machine.apply(vec![entry(1, vec![proposal])]));
    assert!(applied.as_mut().poll(context).is_pending());
    assert_eq!(server.engine.records(server.slots.of(PARTITION)), 0);
    finish.send(()).unwrap();
    assert_ne!(wait(applied).unwrap(), [thread::current().id()]);
}
