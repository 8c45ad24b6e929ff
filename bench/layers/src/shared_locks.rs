//! Counts how often the threads of a server in memory take a lock that all of them need. The count needs no core for each thread.

use std::ops::Range;
use std::sync::{Arc, Barrier};
use std::thread;

use batchkv_bench::standard_job::map;
use batchkv_cli::terminal::say;
use batchkv_protocol::record::{Expiry, Update};
use batchkv_protocol::{AnswerBuffer, Counters, Operation};
use batchkv_server::executor::shared_map::SharedMap;
use batchkv_server::executor::{Executor, ImmediateExecutor};
use batchkv_store::{
    CHUNK_OPERATIONS, ChunkOperation, EvictionPolicy, Evictor, Partitioned,
    shared_lock_acquisitions,
};
use batchkv_workload::{KeyBuf, KeyStyle};

const RECORDS: u64 = 1_000_000;
/// The limit of the full cache holds about a quarter of the records.
const CACHE_BYTES_PER_RECORD: u64 = 64;
const VALUE: [u8; 1000] = [7; 1000];

/// An operation on each record.
#[derive(Debug, Clone, Copy)]
enum Load<'a> {
    Get,
    Put,
    /// Of 100 up to so many bytes.
    PutMixed(u64),
    Update(&'a [u8]),
    Delete,
}

impl<'a> Load<'a> {
    fn operation(self, record: u64, key: &'a KeyBuf) -> Operation<'a> {
        let key = key.as_bytes().into();
        let put = |bytes: usize| Operation::Put {
            key,
            value: &VALUE[..bytes],
        };
        match self {
            Self::Get => Operation::Get { key },
            Self::Put => put(128),
            Self::PutMixed(bytes_max) => put(100 + (record * 37 % (bytes_max - 99)) as usize),
            Self::Update(update) => Operation::Update { key, update },
            Self::Delete => Operation::Delete { key },
        }
    }
}

/// Prints a table.
pub(crate) fn run(threads: u64) {
    say(format_args!(
        "threads: {threads}, records: {RECORDS}, with YCSB's keys. Only locks that all threads share count.\n"
    ));
    say(format_args!(
        "| operations | shared locks per operation |\n|---|---|"
    ));
    for (name, locks) in measure(threads, RECORDS) {
        say(format_args!("| {name} | {locks:.4} |"));
    }
}

/// The name of each load, and its acquisitions per operation.
fn measure(threads: u64, records: u64) -> Vec<(&'static str, f64)> {
    let increment = encoded(Update::increment(1));
    let expiring = encoded(Update::put(&VALUE[..128]).expiry(Expiry::In(3_600_000)));
    let store = executor(None);
    let cache = executor(Some(records * CACHE_BYTES_PER_RECORD));
    let mixed = executor(None);
    count(&cache, Load::Put, threads, records..2 * records);
    let loads = [
        ("inserts of 128 bytes", &store, Load::Put),
        (
            "inserts of 100 to 1,000 bytes",
            &mixed,
            Load::PutMixed(1000),
        ),
        ("gets", &store, Load::Get),
        ("puts of the same length", &store, Load::Put),
        ("puts of 100 to 156 bytes", &store, Load::PutMixed(156)),
        (
            "puts that add a time to live",
            &store,
            Load::Update(&expiring),
        ),
        ("deletes", &store, Load::Delete),
        (
            "increments of new counters",
            &store,
            Load::Update(&increment),
        ),
        ("increments", &store, Load::Update(&increment)),
        ("inserts into a full cache", &cache, Load::Put),
    ];
    let row = |(name, executor, load)| {
        (
            name,
            count(executor, load, threads, 0..records) as f64 / records as f64,
        )
    };
    loads.map(row).into()
}

fn encoded(update: Update<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    update.encode(&mut bytes);
    bytes
}

/// A store that evicts at `max_bytes`.
fn executor(max_bytes: Option<u64>) -> ImmediateExecutor<Partitioned> {
    let map = map();
    let engine = Partitioned::new(map.partitioning().partitions(), max_bytes);
    let evictor = max_bytes.map(|max_bytes| Evictor::new(EvictionPolicy::Any, max_bytes));
    ImmediateExecutor::new(engine, Arc::new(SharedMap::new(&map, Vec::new())), 0)
        .listing()
        .evicting(evictor)
}

/// Applies `load` to each of the `records`, and returns the acquisitions of all threads.
fn count(executor: &impl Executor, load: Load<'_>, threads: u64, records: Range<u64>) -> u64 {
    let mut order: Vec<u64> = records.collect();
    if !matches!(load, Load::Put) {
        // Another order than that of the inserts, so that frees leave holes and compaction has work.
        order.sort_unstable_by_key(|record| record.reverse_bits());
    }
    let rounds = order.chunks(threads as usize * CHUNK_OPERATIONS);
    let barrier = Barrier::new(threads as usize);
    let work = |thread: usize| {
        let mut counters = Counters::default();
        for round in rounds.clone() {
            let chunk = round.chunks(CHUNK_OPERATIONS).nth(thread);
            apply(executor, load, chunk.unwrap_or_default(), &mut counters);
            // All threads advance together, as they would on their own cores.
            barrier.wait();
        }
        assert_eq!(counters.refused, 0, "each operation fits");
        shared_lock_acquisitions()
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..threads as usize)
            .map(|thread| scope.spawn(move || work(thread)))
            .collect();
        threads
            .into_iter()
            .map(|it| it.join().expect("no thread panics"))
            .sum()
    })
}

fn apply(executor: &impl Executor, load: Load<'_>, records: &[u64], counters: &mut Counters) {
    let partitioning = map().partitioning();
    let keys: Vec<_> = records
        .iter()
        .map(|record| KeyBuf::new(KeyStyle::User, *record))
        .collect();
    let place = |number: usize| {
        let partition = partitioning.of(keys[number].as_bytes());
        let operation = load.operation(records[number], &keys[number]);
        ChunkOperation::ungrouped(number, partition, operation)
    };
    let chunk: Vec<_> = (0..records.len()).map(place).collect();
    executor.apply(&chunk, &mut AnswerBuffer::new(1 << 20), counters);
}

#[cfg(test)]
mod tests {
    #[test]
    #[ignore = "full tier"]
    fn sixteen_threads_seldom_take_a_shared_lock() {
        for (name, locks) in super::measure(16, 400_000) {
            let allowed = match name {
                "gets" | "puts of the same length" | "increments" => 0.0..=0.0,
                "inserts of 128 bytes"
                | "inserts into a full cache"
                | "increments of new counters" => 0.001..=1.0 / 16.0,
                // Some twenty classes share each cache. Each has its own lock.
                "inserts of 100 to 1,000 bytes" => 0.001..=1.0 / 4.0,
                // These leave holes, and so also move records.
                _ => 0.001..=1.0 / 8.0,
            };
            assert!(allowed.contains(&locks), "{name}: {locks}");
        }
    }
}
