//! Replaces `thread` under the feature `simulation`: a node runs as tasks of the thread that starts it.

use std::io;
use std::rc::Rc;

use crate::error::StartError;
use crate::node_groups::NodeGroups;
use crate::task;

pub(crate) struct Thread;

impl Thread {
    /// Must be called within a `LocalSet`.
    pub(crate) fn start<F: Future<Output = ()> + 'static>(
        _: String,
        seed: u64,
        life: impl FnOnce() -> io::Result<F>,
    ) -> Result<Self, StartError> {
        let _lives_on = tokio::task::spawn_local(task::seeded(seed, life()?));
        Ok(Self)
    }

    /// Stops the node's groups, because no thread ends with the node here.
    pub(crate) async fn end(host: &Rc<NodeGroups>) {
        host.stop().await;
    }

    pub(crate) fn join(&mut self) {}
}
