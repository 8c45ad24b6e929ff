//! Sends a member's batches to the leaders, this server among them, through one client of the library.
//!
//! Batches that write leave in waves, one wave at a time, so that they share rounds of consensus. A wave waits briefly until most
//! clients of the previous wave are back. So a lone client never waits.

use std::sync::{Arc, Weak};
use std::time::Duration;

use batchkv_client::client::DEADLINE;
use batchkv_client::error::Loss;
use batchkv_client::{Answers, Batch, Client, ConnectionError, Options};
use batchkv_protocol::{Partitioning, Refusal};
use batchkv_security::AccessControl;
use tokio::runtime::Handle;
use tokio::sync::{OnceCell, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

#[cfg(feature = "cluster")]
use super::all_records::{count, delete, retry};
use super::value_budget::{BatchPart, ValueBudget};
use crate::net::connection_limit::member_id;

/// The next wave waits for more batches half as long as the last one took, but at least this long.
const GATHER_TIME: Duration = Duration::from_millis(1);
/// A slower wave does not delay the next one: it may wait for a silent leader.
const WAVE_TIME_MAX: Duration = Duration::from_millis(10);

/// Most batches of hints in flight.
const HINTS_MAX: usize = 64;

type QueuedBatch = (Batch, oneshot::Sender<Answers>);

pub(super) struct Forwarder {
    /// This server's address for native clients. It tells the client the other members.
    address: String,
    access: AccessControl,
    client: OnceCell<Client>,
    /// Runs the client's connections.
    runtime: Handle,
    values: ValueBudget,
    hints: Semaphore,
    writes: mpsc::UnboundedSender<QueuedBatch>,
}

impl Forwarder {
    pub(super) fn start(
        address: String,
        access: AccessControl,
        partitioning: Partitioning,
    ) -> Arc<Self> {
        let (writes, queue) = mpsc::unbounded_channel();
        let forwarder = Arc::new(Self {
            address,
            access,
            client: OnceCell::new(),
            runtime: Handle::current(),
            values: ValueBudget::new(partitioning),
            hints: Semaphore::new(HINTS_MAX),
            writes,
        });
        tokio::spawn(send_waves(Arc::downgrade(&forwarder), queue));
        forwarder
    }

    /// The answers to a batch in which `values` operations return values.
    pub(super) async fn execute(self: &Arc<Self>, values: usize, batch: Batch) -> Answers {
        if batch.is_empty() {
            return Answers::default();
        }
        if let Some(_permits) = self.values.try_common(values) {
            return self.send(batch).await;
        }
        let mut parts = JoinSet::new();
        for (partition, BatchPart { indexes, batch }) in self.values.split(batch) {
            let forwarder = Arc::clone(self);
            parts.spawn(async move { (indexes, forwarder.send_part(partition, batch).await) });
        }
        Answers::joined(parts.join_all().await)
    }

    async fn send_part(&self, partition: u32, batch: Batch) -> Answers {
        match timeout(DEADLINE, self.values.of_partition(partition, &batch)).await {
            Ok(_permits) => self.send(batch).await,
            Err(_elapsed) => Answers::refused(batch.len(), Refusal::Busy),
        }
    }

    async fn send(&self, batch: Batch) -> Answers {
        let operations = batch.len();
        let client = match self.client().await {
            Ok(client) => client,
            Err(cause) => return Answers::not_sent(operations, Arc::new(cause)),
        };
        if !batch.has_writes() {
            return Box::pin(client.execute(batch)).await;
        }
        let (reply, answers) = oneshot::channel();
        let _stopped = self.writes.send((batch, reply));
        answers
            .await
            .unwrap_or_else(|_| Answers::refused(operations, Refusal::Unsettled))
    }

    /// Sends reads whose answers nobody needs, unless many are in flight.
    pub(super) fn send_hints(self: &Arc<Self>, batch: Batch) {
        let forwarder = Arc::clone(self);
        tokio::spawn(async move {
            if let Ok(_permit) = forwarder.hints.try_acquire() {
                forwarder.execute(0, batch).await;
            }
        });
    }

    /// After an error the next call tries again.
    async fn client(&self) -> Result<&Client, ConnectionError> {
        let connect = || async {
            let hosts = [self.address.clone()];
            let mut options = Options::default();
            options.connect.credentials = self.access.credentials();
            options.connect.client_id = Some(member_id());
            let connected = self
                .runtime
                .spawn(async move { Client::connect(&hosts, options).await });
            let loss = match connected.await {
                Ok(Ok(client)) => return Ok(client),
                Ok(Err(error)) => Loss::NotBack(Arc::new(error)),
                Err(_stopped) => Loss::Dropped,
            };
            tracing::warn!(
                "this member cannot forward operations, because it does not reach its own port: {loss}"
            );
            Err(ConnectionError {
                address: self.address.clone(),
                loss,
            })
        };
        self.client.get_or_try_init(connect).await
    }

    /// The number of the cluster's records, after all acknowledged writes.
    #[cfg(feature = "cluster")]
    pub(super) async fn count_records(&self, partitions: u32) -> Result<u64, String> {
        let mut records = 0;
        for partition in 0..partitions {
            records += retry(|| count(&self.address, partition, &self.access)).await?;
        }
        Ok(records)
    }

    #[cfg(feature = "cluster")]
    pub(super) async fn delete_records(
        &self,
        partitions: u32,
        is_chosen: &(dyn Fn(&[u8]) -> bool + Sync),
    ) -> Result<(), String> {
        let client = self.client().await.map_err(|error| error.to_string())?;
        for partition in 0..partitions {
            retry(|| delete(client, &self.address, partition, &self.access, is_chosen)).await?;
        }
        Ok(())
    }
}

async fn send_waves(forwarder: Weak<Forwarder>, mut queue: mpsc::UnboundedReceiver<QueuedBatch>) {
    let (mut wanted, mut gather_time) = (0, GATHER_TIME);
    while let Some(wave) = gather(&mut queue, wanted, gather_time).await
        && let Some(client) = forwarder.upgrade().and_then(|it| it.client.get().cloned())
    {
        let (began, sent) = (Instant::now(), wave.len());
        let (batches, replies): (Vec<_>, Vec<_>) = wave.into_iter().unzip();
        // The channel reports answers, and closes after the last.
        let (running, mut ended) = mpsc::channel::<()>(1);
        for (answers, reply) in client.execute_together(batches).into_iter().zip(replies) {
            let running = running.clone();
            tokio::spawn(async move {
                let _connection_closed = reply.send(answers.await);
                let _reported = running.try_send(());
            });
        }
        drop(running);
        let mut others = None;
        while let Ok(Some(())) = timeout_at(began + WAVE_TIME_MAX, ended.recv()).await {
            // After the first answer, the queue also has clients of this wave.
            others.get_or_insert(queue.len());
        }
        wanted = others.unwrap_or(queue.len()) + (sent * 3).div_ceil(4);
        gather_time = (began.elapsed() / 2).clamp(GATHER_TIME, WAVE_TIME_MAX);
    }
}

/// The next wave. It waits up to `time` for `wanted` batches, and without a limit for the first.
async fn gather<T>(
    queue: &mut mpsc::UnboundedReceiver<T>,
    wanted: usize,
    time: Duration,
) -> Option<Vec<T>> {
    let until = Instant::now() + time;
    let mut wave = Vec::new();
    let mut is_open = queue.recv_many(&mut wave, usize::MAX).await > 0;
    while is_open && wave.len() < wanted && Instant::now() < until {
        is_open = timeout_at(until, queue.recv_many(&mut wave, usize::MAX)).await != Ok(0);
    }
    is_open.then_some(wave)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_crowd_waits_for_company() {
        for (wanted, returning, waited) in [
            (0, 1, Duration::ZERO),
            (6, 6, Duration::ZERO),
            (6, 5, GATHER_TIME),
        ] {
            let ((sender, mut queue), began) = (mpsc::unbounded_channel(), Instant::now());
            let clients = async {
                for _ in 0..returning {
                    tokio::task::yield_now().await;
                    sender.send(()).unwrap();
                }
            };
            let (wave, ()) = tokio::join!(gather(&mut queue, wanted, GATHER_TIME), clients);
            assert_eq!((wave.unwrap().len(), began.elapsed()), (returning, waited));
        }
    }
}
