//! Tasks of the consensus thread.

use std::future::Future;

use openraft::AsyncRuntime;
use tokio::task::JoinHandle;

use crate::runtime;
use crate::types::Runtime;

/// Starts a task on this thread, with random numbers derived from those of the present task.
pub(crate) fn spawn<F>(task: F) -> JoinHandle<F::Output>
where
    F: Future + 'static,
    F::Output: 'static,
{
    Runtime::spawn(task)
}

/// Runs `task` with random numbers from `seed`, in it and in all tasks that it starts.
pub(crate) fn seeded<F: Future>(seed: u64, task: F) -> impl Future<Output = F::Output> {
    Runtime::scope(seed, async {
        runtime::begin();
        task.await
    })
}
