//! Threads for work that must not run on the consensus thread. With the feature `simulation`, the module
//! `workers_simulation` replaces this one.

use super::worker_state::WorkerState;
use std::io;
use std::sync::{Arc, mpsc};
use std::thread::{Builder, JoinHandle};
use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// A few threads, each with a queue. The jobs of one partition run in their order.
///
/// When `Workers` is dropped, the threads finish the queued jobs and end.
#[derive(Debug)]
pub struct Workers {
    queues: Vec<mpsc::Sender<Job>>,
    states: Vec<Arc<WorkerState>>,
    threads: Vec<JoinHandle<()>>,
}

impl Workers {
    /// Starts `threads` threads, at least one.
    ///
    /// # Errors
    /// When the system cannot start more threads.
    pub fn start(threads: usize) -> io::Result<Self> {
        let mut workers = Self {
            queues: Vec::new(),
            states: Vec::new(),
            threads: Vec::new(),
        };
        for number in 0..threads.max(1) {
            let (queue, jobs) = mpsc::channel::<Job>();
            let name = format!("apply-{number}");
            let work = move || jobs.iter().for_each(|job| job());
            workers.threads.push(Builder::new().name(name).spawn(work)?);
            workers.queues.push(queue);
            workers.states.push(Arc::default());
        }
        Ok(workers)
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

    /// A guard, if the partition's worker is idle. The caller may act in its place while the guard lives.
    pub(super) fn hold_idle(&self, partition: u32) -> Option<impl Sized> {
        self.states[self.worker_of(partition)].hold_idle()
    }

    fn worker_of(&self, partition: u32) -> usize {
        partition as usize % self.queues.len()
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.queues.clear();
        // A job may have held the last reference to the workers: its thread cannot join itself.
        let me = std::thread::current().id();
        for thread in self.threads.drain(..) {
            if thread.thread().id() != me {
                let _panicked = thread.join();
            }
        }
    }
}
