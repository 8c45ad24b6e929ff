//! Batches to a cluster: each write takes effect once, however often its group is sent.

use super::batch_split::fits;
use super::execution::{DuePart, Execution};
use super::group_request::GroupRequest;
use super::group_sender::GroupSender;
use super::outbox::{Outbox, OutboxTicket};
use super::shared_group::{PartSender, SharedGroup};
use crate::api::answers::Answers;
use crate::api::batch::Batch;
use crate::api::options::Options;
use crate::error::ConnectionError;
use crate::net::connection::FinalCounts;
use crate::net::connection_pool::ConnectionPool;
use batchkv_protocol::Partitioning;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

/// The sender ends groups at their deadline, except for those that a server has but does not answer. This is how much later the
/// batch stops waiting for those.
const PATIENCE_TIME: Duration = Duration::from_millis(10);

/// Smaller batches never wait for others. Their callers want quick answers, and a server gathers their groups as well as a client.
const HELD_OPERATIONS_MIN: usize = 1024;
/// Longest wait for other batches.
const HOLD_TIME_MAX: Duration = Duration::from_millis(200);
/// A short deadline shortens that wait.
const HOLD_TIMES_PER_DEADLINE: u32 = 10;

/// Sends batches to a cluster.
#[derive(Debug)]
pub(crate) struct ExactlyOnce {
    sender: Arc<PartSender>,
    outbox: Mutex<Outbox<DuePart>>,
    /// Runs the sender's tasks if a batch is dropped outside of a runtime.
    runtime: Handle,
}

/// Counts a batch in the outbox until it is dropped.
struct CountedBatch<'a>(&'a ExactlyOnce, OutboxTicket);

impl ExactlyOnce {
    pub(crate) fn new(pool: ConnectionPool<GroupRequest<SharedGroup>>, options: Options) -> Self {
        let partitions = pool.routes().live().partitioning().partitions();
        Self {
            sender: PartSender::new(pool, options),
            outbox: Mutex::new(Outbox::new(partitions as usize)),
            runtime: Handle::current(),
        }
    }

    pub(crate) fn sender(&self) -> &GroupSender<SharedGroup> {
        &self.sender.groups
    }

    /// See [`Client::execute`](crate::Client::execute).
    pub(crate) async fn execute(&self, batch: Batch) -> Answers {
        if batch.is_empty() {
            return Answers::default();
        }
        let partitioning = self.sender().routes().live().partitioning();
        let may_wait = gains_by_waiting(&batch, partitioning);
        let (execution, mut finished) = Execution::new(batch, partitioning);
        let deadline = self.sender.options.deadline;
        let no_answer = |partition| self.sender().no_answer(partition, deadline);
        let _counted;
        if may_wait {
            let (ticket, leaving) = self.outbox().add(execution.first_parts());
            _counted = CountedBatch(self, ticket);
            self.sender.send(leaving);
            let hold_time = HOLD_TIME_MAX.min(deadline / HOLD_TIMES_PER_DEADLINE);
            if timeout(hold_time, &mut finished).await.is_ok() {
                return execution.answers(no_answer);
            }
            let leaving = self.outbox().release(ticket);
            self.sender.send(leaving);
        } else {
            self.sender.send(execution.first_parts().collect());
        }
        wait_while_parts_end(&execution, finished, deadline + PATIENCE_TIME).await;
        execution.answers(no_answer)
    }

    /// See [`Client::execute_together`](crate::Client::execute_together). No batch is empty.
    pub(crate) fn execute_together(
        &self,
        batches: Vec<Batch>,
    ) -> impl Iterator<Item = impl Future<Output = Answers> + use<>> {
        let partitioning = self.sender().routes().live().partitioning();
        let executions: Vec<_> = batches
            .into_iter()
            .map(|batch| Execution::new(batch, partitioning))
            .collect();
        self.sender.send(
            executions
                .iter()
                .flat_map(|(execution, _)| execution.first_parts())
                .collect(),
        );
        executions.into_iter().map(|(execution, finished)| {
            let (sender, deadline) = (
                Arc::clone(&self.sender.groups),
                self.sender.options.deadline,
            );
            async move {
                wait_while_parts_end(&execution, finished, deadline + PATIENCE_TIME).await;
                execution.answers(|partition| sender.no_answer(partition, deadline))
            }
        })
    }

    /// See [`Client::close`](crate::Client::close).
    pub(crate) async fn close(&self) -> Result<Vec<FinalCounts>, Arc<ConnectionError>> {
        let leaving = self.outbox().take_all();
        self.sender.send(leaving);
        self.sender().pool().close().await
    }

    /// Nothing is sent under this lock, because a group may end at once.
    fn outbox(&self) -> MutexGuard<'_, Outbox<DuePart>> {
        self.outbox
            .lock()
            .expect("nothing panics while it holds the lock")
    }
}

/// Whether a batch is large, but does not fill its groups alone.
fn gains_by_waiting(batch: &Batch, partitioning: Partitioning) -> bool {
    let partition_bytes = batch.encoded_bytes_min() / partitioning.partitions() as usize;
    batch.len() >= HELD_OPERATIONS_MIN && fits(partition_bytes)
}

/// Waits until a batch that has left is `finished`, or none of its parts has ended for `patience`.
async fn wait_while_parts_end(
    execution: &Execution,
    mut finished: oneshot::Receiver<()>,
    patience: Duration,
) {
    let mut since = Instant::now();
    while timeout_at(since + patience, &mut finished).await.is_err() {
        let last_end = execution.last_end();
        if last_end <= since {
            return;
        }
        since = last_end;
    }
}

impl Drop for CountedBatch<'_> {
    fn drop(&mut self) {
        let Self(client, ticket) = *self;
        let leaving = client.outbox().end(ticket);
        if !leaving.is_empty() {
            let _runtime = client.runtime.enter();
            client.sender.send(leaving);
        }
    }
}
