//! Shared parts of the driver's tests: correct and faulty servers in this process, and the client program.

pub(crate) mod member_store;
pub(crate) mod proxy;
pub(crate) mod unfinished_store;

use std::collections::HashMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use batchkv_client::protocol::{Answer, AnswerSink, Counters, Operation, PartitionMap, Refusal};
use batchkv_fakes::cluster::count;
use batchkv_fakes::server::held_port;
use batchkv_protocol::Key;
use batchkv_protocol::record::{Effect, Record};
use batchkv_server::config::{Config, EngineKind};
use batchkv_server::executor::shared_map::SharedMap;
use batchkv_server::executor::{Executor, ImmediateExecutor};
use batchkv_server::stats::Snapshot;
use batchkv_store::{ChunkOperation, Engine, Partitioned, Usage};
use tokio::net::TcpSocket;
use tokio::sync::oneshot;

pub(crate) const PARTITIONS: u32 = 64;

/// A server in this process.
pub(crate) struct Server {
    pub(crate) address: String,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<Snapshot>>,
}

impl Server {
    /// Server `index` of `servers`, with the default engine.
    pub(crate) fn start(index: u32, servers: u32) -> Self {
        let engine = Partitioned::new(PARTITIONS, None);
        Self::executing((index, servers), move |map| {
            ImmediateExecutor::new(engine, map, index).listing()
        })
    }

    /// A single server with this memory limit.
    pub(crate) fn small(max_memory_bytes: u64) -> Self {
        Self::with(0, 1, Partitioned::new(PARTITIONS, Some(max_memory_bytes)))
    }

    /// A single server that stores nothing and records the requested operations in order.
    pub(crate) fn noting(asked: Asked) -> Self {
        Self::with(0, 1, Noting(asked))
    }

    /// A single server with a fault.
    pub(crate) fn lying(lie: Lie) -> Self {
        Self::with(0, 1, Liar::new(lie))
    }

    /// Server `index` of `servers`, with this engine.
    pub(crate) fn with(index: u32, servers: u32, engine: impl Engine) -> Self {
        let executor = move |map| ImmediateExecutor::new(engine, map, index);
        Self::executing((index, servers), executor)
    }

    /// Server `index` of `servers`, with an executor that is built for its partition map.
    pub(crate) fn executing<X: Executor>(
        (index, servers): (u32, u32),
        executor: impl FnOnce(Arc<SharedMap>) -> X + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let config = Config {
            server_index: index,
            map: PartitionMap::fixed(PARTITIONS, servers).unwrap(),
            addresses: Vec::new(),
            engine: EngineKind::Partitioned,
            threads: 1,
            max_memory_bytes: None,
            buffer_bytes_max: 1 << 30,
            max_connections: 100,
            idle_timeout: Duration::from_secs(60),
            eviction: None,
            redis: Default::default(),
            description: vec![("engine".into(), "test".into())],
        };
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            let stopped = async { drop(stopped.await) };
            runtime
                .block_on(batchkv_server::serve_with(
                    config,
                    executor,
                    listener,
                    |_| (),
                    stopped,
                ))
                .unwrap()
        });
        Self {
            address,
            stop: Some(stop),
            thread: Some(thread),
        }
    }

    /// Stops the server and returns its totals.
    pub(crate) fn stop(mut self) -> Snapshot {
        drop(self.stop.take());
        self.thread.take().unwrap().join().unwrap()
    }
}

/// Operations: whether each is a put, and its record.
pub(crate) type Asked = Arc<Mutex<Vec<(bool, u64)>>>;

struct Noting(Asked);

impl Engine for Noting {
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
        let mut asked = self.0.lock().unwrap();
        for (done, placed) in chunk.iter().enumerate() {
            let is_put = matches!(placed.operation, Operation::Put { .. });
            let answer = if is_put {
                Answer::Stored
            } else {
                Answer::Missing
            };
            if !answers.answer(placed.position, answer) {
                return done;
            }
            count(answer, counters);
            let key = String::from_utf8_lossy(placed.operation.key().bytes());
            asked.push((is_put, key.parse().unwrap()));
        }
        chunk.len()
    }

    fn usage(&self) -> Usage {
        Usage::default()
    }
}

/// The fault of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lie {
    /// Acknowledges overwrites, but keeps the first value.
    DropsOverwrites,
    /// Acknowledges overwrites of the hottest 33 records, but keeps the first value.
    FreezesTheHottest,
    /// Acknowledges overwrites of all but the hottest 4,000 records, but keeps the first value.
    FreezesTheColdest,
    /// Acknowledges overwrites of values that another worker wrote after the load, but keeps those values.
    KeepsTheFirstWriter,
    /// Acknowledges deletes, but does nothing.
    DropsDeletes,
    /// Answers a get of a deleted record with the first value that was deleted.
    BringsDeletedBack,
    /// Acknowledges puts of records that were deleted once, but stores nothing.
    KeepsDeletedAway,
    /// Answers one of `LIE_ONE_IN` gets with a damaged value.
    DamagesValues,
    /// Answers one of `LIE_ONE_IN` gets as if there were no value.
    LosesKeys,
    /// Refuses one of `LIE_ONE_IN` puts.
    RefusesPuts,
    /// Counts one of `LIE_ONE_IN` puts twice.
    Miscounts,
}

/// Occasional faults affect one of this many operations.
const LIE_ONE_IN: u64 = 100;

/// A store with a fault.
struct Liar {
    lie: Lie,
    state: Mutex<LiarState>,
}

/// Whether a value belongs to the run, and to another worker than a later one; see `batchkv_workload::values`.
fn is_of_another(earlier: &[u8], later: &[u8]) -> bool {
    let is_loaded = earlier[4..10].iter().all(|byte| *byte == 0);
    !is_loaded && earlier[..2] == later[..2] && earlier[2..4] != later[2..4]
}

/// Whether this fault keeps the first value of this record.
fn keeps(lie: Lie, key: &[u8]) -> bool {
    let record: u64 = String::from_utf8_lossy(key).parse().unwrap();
    match lie {
        Lie::DropsOverwrites => true,
        Lie::FreezesTheHottest => record < 33,
        Lie::FreezesTheColdest => record >= 4_000,
        _ => false,
    }
}

#[derive(Default)]
struct LiarState {
    store: HashMap<Vec<u8>, Vec<u8>>,
    /// The values of deleted records, if the fault needs them.
    deleted: HashMap<Vec<u8>, Vec<u8>>,
    /// The number of operations so far.
    operations: u64,
}

impl Liar {
    fn new(lie: Lie) -> Self {
        Self {
            lie,
            state: Mutex::default(),
        }
    }

    /// The deleted value that the fault returns.
    fn back<'a>(&self, deleted: &'a HashMap<Vec<u8>, Vec<u8>>, key: &[u8]) -> Option<&'a Vec<u8>> {
        let value = deleted.get(key);
        value.filter(|_| self.lie == Lie::BringsDeletedBack)
    }
}

impl Engine for Liar {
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
        let LiarState {
            store,
            deleted,
            operations,
        } = &mut *self.state.lock().unwrap();
        for (done, placed) in chunk.iter().enumerate() {
            *operations += 1;
            let lies = |lie| self.lie == lie && operations.is_multiple_of(LIE_ONE_IN);
            let key = placed.operation.key().to_vec();
            let mut value = Vec::new();
            let answer = match placed.operation {
                Operation::Get { .. } if lies(Lie::LosesKeys) => Answer::Missing,
                Operation::Get { .. } => match store.get(&key).or_else(|| self.back(deleted, &key))
                {
                    None => Answer::Missing,
                    Some(stored) => {
                        value.clone_from(stored);
                        value[0] ^= u8::from(lies(Lie::DamagesValues));
                        Answer::Value(&value)
                    }
                },
                Operation::Put { .. } if lies(Lie::RefusesPuts) => {
                    Answer::Refused(Refusal::OutOfMemory)
                }
                Operation::Put { .. } => Answer::Stored,
                Operation::Delete { .. } => Answer::Deleted {
                    existed: store.contains_key(&key),
                },
                _ => unreachable!("only plain operations are sent"),
            };
            if !answers.answer(placed.position, answer) {
                return done;
            }
            count(answer, counters);
            counters.puts += u64::from(answer == Answer::Stored && lies(Lie::Miscounts));
            match placed.operation {
                Operation::Put { value, .. }
                    if self.lie == Lie::KeepsTheFirstWriter
                        && store
                            .get(&key)
                            .is_some_and(|there| is_of_another(there, value)) => {}
                Operation::Put { .. } if keeps(self.lie, &key) && store.contains_key(&key) => {}
                Operation::Delete { .. } if self.lie == Lie::DropsDeletes => {}
                Operation::Put { .. }
                    if self.lie == Lie::KeepsDeletedAway && deleted.contains_key(&key) => {}
                Operation::Delete { .. }
                    if [Lie::BringsDeletedBack, Lie::KeepsDeletedAway].contains(&self.lie) =>
                {
                    if let Some(value) = store.remove(&key) {
                        deleted.entry(key).or_insert(value);
                    }
                }
                Operation::Put { value, .. } => drop(store.insert(key, value.to_vec())),
                Operation::Delete { .. } => drop(store.remove(&key)),
                Operation::Get { .. } => {}
                _ => unreachable!("only plain operations are sent"),
            }
        }
        chunk.len()
    }

    fn usage(&self) -> Usage {
        Usage {
            records: 0,
            memory_bytes: 0,
        }
    }
}

/// A small run that ends after a count of answers, so that a busy machine only makes it longer.
pub(crate) const COUNTED: &str =
    "--records 5000 --batch-size 256 --tasks 6 --threads 2 --operations 40000";
/// The same by time, for tests of a run's seconds.
pub(crate) const SMALL: &str =
    "--records 5000 --batch-size 256 --tasks 6 --threads 2 --secs 1 --warmup-secs 0";

/// The client program with these arguments.
pub(crate) fn program(words: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_batchkv-client"));
    command.args(words.split_whitespace());
    // The tests of a run check the whole output.
    let measures = words.starts_with("--") || words.starts_with("merge");
    command.args(measures.then_some("--details"));
    // At the terminal of whoever runs the tests, the client might ask whether to overwrite.
    command.stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs the client program; returns its exit status, output and error messages.
pub(crate) fn client(words: &str) -> (i32, String, String) {
    outcome(program(words).output().unwrap())
}

/// Starts the two clients of a run, each with its arguments. Returns also the socket that reserves the port of their barrier.
pub(crate) fn start_two(words: impl Fn(usize) -> String) -> (TcpSocket, [Child; 2]) {
    let (held, barrier) = held_port();
    let start = |index| {
        let words = words(index);
        let mut client = program(&format!("{words} --client {index}/2 --barrier {barrier}"));
        client.spawn().unwrap()
    };
    (held, [0, 1].map(start))
}

/// Measures a server with two clients. Their files are where a merge of `scratch` looks for them.
pub(crate) fn measure_with_two(server: &Server, scratch: &Scratch, words: &str) {
    let (_held, clients) = start_two(|index| {
        let output = scratch.path().join(format!("client-node{}", index + 1));
        let (hosts, output) = (&server.address, output.display());
        format!("--hosts {hosts} {SMALL} {words} --output {output}")
    });
    for client in clients {
        let (code, text, complaints) = outcome(client.wait_with_output().unwrap());
        // A client alone may notice that a server drops its writes.
        let is_stale = text.contains("sampled gets were stale");
        assert_eq!(code, i32::from(is_stale), "{text}{complaints}");
    }
}

/// The exit status, output and error messages.
pub(crate) fn outcome(output: Output) -> (i32, String, String) {
    let text = |bytes| String::from_utf8(bytes).unwrap();
    let complaints = text(output.stderr);
    assert!(!complaints.contains("panicked"), "{complaints}");
    (
        output.status.code().unwrap_or(-1),
        text(output.stdout),
        complaints,
    )
}

/// The reasons of a rule in a run.
pub(crate) fn reasons(summary: &serde_json::Value, rule: &str) -> Vec<String> {
    let findings = summary["findings"].as_array().unwrap();
    let of_rule = findings.iter().filter(|finding| finding["rule"] == rule);
    of_rule
        .map(|finding| finding["reason"].as_str().unwrap().into())
        .collect()
}

/// A directory for one test, which is removed at its end.
pub(crate) struct Scratch(PathBuf);

impl Scratch {
    pub(crate) fn new(test: &str) -> Self {
        // One test may need several directories at a time.
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let name = format!("batchkv-driver-{}-{test}-{number}", std::process::id());
        let dir = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&dir).unwrap();
        Self(dir)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// A summary in it.
    pub(crate) fn summary(&self, below: &str) -> serde_json::Value {
        let path = self.0.join(below).join("summary.json");
        serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
