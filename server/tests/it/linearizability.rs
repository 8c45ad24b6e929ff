//! The whole system's guarantee: the operations of several clients on a few hot keys are linearizable, whichever protocol they
//! speak.

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use batchkv_client::{Batch, Client, Options, Outcome};
use batchkv_protocol::limits::BUFFER_BYTES_MAX;
use batchkv_protocol::record::{Effect, Record};
use batchkv_protocol::{Answer, AnswerSink, Counters, Operation, PartitionMap};
use batchkv_protocol::{Key, Refusal};
use batchkv_server::config::{Config, EngineKind};
use batchkv_server::net::listeners::Listeners;
use batchkv_server::net::protocol_kind::ProtocolKind;
use batchkv_store::{ChunkOperation, Dashmap, Engine, Partitioned, Usage};
use batchkv_workload::history::{self, Action, Event, Violation};
use batchkv_workload::random::Random;
use tokio::sync::oneshot;

const KEYS: usize = 4;
const PARTITIONS: u32 = 256;
const SERVER_THREADS: usize = 2;
const CLIENTS: u64 = 4;
/// Clients that speak Redis' protocol, beside the others.
const REDIS_CLIENTS: u64 = 2;
const BATCHES_PER_CLIENT: usize = 500;
const OPERATIONS_PER_BATCH_MAX: u64 = 16;
/// Puts are rarer than gets, so that values live long enough for a stale read to be noticed.
const PUT_ONE_IN: u64 = 8;

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
}

fn key(index: usize) -> [u8; 8] {
    (index as u64).to_le_bytes()
}

/// Every value repeats its number, so that a torn value is noticed. The lengths differ, so that every way of
/// overwriting is used.
fn value_bytes(value: u64) -> Vec<u8> {
    value.to_le_bytes().repeat(1 + value as usize % 40)
}

fn value_of(bytes: &[u8]) -> u64 {
    let value = u64::from_le_bytes(*bytes.first_chunk().unwrap());
    assert_eq!(bytes, value_bytes(value), "a torn value");
    value
}

/// Runs `clients` against a server with this engine. They get its addresses, the second one for Redis' protocol.
fn with_server<E: Engine, T>(engine: E, clients: impl FnOnce(&str, &str) -> T) -> T {
    let config = Config {
        server_index: 0,
        map: PartitionMap::fixed(PARTITIONS, 1).unwrap(),
        addresses: Vec::new(),
        engine: EngineKind::Dashmap, // `serve` is given an engine, and does not look
        threads: SERVER_THREADS,
        max_memory_bytes: None,
        buffer_bytes_max: BUFFER_BYTES_MAX,
        max_connections: 100,
        idle_timeout: Duration::from_secs(60),
        eviction: None,
        redis: Default::default(),
        description: Vec::new(),
    };
    let [native, redis] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let address = |listener: &TcpListener| listener.local_addr().unwrap().to_string();
    let addresses = [address(&native), address(&redis)];
    let listeners = Listeners::from(native).and(ProtocolKind::Resp, redis);
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = async { drop(stopped.await) };
    thread::scope(|scope| {
        let server = batchkv_server::serve(config, engine, listeners, |_| (), stopped);
        let server = scope.spawn(|| runtime().block_on(server).unwrap());
        let result = clients(&addresses[0], &addresses[1]);
        stop.send(()).unwrap();
        server.join().unwrap();
        result
    })
}

/// An operation: its key's index, and the value to put; `None` for a get.
type Asked = (usize, Option<u64>);

/// A small batch on the few keys. Its puts take their values from `values`.
fn random_batch(
    random: &mut Random,
    values: &mut impl Iterator<Item = u64>,
) -> (Batch, Vec<Asked>) {
    let mut batch = Batch::new();
    let mut asked = Vec::new();
    for _ in 0..=random.below(OPERATIONS_PER_BATCH_MAX) {
        let index = random.below(KEYS as u64) as usize;
        let written = match random.below(PUT_ONE_IN) {
            0 => values.next(),
            _ => None,
        };
        match written {
            Some(value) => batch.put(&key(index), &value_bytes(value)).unwrap(),
            None => batch.get(&key(index)).unwrap(),
        };
        asked.push((index, written));
    }
    (batch, asked)
}

/// One client: it sends batches one after the other, with values of its own. Returns the events, with the index of the
/// key. Every other client accepts references for repeated answers.
async fn hammer(address: &str, number: u64, clock: Instant) -> Vec<(usize, Event)> {
    let mut options = Options::default();
    options.connect.dedup_answers = number.is_multiple_of(2);
    let client = Client::connect(&[address], options).await.unwrap();
    let mut random = Random::new(&[number]);
    let mut values = number << 32..;
    let mut events = Vec::new();
    for _ in 0..BATCHES_PER_CLIENT {
        let (batch, asked) = random_batch(&mut random, &mut values);
        let sent = clock.elapsed().as_nanos() as u64;
        let answers = client.execute(batch).await;
        let answered = Some(clock.elapsed().as_nanos() as u64);
        // All operations of a batch get the batch's interval, because nothing more precise is known.
        events.extend(
            asked
                .into_iter()
                .zip(answers.iter())
                .map(|((index, written), outcome)| {
                    let action = match (written, outcome) {
                        (Some(value), Outcome::Stored) => Action::Write(value),
                        (None, Outcome::Value(bytes)) => Action::Read(Some(value_of(bytes))),
                        (None, Outcome::Missing) => Action::Read(None),
                        other => panic!("{other:?}"),
                    };
                    (
                        index,
                        Event {
                            action,
                            sent,
                            answered,
                        },
                    )
                }),
        );
    }
    client.close().await.unwrap();
    events
}

/// One client that speaks Redis' protocol: it sends pipelines one after the other.
fn hammer_by_redis(address: &str, number: u64, clock: Instant) -> Vec<(usize, Event)> {
    let mut stream = TcpStream::connect(address).unwrap();
    let mut replies = BufReader::new(stream.try_clone().unwrap());
    let mut random = Random::new(&[number]);
    let mut values = number << 32..;
    let mut events = Vec::new();
    for _ in 0..BATCHES_PER_CLIENT {
        let (_, asked) = random_batch(&mut random, &mut values);
        let mut pipeline = Vec::new();
        for (index, written) in &asked {
            let mut words = vec![b"GET".to_vec(), key(*index).to_vec()];
            if let Some(value) = written {
                words[0] = b"SET".to_vec();
                words.push(value_bytes(*value));
            }
            write!(pipeline, "*{}\r\n", words.len()).unwrap();
            for word in words {
                write!(pipeline, "${}\r\n", word.len()).unwrap();
                pipeline.extend([&word[..], b"\r\n"].concat());
            }
        }
        let sent = clock.elapsed().as_nanos() as u64;
        stream.write_all(&pipeline).unwrap();
        let mut actions = Vec::new();
        for (_, written) in &asked {
            let mut line = String::new();
            replies.read_line(&mut line).unwrap();
            actions.push(match (written, line.trim_end()) {
                (Some(value), "+OK") => Action::Write(*value),
                (None, "$-1") => Action::Read(None),
                (None, length) => {
                    let bytes: usize = length.strip_prefix('$').unwrap().parse().unwrap();
                    let mut value = vec![0; bytes + 2];
                    replies.read_exact(&mut value).unwrap();
                    Action::Read(Some(value_of(&value[..bytes])))
                }
                other => panic!("{other:?}"),
            });
        }
        let answered = Some(clock.elapsed().as_nanos() as u64);
        let event = |action| Event {
            action,
            sent,
            answered,
        };
        let keys = asked.iter().map(|(index, _)| *index);
        events.extend(keys.zip(actions.into_iter().map(event)));
    }
    events
}

/// The history of each key, with the operations of all clients.
fn histories(engine: impl Engine) -> [Vec<Event>; KEYS] {
    let clock = Instant::now();
    let mut histories = [const { Vec::new() }; KEYS];
    with_server(engine, |native, redis| {
        thread::scope(|scope| {
            let client = |number| {
                scope.spawn(move || match number <= CLIENTS {
                    true => runtime().block_on(hammer(native, number, clock)),
                    false => hammer_by_redis(redis, number, clock),
                })
            };
            let clients: Vec<_> = (1..=CLIENTS + REDIS_CLIENTS).map(client).collect();
            for (index, event) in clients
                .into_iter()
                .flat_map(|client| client.join().unwrap())
            {
                histories[index].push(event);
            }
        });
    });
    histories
}

fn assert_linearizable(engine: impl Engine) {
    for history in histories(engine) {
        assert!(history.len() > BATCHES_PER_CLIENT);
        history::check(&history).unwrap_or_else(|violation| panic!("{violation}"));
    }
}

/// Asserts that the checker detects the faulty engine.
fn assert_caught(engine: impl Engine) {
    let histories = histories(engine);
    let verdicts = histories.iter().map(|history| history::check(history));
    let violations: Vec<_> = verdicts.filter_map(Result::err).collect();
    assert!(!violations.is_empty());
    let by_order = violations.iter().all(|violation| {
        matches!(
            **violation,
            Violation::InitialReturned { .. }
                | Violation::Returned { .. }
                | Violation::Crossed { .. }
        )
    });
    assert!(by_order, "{violations:?}");
}

#[test]
fn the_partitioned_engine_is_linearizable() {
    assert_linearizable(Partitioned::new(PARTITIONS, None));
}

#[test]
fn the_dashmap_engine_is_linearizable() {
    assert_linearizable(Dashmap::new(PARTITIONS, None));
}

/// The wrong answer of a faulty engine.
enum Lie {
    Stored,
    Value(Vec<u8>),
}

/// An engine that sometimes gives a wrong answer.
struct Faulty<L> {
    engine: Dashmap,
    lie: L,
}

impl<L: Fn(Operation<'_>) -> Option<Lie> + Send + Sync + 'static> Faulty<L> {
    fn new(lie: L) -> Self {
        let engine = Dashmap::new(PARTITIONS, None);
        Self { engine, lie }
    }
}

impl<L: Fn(Operation<'_>) -> Option<Lie> + Send + Sync + 'static> Engine for Faulty<L> {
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
        let mut fits = |placed: &ChunkOperation<'_>| match (self.lie)(placed.operation) {
            None => self.engine.apply(&[*placed], answers, counters) == 1,
            Some(Lie::Stored) => {
                let fits = answers.answer(placed.position, Answer::Stored);
                counters.puts += u64::from(fits);
                fits
            }
            Some(Lie::Value(value)) => {
                let fits = answers.answer(placed.position, Answer::Value(&value));
                counters.gets += u64::from(fits);
                counters.hits += u64::from(fits);
                fits
            }
        };
        let refused = chunk.iter().position(|placed| !fits(placed));
        refused.unwrap_or(chunk.len())
    }

    fn usage(&self) -> Usage {
        self.engine.usage()
    }
}

#[test]
fn an_engine_that_answers_stale_reads_is_caught() {
    const STALE_ONE_IN: u64 = 64;
    let gets = AtomicU64::new(0);
    let first_values = Mutex::new(HashMap::new());
    assert_caught(Faulty::new(move |operation| {
        let mut first_values = first_values.lock().unwrap();
        let key = operation.key().to_vec();
        match operation {
            Operation::Put { value, .. } => {
                first_values.entry(key).or_insert_with(|| value.to_vec());
                None
            }
            _ if gets.fetch_add(1, Relaxed).is_multiple_of(STALE_ONE_IN) => {
                first_values.get(&key).cloned().map(Lie::Value)
            }
            _ => None,
        }
    }));
}

#[test]
fn an_engine_that_loses_puts_is_caught() {
    const LOST_ONE_IN: u64 = 4;
    let puts = AtomicU64::new(0);
    assert_caught(Faulty::new(move |operation| {
        let is_put = matches!(operation, Operation::Put { .. });
        (is_put && puts.fetch_add(1, Relaxed).is_multiple_of(LOST_ONE_IN)).then_some(Lie::Stored)
    }));
}
