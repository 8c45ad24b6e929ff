//! The thread of a node. With the feature `simulation` the module `thread_simulation` replaces this one.

use std::io;
use std::thread::JoinHandle;

use tokio::runtime::Builder;
use tokio::task::LocalSet;

use crate::error::StartError;
use crate::task;

/// A thread that runs one future, and ends with it.
pub(crate) struct Thread(Option<JoinHandle<()>>);

impl Thread {
    /// Whether the tasks that the future has spawned end with it.
    pub(crate) const ENDS_ITS_TASKS: bool = true;

    /// Starts the thread, which creates the future with `make_future` and runs it, with random numbers from `seed`.
    pub(crate) fn start<F: Future<Output = ()>>(
        name: String,
        seed: u64,
        make_future: impl FnOnce() -> io::Result<F> + Send + 'static,
    ) -> Result<Self, StartError> {
        let (ready, readied) = std::sync::mpsc::channel();
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::Builder::new().name(name).spawn(move || {
            let run = async move {
                match make_future() {
                    Ok(future) => {
                        let _starter_waits = ready.send(Ok(()));
                        future.await;
                    }
                    Err(error) => drop(ready.send(Err(error))),
                }
            };
            LocalSet::new().block_on(&runtime, task::seeded(seed, run));
        })?;
        readied.recv().map_err(|_| StartError::Stopped)??;
        Ok(Self(Some(thread)))
    }

    /// Waits until the thread has ended.
    pub(crate) fn join(&mut self) {
        if let Some(thread) = self.0.take() {
            let _panicked = thread.join();
        }
    }
}
