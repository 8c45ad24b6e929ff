//! Tasks that call the client library in a closed loop, as a program would.

use std::io;
use std::time::{Duration, Instant};

use batchkv_bench::standard_job::{Source, VALUE};
use batchkv_client::{Batch, Client, Outcome};
use batchkv_workload::Spec;
use tokio::runtime::{Builder, Runtime};

use crate::sample::{Sample, process_cpu};

/// As long as nearly all keys of the driver's standard job.
const KEY_BYTES: usize = 6;
/// Worker threads of the client's runtime, as many as the measurement's machine has cores.
pub(crate) const WORKERS: usize = 2;

/// What a task asks for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Call {
    /// A get of the drawn record, also if the workload would put it.
    Get,
    /// A get or a put.
    Operation,
    /// A batch of so many operations.
    Batch(usize),
}

pub(crate) fn runtime() -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(WORKERS)
        .enable_all()
        .build()
}

/// Stores all records.
pub(crate) async fn load(client: &Client, spec: &Spec) -> io::Result<()> {
    let mut batch = Batch::new();
    for record in 0..spec.records() {
        batch.put(&key(record), &VALUE).map_err(io::Error::other)?;
    }
    let stored = client.execute(batch).await;
    if !stored.iter().all(|outcome| outcome == Outcome::Stored) {
        return Err(io::Error::other("the server did not store all records"));
    }
    Ok(())
}

/// `tasks` tasks, each with one call at a time.
pub(crate) async fn sample(
    client: &Client,
    spec: &Spec,
    tasks: usize,
    call: Call,
    time: Duration,
) -> io::Result<Sample> {
    let start = Instant::now();
    let cpu = process_cpu();
    let end = start + time;
    let tasks: Vec<_> = (0..tasks as u32)
        .map(|task| {
            let client = client.clone();
            let source = Source::of_task(spec, task);
            tokio::spawn(async move {
                match call {
                    Call::Get => gets(&client, source, end).await,
                    Call::Operation => operations(&client, source, end).await,
                    Call::Batch(size) => batches(&client, source, size, end).await,
                }
            })
        })
        .collect();
    let mut operations = 0;
    for task in tasks {
        operations += task.await.map_err(io::Error::other)??;
    }
    Ok(Sample {
        operations: operations as u64,
        wall: start.elapsed(),
        cpu: process_cpu() - cpu,
    })
}

async fn gets(client: &Client, mut source: Source, end: Instant) -> io::Result<usize> {
    let mut gets = 0;
    // The clock is read once for several gets, as a program would do.
    while gets % 16 != 0 || Instant::now() < end {
        let value = client.get(key(source.draw().0)).await;
        check(value.map_err(io::Error::other)?.as_deref())?;
        gets += 1;
    }
    Ok(gets)
}

async fn operations(client: &Client, mut source: Source, end: Instant) -> io::Result<usize> {
    let mut operations = 0;
    while Instant::now() < end {
        let (record, is_put) = source.draw();
        if is_put {
            client
                .put(key(record), VALUE)
                .await
                .map_err(io::Error::other)?;
        } else {
            let value = client.get(key(record)).await;
            check(value.map_err(io::Error::other)?.as_deref())?;
        }
        operations += 1;
    }
    Ok(operations)
}

async fn batches(
    client: &Client,
    mut source: Source,
    size: usize,
    end: Instant,
) -> io::Result<usize> {
    let mut operations = 0;
    while Instant::now() < end {
        let answers = client.execute(batch_of(&mut source, size)?).await;
        answers.iter().try_for_each(|outcome| match outcome {
            Outcome::Value(value) => check(Some(value)),
            Outcome::Stored => Ok(()),
            _ => check(None),
        })?;
        operations += size;
    }
    Ok(operations)
}

fn batch_of(source: &mut Source, size: usize) -> io::Result<Batch> {
    let mut batch = Batch::with_capacity(size, 16 * size);
    for _ in 0..size {
        let added = match source.draw() {
            (record, false) => batch.get(&key(record)),
            (record, true) => batch.put(&key(record), &VALUE),
        };
        added.map_err(io::Error::other)?;
    }
    Ok(batch)
}

/// The key of a record. The driver's keys are digits, so they differ from these.
fn key(record: u64) -> [u8; KEY_BYTES] {
    let [key @ .., _, _] = record.to_le_bytes();
    key
}

fn check(value: Option<&[u8]>) -> io::Result<()> {
    if value != Some(&VALUE[..]) {
        return Err(io::Error::other("an operation failed, or a value is wrong"));
    }
    Ok(())
}
