//! Threads for work that must not run on the consensus thread. With the feature `simulation`, the module
//! `workers_simulation` replaces this one.

use std::io;
use std::sync::mpsc;
use std::thread::{Builder, JoinHandle};
use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// A few threads, each with a queue. The jobs of one partition run in their order.
///
/// When `Workers` is dropped, the threads finish the queued jobs and end.
#[derive(Debug)]
pub struct Workers {
    queues: Vec<mpsc::Sender<Job>>,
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
            threads: Vec::new(),
        };
        for number in 0..threads.max(1) {
            let (queue, jobs) = mpsc::channel::<Job>();
            let name = format!("apply-{number}");
            let work = move || jobs.iter().for_each(|job| job());
            workers.threads.push(Builder::new().name(name).spawn(work)?);
            workers.queues.push(queue);
        }
        Ok(workers)
    }

    /// Runs `work` on the partition's worker, after the jobs already queued there. It runs even if the returned future
    /// is dropped. The result is `None` if the worker has ended by a panic.
    pub fn run<T, W>(&self, partition: u32, work: W) -> impl Future<Output = Option<T>> + use<T, W>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        let (done, result) = oneshot::channel();
        let queue = &self.queues[partition as usize % self.queues.len()];
        let _ended = queue.send(Box::new(move || {
            let _left = done.send(work());
        }));
        async { result.await.ok() }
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
