//! Sends a member's batches to the leaders, this server among them, through one client of the library.
//!
//! Batches that write leave in waves, one wave at a time, so that they share rounds of consensus. A wave waits briefly until most
//! clients of the previous wave are back. So a lone client never waits.

use std::sync::{Arc, Weak};
use std::time::Duration;

use batchkv_client::{Answers, Batch, Client, Options};
use batchkv_protocol::Refusal;
use batchkv_protocol::limits::VALUE_BYTES_MAX;
use batchkv_security::AccessControl;
use tokio::runtime::Handle;
use tokio::sync::{OnceCell, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

#[cfg(feature = "cluster")]
use super::all_records::{count, delete, retry};

/// Most awaited answers of all connections that may have a value of the greatest length.
const VALUES_MAX: usize = (1 << 30) / VALUE_BYTES_MAX;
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
    values: Semaphore,
    hints: Semaphore,
    writes: mpsc::UnboundedSender<QueuedBatch>,
}

impl Forwarder {
    pub(super) fn start(address: String, access: AccessControl) -> Arc<Self> {
        let (writes, queue) = mpsc::unbounded_channel();
        let forwarder = Arc::new(Self {
            address,
            access,
            client: OnceCell::new(),
            runtime: Handle::current(),
            values: Semaphore::new(VALUES_MAX),
            hints: Semaphore::new(HINTS_MAX),
            writes,
        });
        tokio::spawn(send_waves(Arc::downgrade(&forwarder), queue));
        forwarder
    }

    /// The answers to a batch in which `values` operations return values.
    pub(super) async fn execute(&self, values: usize, batch: Batch) -> Answers {
        let operations = batch.len();
        if operations == 0 {
            return Answers::default();
        }
        let _permits = self
            .values
            .acquire_many(values.min(VALUES_MAX) as u32)
            .await;
        let Some(client) = self.client().await else {
            return Answers::refused(operations, Refusal::NoLeader);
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

    /// `None` if there is no connection. The next call tries again.
    async fn client(&self) -> Option<&Client> {
        let connect = || async {
            let (hosts, mut options) = ([self.address.clone()], Options::default());
            options.connect.credentials = self.access.credentials();
            let connected = self
                .runtime
                .spawn(async move { Client::connect(&hosts, options).await });
            connected.await.map_err(drop)?.map_err(drop)
        };
        self.client.get_or_try_init(connect).await.ok()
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
        let client = self
            .client()
            .await
            .ok_or_else(|| Refusal::NoLeader.to_string())?;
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
