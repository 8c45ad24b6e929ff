//! The thread that frees the expired records of a server outside a cluster. It reads them, and a read removes them.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use batchkv_protocol::{Counters, Operation, Refusal};
use batchkv_store::{Exportable, Sweep};

use crate::cpu_time::CpuStopwatch;
use crate::executor::clock::now_millis;
use crate::executor::{Executor, own_operations};

/// The thread ends when this is dropped.
pub(crate) struct Sweeper(Option<(Sender<()>, JoinHandle<()>)>);

impl Sweeper {
    /// The thread ends at once for an executor without [records](Executor::records) of its own.
    pub(crate) fn start(executor: Arc<impl Executor>, partitions: u32) -> io::Result<Self> {
        let (stop, stopped) = channel();
        let run = move || {
            while let Some(engine) = executor.records()
                && continues_after(Sweep::INTERVAL, &stopped)
            {
                for partition in 0..partitions {
                    if let Err(reason) = sweep(&*executor, engine, partition, &stopped) {
                        tracing::warn!("expired records are not freed yet: {reason}");
                    }
                }
            }
        };
        let thread = Builder::new().name("sweep".to_owned()).spawn(run)?;
        Ok(Self(Some((stop, thread))))
    }

    /// Ends the thread, and returns the number of its panics.
    pub(crate) fn stop(&mut self) -> u64 {
        let Some((stop, thread)) = self.0.take() else {
            return 0;
        };
        drop(stop);
        thread.join().is_err().into()
    }
}

impl Drop for Sweeper {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Pauses, and returns `false` as soon as the server stops.
fn continues_after(pause: Duration, stopped: &Receiver<()>) -> bool {
    stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)
}

/// The next round repeats a sweep that ends early.
fn sweep(
    executor: &impl Executor,
    engine: &dyn Exportable,
    partition: u32,
    stopped: &Receiver<()>,
) -> Result<(), Refusal> {
    let Some(mut sweep) = Sweep::begin(engine, partition, now_millis()) else {
        return Ok(());
    };
    loop {
        let work = CpuStopwatch::start();
        let now = now_millis();
        let Some(keys) = sweep.step(engine, now)? else {
            return Ok(());
        };
        let removed = read(executor, partition, &keys);
        // The reads may then have left records whose deadlines the sweep has not noted.
        let has_stepped_back = now_millis() < now;
        let continues = continues_after(Sweep::pause(work.elapsed(), keys.len()), stopped);
        if removed.is_err() || has_stepped_back || !continues {
            return removed;
        }
    }
}

fn read(executor: &impl Executor, partition: u32, keys: &[Box<[u8]>]) -> Result<(), Refusal> {
    let gets = keys.iter().map(|key| Operation::Get { key: key.into() });
    let read = own_operations::apply_all(partition, gets, |chunk, answers| {
        executor.apply(chunk, answers, &mut Counters::default());
    });
    // Without this, the removals would wait in the log's buffer for the next client.
    if let Some(log) = executor.commit_wait() {
        let _nothing_to_release = log.pass(log.mark(log.enter()));
    }
    read
}
