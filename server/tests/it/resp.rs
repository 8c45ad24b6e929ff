//! Sessions of Redis' protocol, from bytes to bytes. `tests/test_redis_clients.py` compares their replies with Redis'.

use std::sync::Arc;

use batchkv_protocol::PartitionMap;
use batchkv_server::dispatch::Dispatcher;
use batchkv_server::executor::ImmediateExecutor;
use batchkv_server::executor::shared_map::SharedMap;
use batchkv_server::native::session::{ChunkBuffer, Progress};
use batchkv_server::resp::{Bytes, Session};
use batchkv_server::stats::Stats;
use batchkv_store::Dashmap;
use proptest::collection::vec;
use proptest::prelude::*;

/// A session on an empty store, and all that it has replied.
struct Bench {
    executor: Arc<ImmediateExecutor<Dashmap>>,
    session: Session<ImmediateExecutor<Dashmap>>,
    scratch: ChunkBuffer,
    input: Bytes,
    out: Bytes,
    replied: Vec<u8>,
    runtime: tokio::runtime::Runtime,
}

impl Bench {
    fn new() -> Self {
        let map = PartitionMap::fixed(4, 1).unwrap();
        let shared = Arc::new(SharedMap::new(&map, Vec::new()));
        let executor = Arc::new(ImmediateExecutor::new(Dashmap::new(4, None), shared, 0).listing());
        Self {
            session: Session::new(
                Dispatcher::new(
                    executor.clone(),
                    map.partitioning(),
                    String::new(),
                    Default::default(),
                    Arc::new(batchkv_server::budget::Budget::new(u64::MAX)),
                    |_, _| (),
                ),
                Arc::new(Stats::new(1)),
            ),
            executor,
            scratch: ChunkBuffer::default(),
            input: Bytes::default(),
            out: Bytes::default(),
            replied: Vec::new(),
            runtime: tokio::runtime::Builder::new_current_thread()
                .build()
                .unwrap(),
        }
    }

    /// Passes `bytes` to the session, and takes its replies whenever it has written about `limit` bytes.
    fn feed(&mut self, bytes: &[u8], limit: usize) -> Progress {
        self.input.push(bytes);
        let _entered = self.runtime.enter();
        loop {
            let (input, out) = (&mut self.input, &mut self.out);
            let progress =
                { &mut self.session }.advance(&self.executor, &mut self.scratch, input, out, limit);
            self.replied.extend(self.out.held());
            self.out.consume(self.out.held().len());
            if progress == Progress::Waiting {
                self.runtime.block_on(self.session.completed());
            } else if progress != Progress::More {
                return progress;
            }
        }
    }
}

fn encode(words: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n", word.len()).bytes());
        bytes.extend(word);
        bytes.extend(b"\r\n");
    }
    bytes
}

/// A command with any arguments, or a line of words. `INFO` is not among them, because it tells how much memory the process
/// has.
fn command() -> impl Strategy<Value = Vec<u8>> {
    let names = [
        "GET", "get", "SET", "set", "MGET", "MSET", "DEL", "EXISTS", "STRLEN", "GETRANGE", "ECHO",
        "FLUSHALL", "COMMAND", "HELLO", "RESET", "NONSENSE", "MULTI", "EXEC", "SELECT", "INCR",
        "APPEND", "SETRANGE", "GETDEL", "WATCH", "EVAL",
    ];
    let word = prop_oneof![
        8 => "[a-c]".prop_map(String::into_bytes),
        2 => "[0-3]".prop_map(String::into_bytes),
        1 => vec(any::<u8>(), 0..300),
    ];
    let words = (prop::sample::select(names.to_vec()), vec(word, 0..6));
    let words = words.prop_map(|(name, mut words)| {
        words.insert(0, name.into());
        encode(&words)
    });
    let line = "(get|set|mget|ping) [a-c] \"[a-c]\"\r?\n".prop_map(String::into_bytes);
    prop_oneof![8 => words, 1 => line]
}

fn encode_line(line: &str) -> Vec<u8> {
    encode(&line.split(' ').map(Vec::from).collect::<Vec<_>>())
}

/// A command that consists of operations. Long keys and values fill the buffer for a chunk's copies, or exceed it.
fn command_of_operations() -> impl Strategy<Value = Vec<u8>> {
    let lines = [
        "GET k",
        "GET a",
        "SET k v",
        "SET k v EX 9999",
        "SETEX k 9999 v",
        "SET k v NX GET",
        "SET k v EX 0",
        "MGET a k  b",
        "MSET k v a 1",
        "DEL b k",
        "EXISTS k a",
        "INCR k",
        "APPEND k v",
        "PERSIST k",
        "GETRANGE k 0 1",
    ];
    let word = || {
        let lengths =
            prop_oneof![40 => Just(1), 8 => 7..10_usize, 4 => Just(3000), 1 => Just(17_000)];
        ("[ab1]", lengths).prop_map(|(letter, bytes)| letter.repeat(bytes))
    };
    (prop::sample::select(lines.to_vec()), word(), word())
        .prop_map(|(line, key, value)| encode_line(&line.replace('k', &key).replace('v', &value)))
}

/// Replies without the client's number, which differs from session to session.
fn without_ids(replied: &[u8]) -> String {
    let replied = String::from_utf8_lossy(replied);
    let lines: Vec<&str> = replied.split("\r\n").collect();
    let is_id = |at: usize| at > 0 && lines[at - 1] == "id";
    let lines = lines.iter().enumerate().filter(|(at, _)| !is_id(*at));
    lines
        .map(|(_, line)| *line)
        .collect::<Vec<_>>()
        .join("\r\n")
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn replies_do_not_depend_on_how_the_stream_is_split(
        commands in vec(command(), 1..30),
        pieces in vec(1..400_usize, 1..20),
        limit in 1..4000_usize,
    ) {
        let stream = commands.concat();
        let mut whole = Bench::new();
        prop_assert_eq!(whole.feed(&stream, 1 << 20), Progress::Idle);
        let mut split = Bench::new();
        let (mut rest, mut pieces) = (&stream[..], pieces.iter().cycle());
        while !rest.is_empty() {
            let (now, later) = rest.split_at(rest.len().min(*pieces.next().unwrap()));
            prop_assert_eq!(split.feed(now, limit), Progress::Idle);
            rest = later;
        }
        prop_assert_eq!(without_ids(&split.replied), without_ids(&whole.replied));
        prop_assert!(!split.session.is_mid_command() && split.input.held().is_empty());
    }

    /// A transaction executes its commands on another path, which has no chunks.
    #[test]
    #[ignore = "full tier"]
    fn chunks_reply_as_transactions_do(
        commands in vec(command_of_operations(), 1..100),
        database in 0..2,
        piece_bytes in prop_oneof![1..40_usize, 40..100_000_usize],
        limit in 1..40_000_usize,
    ) {
        let select = encode_line(&format!("SELECT {database}"));
        let commands_count = commands.len();
        let commands = commands.concat();
        let mut chunks = Bench::new();
        chunks.feed(&select, limit);
        chunks.replied.clear();
        for piece in commands.chunks(piece_bytes) {
            prop_assert_eq!(chunks.feed(piece, limit), Progress::Idle);
        }
        let mut transaction = Bench::new();
        transaction.feed(&[select, encode_line("MULTI"), commands].concat(), limit);
        transaction.replied.clear();
        transaction.feed(&encode_line("EXEC"), limit);
        let replied = format!("*{commands_count}\r\n{}", without_ids(&chunks.replied));
        prop_assert_eq!(replied, without_ids(&transaction.replied));
    }

    #[test]
    fn any_bytes_are_commands_or_end_the_session(
        mut stream in command(),
        changes in vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        more in vec(any::<u8>(), 0..200),
    ) {
        for (place, byte) in changes {
            let place = place.index(stream.len());
            stream[place] = byte;
        }
        stream.extend(more);
        let mut bench = Bench::new();
        let progress = bench.feed(&stream, 4000);
        prop_assert!(matches!(progress, Progress::Idle | Progress::Failed));
    }
}

#[test]
fn replies_are_written_only_as_far_as_they_fit() {
    const LIMIT: usize = 64 << 10;
    const VALUE_BYTES: usize = 1000;
    let mut bench = Bench::new();
    let set = encode(&[b"SET".into(), b"k".into(), vec![7; VALUE_BYTES]]);
    bench.feed(&set, LIMIT);
    let mget: Vec<Vec<u8>> = std::iter::once(b"MGET".to_vec())
        .chain((0..10_000).map(|_| b"k".to_vec()))
        .collect();
    for commands in [
        encode(&mget),
        encode(&[b"GET".into(), b"k".into()]).repeat(10_000),
    ] {
        bench.input.push(&commands);
        let (mut replied, mut calls) = (0, 0);
        loop {
            let (input, out) = (&mut bench.input, &mut bench.out);
            let session = &mut bench.session;
            let progress = session.advance(&bench.executor, &mut bench.scratch, input, out, LIMIT);
            assert!(out.held().len() <= LIMIT);
            (replied, calls) = (replied + out.held().len(), calls + 1);
            out.consume(LIMIT);
            if progress == Progress::Idle {
                break;
            }
        }
        assert!(replied > 10_000 * VALUE_BYTES && calls > replied / LIMIT);
    }
}

#[test]
fn jobs_that_are_postponed_for_a_long_value_run_once_and_in_order() {
    let append =
        |key, letter| format!("EVAL return(redis.call('APPEND',KEYS[1],'{letter}')) 1 {key}");
    let lines = [
        append("a", 'x'),
        append("b", 'x'),
        // Its write is long, and would be doubled if the first attempt were not undone.
        "EVAL return(redis.call('APPEND',KEYS[1],string.rep('y',99999))) 1 a".into(),
        append("b", 'y'),
        append("a", 'z'),
        // This transaction reads a long value.
        "MULTI".into(),
        "GET b".into(),
        "GETRANGE a -2 -1".into(),
        "EXEC".into(),
        "EVAL return(string.rep('z',30000)) 0".into(),
    ];
    let mut bench = Bench::new();
    let commands = lines.iter().flat_map(|line| encode_line(line));
    bench.feed(&commands.collect::<Vec<_>>(), 4000);
    let long = "z".repeat(30_000);
    let expected =
        format!(":1 :1 :100000 :2 :100001 +OK +QUEUED +QUEUED *2 $2 xy $2 yz $30000 {long} ");
    let replied = String::from_utf8(bench.replied).unwrap();
    assert_eq!(replied.replace("\r\n", " "), expected);
}

#[test]
fn nothing_runs_in_a_database_that_the_server_does_not_have() {
    let commands = [
        "SET k new",
        "MSET k new",
        "DEL k",
        "FLUSHALL",
        "GET k",
        "MGET k",
        "DBSIZE",
    ];
    for (enter, entered, leave, left) in [
        ("SELECT 16", "-ERR DB index", "SELECT 0", "+OK"),
        ("SELECT one", "-ERR value", "RESET", "+RESET"),
    ] {
        let lines = [
            &["SET k old", enter],
            &commands[..],
            &[leave, "GET k", "EXEC"],
        ]
        .concat();
        let mut bench = Bench::new();
        bench.feed(
            &lines.into_iter().flat_map(encode_line).collect::<Vec<_>>(),
            4000,
        );
        let refused = commands.map(|_| "-ERR not executed");
        let last = [left, "$3", "old", "-ERR EXEC without MULTI"];
        let expected = [&["+OK", entered], &refused[..], &last].concat();
        let replied = String::from_utf8(bench.replied).unwrap();
        assert_eq!(replied.lines().count(), expected.len(), "{replied}");
        for (line, start) in replied.lines().zip(expected) {
            assert!(line.starts_with(start), "after {enter}: {line}");
        }
    }
}
