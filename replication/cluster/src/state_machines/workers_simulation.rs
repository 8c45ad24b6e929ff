//! Replaces `workers` under the feature `simulation`: tasks instead of threads, with occasional delays.

use super::worker_state::WorkerState;
use batchkv_simulation::{below, stall};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

type Job = Box<dyn FnOnce() + Send>;

/// One job in `LATE_ONE_IN` starts late, by up to `LATE_TIME_MAX`.
const LATE_ONE_IN: u64 = 50;
const LATE_TIME_MAX: Duration = Duration::from_millis(150);

/// A few tasks, each with a queue. The jobs of one partition run in their order.
#[derive(Debug)]
pub struct Workers {
    queues: Vec<mpsc::UnboundedSender<Job>>,
    states: Vec<Arc<WorkerState>>,
}

impl Workers {
    /// Starts `count` tasks, at least one.
    ///
    /// # Errors
    /// Never.
    pub fn start(count: usize) -> io::Result<Self> {
        let start = |_| {
            let (queue, jobs) = mpsc::unbounded_channel();
            tokio::spawn(work(jobs));
            queue
        };
        let queues = (0..count.max(1)).map(start).collect();
        let states = (0..count.max(1)).map(|_| Arc::default()).collect();
        Ok(Self { queues, states })
    }

    /// Runs `work` on the partition's worker, after the jobs already queued there. It runs even if the returned future
    /// is dropped. The result is `None` if the worker has ended by a panic.
    pub(crate) fn run<T, W>(
        &self,
        partition: u32,
        work: W,
    ) -> impl Future<Output = Option<T>> + use<T, W>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        let (done, result) = oneshot::channel();
        let worker = self.worker_of(partition);
        let state = Arc::clone(&self.states[worker]);
        state.add_job();
        let _ended = self.queues[worker].send(Box::new(move || {
            let _left = done.send(state.run(work));
        }));
        async { result.await.ok() }
    }

    /// A guard, if the partition's worker is idle. Every other call finds it busy, because simulated entries are nearly all short.
    pub(super) fn hold_idle(&self, partition: u32) -> Option<impl Sized> {
        if below(2) == 0 {
            return None;
        }
        self.states[self.worker_of(partition)].hold_idle()
    }

    fn worker_of(&self, partition: u32) -> usize {
        partition as usize % self.queues.len()
    }
}

async fn work(mut jobs: mpsc::UnboundedReceiver<Job>) {
    while let Some(job) = jobs.recv().await {
        stall(LATE_ONE_IN, LATE_TIME_MAX).await;
        job();
    }
}
