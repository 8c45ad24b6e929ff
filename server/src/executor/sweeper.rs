//! The thread that frees the expired records of a server outside a cluster. It reads them, and a read removes them.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use batchkv_protocol::{AnswerBuffer, Counters, Operation, Position};
use batchkv_store::{Sweep, WINDOW_OPERATIONS, WindowOperation};

use crate::executor::Executor;
use crate::executor::updates::unix_millis;

/// The thread ends when this is dropped.
pub(crate) struct Sweeper(Option<(Sender<()>, JoinHandle<()>)>);

impl Sweeper {
    /// Starts no thread for an executor without [records](Executor::records) of its own.
    pub(crate) fn start(executor: Arc<impl Executor>, partitions: u32) -> io::Result<Self> {
        if executor.records().is_none() {
            return Ok(Self(None));
        }
        let (stop, stopped) = channel();
        let run = move || {
            while pause(&stopped, Sweep::INTERVAL).is_some() {
                // The next round repeats a sweep that has failed.
                (0..partitions).for_each(|partition| _ = sweep(&*executor, partition, &stopped));
            }
        };
        let thread = Builder::new().name("sweep".to_owned()).spawn(run)?;
        Ok(Self(Some((stop, thread))))
    }
}

impl Drop for Sweeper {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            let _panicked = thread.join();
        }
    }
}

/// `None` if the server stops.
fn pause(stopped: &Receiver<()>, time: Duration) -> Option<()> {
    (stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout)).then_some(())
}

fn sweep(executor: &impl Executor, partition: u32, stopped: &Receiver<()>) -> Option<()> {
    let engine = executor.records()?;
    let mut sweep = Sweep::begin(engine, partition, unix_millis())?;
    loop {
        let (began, now) = (Instant::now(), unix_millis());
        let keys = sweep.step(engine, now).ok()??;
        let counters = read(executor, partition, &keys);
        pause(stopped, Sweep::pause(began.elapsed(), keys.len()))?;
        // After a refusal, or if the clock has stepped back, records with early deadlines are left.
        if counters.refused > 0 || unix_millis() < now {
            return None;
        }
    }
}

fn read(executor: &impl Executor, partition: u32, keys: &[Box<[u8]>]) -> Counters {
    let (mut answers, mut counters) = (AnswerBuffer::new(usize::MAX), Counters::default());
    for keys in keys.chunks(WINDOW_OPERATIONS) {
        let gets = (0..).zip(keys).map(|(operation, key)| WindowOperation {
            position: Position {
                group: 0,
                operation,
            },
            partition,
            operation: Operation::Get { key: key.into() },
        });
        answers.clear();
        executor.apply(&gets.collect::<Vec<_>>(), &mut answers, &mut counters);
    }
    // Without this, the removals would wait in the log's buffer for the next client.
    if let Some(log) = executor.commit_wait() {
        let _nothing_to_release = log.pass(log.mark(log.enter()));
    }
    counters
}
