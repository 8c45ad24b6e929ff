//! Replaces `thread` under the feature `simulation`: a node runs as tasks of the thread that starts it.

use std::io;

use crate::error::StartError;
use crate::task;

pub(crate) struct Thread;

impl Thread {
    /// The spawned tasks belong to the thread of the simulation, which outlives the node.
    pub(crate) const ENDS_ITS_TASKS: bool = false;

    /// Must be called within a `LocalSet`.
    pub(crate) fn start<F: Future<Output = ()> + 'static>(
        _: String,
        seed: u64,
        make_future: impl FnOnce() -> io::Result<F>,
    ) -> Result<Self, StartError> {
        let _detached = tokio::task::spawn_local(task::seeded(seed, make_future()?));
        Ok(Self)
    }

    pub(crate) fn join(&mut self) {}
}
