//! Groups that are answered later: delayed, out of order, from other threads, and within their bounds.

use std::collections::HashMap;
use std::io::{ErrorKind, Write};
use std::net::TcpListener;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::common::running::{Running, config, runtime};
use crate::common::{Answered, Peer, TIMEOUT, wait_until};
use batchkv_client::{Batch, Client, Options, Outcome};
use batchkv_protocol::limits::{FRAME_BYTES_MAX, PARKED_BYTES_MAX, VALUE_BYTES_MAX};
use batchkv_protocol::{
    Answer, AnswerBuffer, AnswerSink, Control, Counters, Operation, Position, SendBuffer,
};
use batchkv_server::config::Config;
use batchkv_server::executor::pending::PendingGroup;
use batchkv_server::executor::shared_map::SharedMap;
use batchkv_server::executor::{Executor, Group, GroupDecision, ImmediateExecutor};
use batchkv_server::native::session::ChunkBuffer;
use batchkv_store::{ChunkOperation, Dashmap, Usage};
use batchkv_workload::random::Random;

/// The outcomes of a group's writes, by operation. The other operations are executed when the group is resumed.
type Outcomes = Vec<Option<Answer<'static>>>;
type Parked = PendingGroup<Outcomes>;

/// The executor expects the longest value as the answer to an operation on this key.
const RETURNING_KEY: &[u8] = b"returning";

/// Defers all groups. With `some_now`, those of every third partition are executed at once.
struct Later {
    store: Arc<ImmediateExecutor<Dashmap>>,
    taken: Mutex<Sender<Parked>>,
    some_now: bool,
}

impl Executor for Later {
    type Resumption = Outcomes;

    fn admit(&self, group: &Group<'_>, has_pending_before: bool) -> GroupDecision {
        match self.store.admit(group, has_pending_before) {
            GroupDecision::Execute
                if !self.some_now || !group.header.partition.is_multiple_of(3) =>
            {
                GroupDecision::Defer
            }
            ruling => ruling,
        }
    }

    fn apply(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        self.store.apply(chunk, answers, counters)
    }

    fn returned_bytes(&self, group: &Group<'_>) -> usize {
        let operations = group.operations();
        let returning = operations.filter(|it| it.key().bytes() == RETURNING_KEY);
        returning.count() * VALUE_BYTES_MAX
    }

    fn submit(&self, group: Parked) {
        // If the receiver is gone, the group is dropped.
        let _ = self.taken.lock().unwrap().send(group);
    }

    fn resume(
        &self,
        outcomes: &Outcomes,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        let fits =
            |placed: &&ChunkOperation<'_>| match outcomes.get(placed.position.operation as usize) {
                Some(Some(answer)) => answers.answer(placed.position, *answer),
                _ => self.apply(&[**placed], answers, counters) == 1,
            };
        chunk.iter().take_while(fits).count()
    }

    fn usage(&self) -> Usage {
        self.store.usage()
    }
}

type Store = Arc<ImmediateExecutor<Dashmap>>;

/// A server, a store that can execute its groups, and the receiver of the deferred groups.
fn start(some_now: bool) -> (Running, Store, Receiver<Parked>) {
    start_with(config(), some_now)
}

fn start_with(config: Config, some_now: bool) -> (Running, Store, Receiver<Parked>) {
    let (taken, groups) = mpsc::channel();
    let (made, store) = mpsc::channel();
    let executor = move |map: Arc<SharedMap>| {
        let store = Arc::new(ImmediateExecutor::new(Dashmap::new(256, None), map, 0));
        made.send(store.clone()).unwrap();
        let taken = Mutex::new(taken);
        Later {
            store,
            taken,
            some_now,
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = Running::start(listener, config, executor);
    (server, store.recv().unwrap(), groups)
}

/// Executes a group. Its answers are sent later.
fn execute(store: &ImmediateExecutor<Dashmap>, group: &Parked) -> (AnswerBuffer, Counters) {
    let (mut kept, mut counters) = (AnswerBuffer::new(usize::MAX), Counters::default());
    let all = store.execute(
        &group.group(),
        &mut ChunkBuffer::default(),
        &mut kept,
        &mut counters,
    );
    assert!(all.unwrap());
    let gets = |operation: &Operation<'_>| matches!(operation, Operation::Get { .. });
    let gets = group.group().operations().filter(gets).count();
    assert_eq!(counters.gets, gets as u64);
    (kept, counters)
}

/// How long a group waits for other groups that may be answered before it.
const LINGER: Duration = Duration::from_micros(200);

/// Executes groups in the order of their arrival, and answers them in another: of the waiting groups, those of the
/// highest partition come first. This thread executes the groups of even partitions; the connection's thread executes
/// the others. Returns the largest number of groups that waited together.
fn answer_late(store: &ImmediateExecutor<Dashmap>, groups: &Receiver<Parked>) -> usize {
    let mut most = 0;
    while let Ok(first) = groups.recv() {
        let others = std::iter::from_fn(|| groups.recv_timeout(LINGER).ok());
        let mut held: Vec<_> = std::iter::once(first)
            .chain(others)
            .map(|group| {
                let is_here = group.group().header.partition.is_multiple_of(2);
                (is_here.then(|| execute(store, &group)), group)
            })
            .collect();
        most = most.max(held.len());
        held.sort_by_key(|(_, group)| std::cmp::Reverse(group.group().header.partition));
        for (executed, group) in held {
            match executed {
                Some((kept, counters)) => group.answer(kept, counters),
                None => group.resume(Vec::new()),
            }
        }
    }
    most
}

const KEYS: u64 = 600;

/// A random batch, and the answers that a plain map predicts.
fn batch(random: &mut Random, model: &mut HashMap<u64, Vec<u8>>) -> (Batch, Vec<Option<Vec<u8>>>) {
    let (mut batch, mut expected) = (Batch::new(), Vec::new());
    for _ in 0..random.below(2000) {
        let (key, kind) = (random.below(KEYS), random.below(10));
        match kind {
            0 => {
                batch.delete(&key.to_le_bytes()).unwrap();
                model.remove(&key);
                expected.push(None);
            }
            1..4 => {
                let value = vec![random.below(256) as u8; random.below(300) as usize];
                batch.put(&key.to_le_bytes(), &value).unwrap();
                model.insert(key, value);
                expected.push(None);
            }
            _ => {
                batch.get(&key.to_le_bytes()).unwrap();
                expected.push(Some(model.get(&key).cloned().unwrap_or_default()));
            }
        }
    }
    (batch, expected)
}

#[test]
fn late_and_reordered_group_answers_are_invisible_to_the_client() {
    const BATCHES: usize = 60;
    for some_now in [false, true] {
        let (server, store, groups) = start(some_now);
        let address = server.address.to_string();
        let answering = std::thread::spawn(move || answer_late(&store, &groups));
        let counts = runtime().block_on(async {
            let client = Client::connect(&[address], Options::default())
                .await
                .unwrap();
            let (mut random, mut model) = (Random::new(&[7]), HashMap::new());
            for _ in 0..BATCHES {
                let (batch, expected) = batch(&mut random, &mut model);
                let answers = client.execute(batch).await;
                for (index, expected) in expected.iter().enumerate() {
                    match (answers.get(index), expected) {
                        (Some(Outcome::Stored | Outcome::Deleted { .. }), None) => {}
                        (Some(Outcome::Value(value)), Some(expected)) => {
                            assert_eq!(value, expected.as_slice());
                        }
                        (Some(Outcome::Missing), Some(expected)) => assert!(expected.is_empty()),
                        other => panic!("{other:?}"),
                    }
                }
            }
            client.close().await.unwrap()
        });
        assert_eq!(counts[0].served, counts[0].answered);
        let totals = server.stop();
        assert!(answering.join().unwrap() > 1, "nothing was out of order");
        assert_eq!(totals.counters, counts[0].served);
        assert_eq!((totals.dropped, totals.pending_bytes), (0, 0));
        let served: u64 = totals.service.buckets.iter().sum();
        assert_eq!(served, totals.frames, "each frame's service time is known");
    }
}

/// The test applies the writes, as a log would. The gets are executed when the group is resumed, and see the writes.
#[test]
fn a_group_resumes_with_the_outcomes_of_its_writes() {
    let (server, store, groups) = start(false);
    let mut peer = Peer::greeted(server.address);
    let bytes = peer.request(5, |n, place| match n {
        0 => place.put(b"k", b"v"),
        1 => place.delete(b"k"),
        2 => place.put(b"k", &[5; 12_000]),
        _ => place.get(b"k"),
    });
    peer.send(&bytes);
    let group = groups.recv_timeout(TIMEOUT).unwrap();
    let mut outcomes = Outcomes::new();
    for (operation, written) in (0..).zip(group.group().operations()) {
        let position = Position {
            group: 0,
            operation,
        };
        let partition = group.group().header.partition;
        let placed = ChunkOperation {
            position,
            partition,
            operation: written,
        };
        let (mut kept, mut counters) = (AnswerBuffer::new(usize::MAX), Counters::default());
        outcomes.push(match written {
            Operation::Get { .. } => None,
            Operation::Put { .. } => Some(Answer::Stored),
            Operation::Delete { .. } => Some(Answer::Deleted { existed: true }),
            _ => unreachable!("only plain operations are sent"),
        });
        if outcomes[operation as usize].is_some() {
            assert_eq!(store.apply(&[placed], &mut kept, &mut counters), 1);
        }
    }
    group.resume(outcomes);
    let value = Answered::Value(vec![5; 12_000]);
    let deleted = Answered::Other(Answer::Deleted { existed: true });
    let stored = Answered::Other(Answer::Stored);
    assert_eq!(
        peer.answers(5),
        [stored.clone(), deleted, stored, value.clone(), value]
    );
    drop(peer);
    assert_eq!(server.stop().counters.gets, 2);
}

/// One put for each of `count` groups. Each is a request of its own.
fn puts(peer: &mut Peer, count: usize, value: &[u8]) -> Vec<u8> {
    let one = |n: usize, peer: &mut Peer| {
        peer.request(1, |_, place| place.put(n.to_string().as_bytes(), value))
    };
    (0..count).flat_map(|n| one(n, peer)).collect()
}

#[test]
fn pending_groups_are_bounded_and_resume_reading() {
    const VALUE_BYTES: usize = 10_000;
    const REQUESTS: usize = 2000;
    let (server, store, groups) = start(false);
    let mut peer = Peer::greeted(server.address);
    let mut bytes = puts(&mut peer, REQUESTS, &[1; VALUE_BYTES]);
    assert!(bytes.len() as u64 > 3 * PARKED_BYTES_MAX);
    peer.stream.set_nonblocking(true).unwrap();
    let pending_bytes = || server.handle.observer().snapshot().pending_bytes;
    let begin = Instant::now();
    let mut sent = 0;
    // The socket accepts no more only when the server stops reading.
    while sent < bytes.len() && pending_bytes() < PARKED_BYTES_MAX - FRAME_BYTES_MAX as u64 {
        assert!(begin.elapsed() < TIMEOUT);
        match peer.stream.write(&bytes[sent..]) {
            Ok(count) => sent += count,
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
        }
    }
    assert!(sent < bytes.len());
    peer.stream.set_nonblocking(false).unwrap();
    let rest = bytes.split_off(sent);
    let mut sender = peer.stream.try_clone().unwrap();
    let sending = std::thread::spawn(move || sender.write_all(&rest));
    for _ in 0..REQUESTS {
        let group = groups.recv_timeout(TIMEOUT).unwrap();
        assert!(pending_bytes() <= PARKED_BYTES_MAX);
        let (kept, counters) = execute(&store, &group);
        group.answer(kept, counters);
        // The client reads answers as they come. Here they come in the order of completion.
        assert_eq!(peer.answers(1), [Answered::Other(Answer::Stored)]);
    }
    sending.join().unwrap().unwrap();
    drop(peer);
    let totals = server.stop();
    assert_eq!((totals.dropped, totals.pending_bytes), (0, 0));
    assert_eq!(totals.counters.puts, REQUESTS as u64);
}

#[test]
fn a_connection_without_pending_groups_does_not_wait_for_those_of_others() {
    const BOUND: u64 = 7 << 17;
    const VALUE_BYTES: usize = 10_000;
    const REQUESTS: usize = 150;
    // Answers that were not sent yet count, even beyond the bound.
    const ANSWERS_BYTES: u64 = 32 * REQUESTS as u64;
    let small = Config {
        buffer_bytes_max: 6 << 20,
        ..config()
    };
    let (server, store, groups) = start_with(small, false);
    let snapshot = || server.handle.observer().snapshot();
    let mut first = Peer::greeted(server.address);
    let bytes = puts(&mut first, REQUESTS, &[1; VALUE_BYTES]);
    let mut sender = first.stream.try_clone().unwrap();
    let sending = std::thread::spawn(move || sender.write_all(&bytes));
    let mut second = Peer::greeted(server.address);
    // Then another group of the first connection does not fit.
    wait_until("too little is parked", || {
        snapshot().pending_bytes + VALUE_BYTES as u64 > BOUND
    });
    let bytes = puts(&mut second, 1, &[2; VALUE_BYTES]);
    second.send(&bytes);
    let is_second = |group: &Parked| group.group().bytes.ends_with(&[2; 100]);
    let mut unanswered = Vec::new();
    let second_group = loop {
        match groups.recv_timeout(TIMEOUT).unwrap() {
            group if is_second(&group) => break group,
            group => unanswered.push(group),
        }
    };
    let answer = |group: Parked| {
        assert!(snapshot().pending_bytes <= BOUND + 2 * VALUE_BYTES as u64 + ANSWERS_BYTES);
        let (kept, counters) = execute(&store, &group);
        group.answer(kept, counters);
    };
    answer(second_group);
    assert_eq!(second.answers(1), [Answered::Other(Answer::Stored)]);
    let later = (unanswered.len()..REQUESTS).map(|_| groups.recv_timeout(TIMEOUT).unwrap());
    unanswered.into_iter().chain(later).for_each(answer);
    for _ in 0..REQUESTS {
        assert_eq!(first.answers(1), [Answered::Other(Answer::Stored)]);
    }
    sending.join().unwrap().unwrap();
    drop((first, second));
    let totals = server.stop();
    assert_eq!((totals.dropped, totals.pending_bytes), (0, 0));
}

#[test]
fn a_get_that_waits_for_its_reservation_does_not_block_the_put_that_has_it() {
    let small = Config {
        buffer_bytes_max: 4 * VALUE_BYTES_MAX as u64,
        ..config()
    };
    let (server, store, groups) = start_with(small, false);
    let store_next = || {
        let group = groups.recv_timeout(TIMEOUT).unwrap();
        let (kept, counters) = execute(&store, &group);
        group.answer(kept, counters);
    };
    let value = vec![7; VALUE_BYTES_MAX];
    let mut writer = Peer::greeted(server.address);
    let mut send_put = || {
        let frames = writer.request(1, |_, place| place.put(b"long", &value));
        writer.send(&frames);
        frames.len() as u64
    };
    send_put();
    store_next();
    let mut reader = Peer::greeted(server.address);
    let frames = reader.request(1, |_, place| place.get(b"long"));
    reader.send(&frames);
    let get = groups.recv_timeout(TIMEOUT).unwrap();
    // The put takes the exclusive lane, and the get needs it, too.
    let received = || server.handle.observer().snapshot().bytes_received;
    let all_bytes = received() + send_put();
    wait_until("the put is not read", || received() >= all_bytes);
    get.resume(Vec::new());
    store_next();
    assert_eq!(reader.answers(1), [Answered::Value(value)]);
}

#[test]
fn a_write_that_returns_a_long_value_waits_for_its_reservation_and_a_short_one_passes_it() {
    // The pending groups get under 1 MiB. A share is 192 KiB: the lane of long answers has four, and the medium one has one.
    let five_reservations = Config {
        buffer_bytes_max: 6 << 20,
        ..config()
    };
    let (server, store, groups) = start_with(five_reservations, false);
    let received = || server.handle.observer().snapshot().bytes_received;
    let send_delete = |peer: &mut Peer, key: &[u8]| {
        let frames = peer.request(1, |_, place| place.delete(key));
        let all_bytes = received() + frames.len() as u64;
        peer.send(&frames);
        wait_until("the delete is not read", || received() >= all_bytes);
    };
    let mut peers = [(); 7].map(|()| Peer::greeted(server.address));
    wait_until("a hello is not counted", || {
        server.handle.observer().snapshot().frames == 7
    });
    for peer in &mut peers[..6] {
        send_delete(peer, RETURNING_KEY);
    }
    send_delete(&mut peers[6], b"short");
    let next_group = || groups.recv_timeout(TIMEOUT).unwrap();
    let answer = |group: Parked| {
        let (kept, counters) = execute(&store, &group);
        group.answer(kept, counters);
    };
    let first_groups = [(); 6].map(|()| next_group());
    let is_short = |group: &Parked| {
        group
            .group()
            .operations()
            .all(|it| it.key().bytes() == b"short")
    };
    assert!(first_groups.iter().any(is_short));
    assert!(groups.try_recv().is_err());
    first_groups.into_iter().for_each(answer);
    answer(next_group());
    for peer in &mut peers {
        let deleted = Answered::Other(Answer::Deleted { existed: false });
        assert_eq!(peer.answers(1), [deleted]);
    }
}

#[test]
fn counters_wait_for_pending_groups() {
    let (server, store, groups) = start(false);
    let mut peer = Peer::greeted(server.address);
    let mut bytes = puts(&mut peer, 2, b"v");
    let mut ask = SendBuffer::default();
    Control::CountersRequest.write(&mut ask);
    bytes.extend(ask.pending());
    peer.send(&bytes);
    let held: Vec<Parked> = groups.iter().take(2).collect();
    // The later group is completed first. The counters are sent after both.
    for group in held.into_iter().rev() {
        let (kept, counters) = execute(&store, &group);
        group.answer(kept, counters);
        assert_eq!(peer.answers(1), [Answered::Other(Answer::Stored)]);
    }
    let Control::Counters(counters) = peer.receive_control() else {
        panic!("counters");
    };
    assert_eq!(counters.puts, 2);
    drop(peer);
    assert_eq!(server.stop().dropped, 0);
}

#[test]
fn a_lost_connection_drops_its_pending_groups() {
    let (server, store, groups) = start(false);
    let mut peer = Peer::greeted(server.address);
    let bytes = puts(&mut peer, 3, b"v");
    peer.send(&bytes);
    let mut held: Vec<Parked> = groups.iter().take(3).collect();
    // All completions come too late: one group is answered, one resumed, one dropped.
    drop(peer);
    let observer = server.handle.observer().clone();
    wait_until("the connection stays", || {
        observer.snapshot().connections == 0
    });
    let group = held.remove(0);
    let (kept, counters) = execute(&store, &group);
    group.answer(kept, counters);
    held.remove(0).resume(Vec::new());
    assert!(observer.snapshot().pending_bytes > 0);
    drop(held);
    let totals = server.stop();
    assert_eq!((totals.dropped, totals.pending_bytes), (1, 0));
}

#[test]
fn a_stopping_server_waits_for_pending_groups() {
    let (server, store, groups) = start(false);
    let mut peer = Peer::greeted(server.address);
    let bytes = puts(&mut peer, 1, b"v");
    peer.send(&bytes);
    let group = groups.recv_timeout(TIMEOUT).unwrap();
    // Another connection without pending groups ends at once. This shows that the server is stopping.
    let mut other = Peer::greeted(server.address);
    let stopping = server.stopping();
    assert_eq!(other.receive(), None);
    drop(other);
    let (kept, counters) = execute(&store, &group);
    group.answer(kept, counters);
    assert_eq!(peer.answers(1), [Answered::Other(Answer::Stored)]);
    assert_eq!(peer.receive(), None);
    drop(peer);
    let totals = stopping.join().unwrap();
    assert_eq!((totals.dropped, totals.counters.puts), (0, 1));
}

#[test]
fn an_aborted_group_ends_its_connection_with_a_reason() {
    let (server, _, groups) = start(false);
    let mut peer = Peer::greeted(server.address);
    let bytes = puts(&mut peer, 1, b"v");
    peer.send(&bytes);
    drop(groups.recv_timeout(TIMEOUT).unwrap());
    let error = peer.receive_error();
    assert!(error.contains("outcome unknown"), "{error}");
    drop(peer);
    assert_eq!(server.stop().closed[0], 1);
}

#[test]
fn a_request_may_not_have_the_number_of_one_that_is_not_answered() {
    let (server, _, groups) = start(false);
    let mut peer = Peer::greeted(server.address);
    let bytes = puts(&mut peer, 1, b"v");
    peer.send(&bytes.repeat(2));
    let error = peer.receive_error();
    assert!(error.contains("has the number 1"), "{error}");
    drop((peer, groups));
    server.stop();
}
