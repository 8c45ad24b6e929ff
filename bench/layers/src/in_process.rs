//! Measures the engine on disk with its write-ahead log, one operation after the other and without a server.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use batchkv_journal::{Disk, Options, Replay, SEGMENT_BYTES, SyncPolicy, open};
use batchkv_protocol::{AnswerBuffer, Counters, Operation};
use batchkv_store::{ChunkOperation, DiskEngine as _, Engine as _, Lsm, LsmMemory};

/// The number of partitions of a server with this engine.
const PARTITIONS: u32 = 1;
const MEMORY_BYTES: u64 = 1 << 30;
/// The interval at which the engine's state is checked: whether a flush is due, or whether the engine is behind.
const LOOK_TIME: Duration = Duration::from_millis(5);

/// The expected content of an empty directory.
struct Nothing;

impl Replay for Nothing {
    fn block(&mut self, _body: &[u8]) -> Result<(), String> {
        Err("the directory is not empty".to_owned())
    }

    fn record(&mut self, _sequence: u64, body: &[u8]) -> Result<(), String> {
        self.block(body)
    }
}

/// The seconds of this many puts, gets and deletes in `directory`, which is empty. As with `--sync none`, each write is passed to
/// the system before it is executed.
pub(crate) fn measure(directory: &Path, records: usize, value: &[u8]) -> io::Result<[f64; 3]> {
    let options = Options {
        store: [1; 16],
        segment_bytes: SEGMENT_BYTES,
        zeros_bytes: SyncPolicy::None.zeros_bytes(),
    };
    let opened = open(Disk::take(directory)?, options, &mut Nothing);
    let (mut journal, _) = opened.map_err(io::Error::other)?;
    let engine = Lsm::open(
        &directory.join("lsm"),
        PARTITIONS,
        LsmMemory::within(MEMORY_BYTES),
    )?;
    let mut tail = journal.tail();
    let write = |key: &[u8], value: &[u8]| {
        tail.append(0, |body| body.extend(key.iter().chain(value)));
        let written = journal.write(&tail);
        tail.clear();
        written.map_err(io::Error::other)
    };
    let ends = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| flush(&engine, &ends));
        let secs = run(&engine, records, value, write);
        ends.store(true, Relaxed);
        secs
    })
}

/// Flushes the engine, as the server's committer does while it serves connections.
fn flush(engine: &Lsm, ends: &AtomicBool) {
    while !ends.load(Relaxed) {
        if engine.is_due() {
            engine.flush(0).expect("the disk takes it");
        }
        thread::sleep(LOOK_TIME);
    }
}

fn run(
    engine: &Lsm,
    records: usize,
    value: &[u8],
    mut write: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
) -> io::Result<[f64; 3]> {
    let (mut counters, mut answers) = (Counters::default(), AnswerBuffer::new(usize::MAX));
    let mut secs = [0.0; 3];
    for (kind, secs) in secs.iter_mut().enumerate() {
        let began = Instant::now();
        for key in 0..records {
            let text = key.to_string();
            let key = text.as_bytes().into();
            let operation = match kind {
                0 => Operation::Put { key, value },
                1 => Operation::Get { key },
                _ => Operation::Delete { key },
            };
            match kind {
                0 => write(text.as_bytes(), value)?,
                1 => {}
                _ => write(text.as_bytes(), b"")?,
            }
            let placed = ChunkOperation::ungrouped(0, 0, operation);
            answers.clear();
            engine.apply(&[placed], &mut answers, &mut counters);
            while kind != 1 && engine.is_behind() {
                thread::sleep(LOOK_TIME);
            }
        }
        *secs = began.elapsed().as_secs_f64();
    }
    let all = records as u64;
    match (counters.puts, counters.hits, counters.deletes) == (all, all, all) {
        true => Ok(secs),
        false => Err(io::Error::other(format!("records were lost: {counters:?}"))),
    }
}
