//! Batches to a cluster: each write takes effect once, however often its group is sent.

use super::execution::Execution;
use super::group_sender::GroupSender;
use super::group_sender::request::GroupRequest;
use super::outbox::{Caller, filling_bytes};
use super::remote_caller::RemoteCaller;
use super::shared_group::{PartSender, SharedGroup};
use super::wave_sender::WaveSender;
use super::waves::wait_time_max;
use crate::api::answers::{Answers, Outcome};
use crate::api::batch::Batch;
use crate::api::options::Options;
use crate::error::ConnectionError;
use crate::net::connection::FinalCounts;
use crate::net::connection_pool::ConnectionPool;
use batchkv_protocol::Refusal;
use batchkv_protocol::interruptions::{CLOSE_ARRIVAL_TIME, CallerState};
use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// The sender ends groups at their deadline, except for those that a server has but does not answer. This is how much later the
/// batch stops waiting for those.
const PATIENCE_TIME: Duration = Duration::from_millis(10);

/// Sends batches to a cluster.
#[derive(Debug)]
pub(crate) struct ExactlyOnce {
    sender: Arc<PartSender>,
    waves: Arc<WaveSender>,
    /// For batches that need a silent partition. They gather apart, so that no other batch waits for them.
    stalled_waves: Arc<WaveSender>,
}

impl ExactlyOnce {
    pub(crate) fn new(pool: ConnectionPool<GroupRequest<SharedGroup>>, options: Options) -> Self {
        let partitions = pool.routes().live().partitioning().partitions();
        let sender = PartSender::new(pool, options);
        Self {
            waves: WaveSender::new(Arc::clone(&sender), partitions),
            stalled_waves: WaveSender::new(Arc::clone(&sender), partitions),
            sender,
        }
    }

    pub(crate) fn sender(&self) -> &GroupSender<SharedGroup> {
        &self.sender.groups
    }

    /// See [`Client::execute`](crate::Client::execute).
    pub(crate) async fn execute(
        &self,
        batch: Batch,
        remote_caller: Option<Arc<dyn RemoteCaller>>,
    ) -> Answers {
        if batch.is_empty() {
            return Answers::default();
        }
        if remote_caller.is_some() || !batch.has_writes() {
            return self.send(Cow::Owned(batch), remote_caller).await;
        }
        let mut answers = self.send(Cow::Borrowed(&batch), None).await;
        if answers.has_refusal(Refusal::TooMuchReturned) {
            Box::pin(self.resend_refused(&batch, &mut answers)).await;
        }
        answers
    }

    /// Resends the operations whose values did not fit into the answers of their groups, while some of them get through.
    #[cold]
    async fn resend_refused(&self, batch: &Batch, answers: &mut Answers) {
        let mut refused = resendable(batch, answers, 0..batch.len());
        let mut last_progress = Instant::now();
        while !refused.is_empty() && last_progress.elapsed() < self.sender.options.deadline {
            let later = self.send(Cow::Owned(batch.select(&refused)), None).await;
            answers.replace(&refused, later);
            let left = resendable(batch, answers, refused.iter().copied());
            if left.len() < refused.len() {
                last_progress = Instant::now();
            }
            refused = left;
        }
    }

    /// Sends the batch once, and waits for its answers. It frees an owned batch before it waits.
    async fn send(
        &self,
        batch: Cow<'_, Batch>,
        remote_caller: Option<Arc<dyn RemoteCaller>>,
    ) -> Answers {
        let partitioning = self.sender().routes().live().partitioning();
        let deadline = self.sender.options.deadline;
        let bytes = batch.encoded_bytes_min();
        let is_small = bytes < filling_bytes(partitioning.partitions());
        let may_wait = batch.has_writes() && is_small;
        let caller = remote_caller
            .as_ref()
            .map_or(Caller::Local, |_| Caller::Remote);
        let (execution, finished) = Execution::new(&batch, partitioning, remote_caller);
        drop(batch);
        let mut patience = deadline + PATIENCE_TIME;
        let _place;
        if may_wait {
            _place = self
                .waves_for(&execution)
                .join(caller, execution.first_parts(), bytes);
            patience += wait_time_max(deadline);
        } else {
            self.sender.send(execution.first_parts().collect());
        }
        self.wait_while_parts_end(&execution, finished, patience, caller)
            .await;
        execution.answers(|partition| self.sender().no_answer(partition, deadline))
    }

    /// Waits until a batch is `finished`, or none of its parts has ended for `patience`.
    /// If a remote caller departs meanwhile, it aborts the batch's connections, because the kernel would deliver the batch after a cut.
    async fn wait_while_parts_end(
        &self,
        execution: &Execution,
        mut finished: oneshot::Receiver<()>,
        patience: Duration,
        caller: Caller,
    ) {
        let mut may_depart = caller == Caller::Remote;
        let mut now = Instant::now();
        let mut limit = now + patience;
        while now < limit {
            let next_look = if may_depart {
                limit.min(now + CLOSE_ARRIVAL_TIME)
            } else {
                limit
            };
            if timeout_at(next_look, &mut finished).await.is_ok() {
                return;
            }
            if may_depart && execution.caller_state() == CallerState::Departed {
                may_depart = false;
                self.sender()
                    .abort_unless_answered_soon(execution.partitions());
            }
            now = Instant::now();
            limit = limit.max(execution.last_end() + patience);
        }
    }

    fn waves_for(&self, execution: &Execution) -> &Arc<WaveSender> {
        if self
            .sender
            .silence
            .has_any(Instant::now(), execution.partitions())
        {
            return &self.stalled_waves;
        }
        &self.waves
    }

    /// So many callers have the answers to their single gets.
    pub(crate) fn count_gets(&self, gets: usize) {
        self.waves.count_gets(gets);
    }

    /// See [`Client::close`](crate::Client::close).
    pub(crate) async fn close(&self) -> Result<Vec<FinalCounts>, Arc<ConnectionError>> {
        self.waves.flush();
        self.stalled_waves.flush();
        self.sender().pool().close().await
    }
}

/// The operations among `indexes` that were refused for their values. It leaves out one that a later operation on its key has overtaken.
fn resendable(
    batch: &Batch,
    answers: &Answers,
    indexes: impl DoubleEndedIterator<Item = usize>,
) -> Vec<usize> {
    let mut overtaken_keys = HashSet::new();
    let mut resendable = Vec::new();
    for index in indexes.rev() {
        let key = batch.key(index).bytes();
        if answers.get(index) != Some(Outcome::Refused(Refusal::TooMuchReturned)) {
            overtaken_keys.insert(key);
        } else if !overtaken_keys.contains(key) {
            resendable.push(index);
        }
    }
    resendable.reverse();
    resendable
}
