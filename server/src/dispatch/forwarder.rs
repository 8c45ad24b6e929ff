//! Sends a member's batches to the leaders, this server among them, through one client of the library.
//!
//! That client gathers the writes of all connections in its waves, so that they share rounds of consensus.

use std::any::Any;
use std::sync::Arc;

use batchkv_client::error::Loss;
use batchkv_client::{Answers, Batch, Client, ConnectionError, Options, Outcome};
use batchkv_protocol::Refusal;
use batchkv_protocol::interruptions::Interruptions;
use batchkv_security::AccessControl;
use tokio::runtime::Handle;
use tokio::sync::{OnceCell, Semaphore};
use tokio::task::JoinSet;

use super::forwarded_caller::ForwardedCaller;
#[cfg(feature = "cluster")]
use super::record_count::{count, retry};
use super::value_budget::{AwaitedValues, BatchPart, ValueBudget};
use crate::budget::connection_limit::member_id;

/// Most batches of hints in flight.
const HINTS_MAX: usize = 64;

pub(super) struct Forwarder {
    /// This server's address for native clients. It tells the client the other members.
    address: String,
    access: AccessControl,
    client: OnceCell<Client>,
    /// Runs the client's connections.
    runtime: Handle,
    pub(super) values: ValueBudget,
    hints: Semaphore,
    interruptions: Arc<Interruptions>,
}

impl Forwarder {
    pub(super) fn start(
        address: String,
        access: AccessControl,
        values: ValueBudget,
        interruptions: Arc<Interruptions>,
    ) -> Arc<Self> {
        Arc::new(Self {
            address,
            access,
            client: OnceCell::new(),
            runtime: Handle::current(),
            values,
            hints: Semaphore::new(HINTS_MAX),
            interruptions,
        })
    }

    /// A caller that waits for a batch from now on, until it drops `guard`.
    pub(super) fn caller(&self, guard: &Arc<impl Any + Send + Sync>) -> Arc<ForwardedCaller> {
        let guard = Arc::downgrade(guard);
        ForwardedCaller::new(guard, Arc::clone(&self.interruptions))
    }

    /// The answers to a batch in which `count` operations return values.
    pub(super) async fn execute(self: &Arc<Self>, count: usize, batch: Batch) -> Answers {
        let values = AwaitedValues {
            count,
            bytes_each: 0,
        };
        let guard = Arc::new(());
        self.execute_awaiting(values, batch, self.caller(&guard))
            .await
    }

    /// At each timeout, a batch that waits for memory is refused if its caller has left.
    pub(super) async fn execute_awaiting(
        self: &Arc<Self>,
        values: AwaitedValues,
        batch: Batch,
        caller: Arc<ForwardedCaller>,
    ) -> Answers {
        if batch.is_empty() {
            return Answers::default();
        }
        if let Some(_permits) = self.values.try_common(values) {
            return self.send(batch, caller).await;
        }
        let mut parts = JoinSet::new();
        for (partition, BatchPart { indexes, batch }) in self.values.split(batch) {
            let forwarder = Arc::clone(self);
            let caller = Arc::clone(&caller);
            parts.spawn(async move {
                let answers = forwarder.send_part(partition, batch, values.bytes_each, caller);
                (indexes, answers.await)
            });
        }
        Answers::joined(parts.join_all().await)
    }

    async fn send_part(
        &self,
        partition: u32,
        batch: Batch,
        bytes_each: usize,
        caller: Arc<ForwardedCaller>,
    ) -> Answers {
        let permits = self
            .values
            .of_partition(partition, &batch, bytes_each, || caller.is_waiting());
        let Some(_permits) = permits.await else {
            return Answers::refused(batch.len(), Refusal::Busy);
        };
        let answers = self.send(batch, caller).await;
        let is_answered = match answers.get(0) {
            Some(Outcome::Refused(reason)) => !reason.passes(),
            Some(Outcome::WrongOwner(_) | Outcome::Unknown | Outcome::NotSent) | None => false,
            Some(_) => true,
        };
        if is_answered {
            self.values.count_answered(partition);
        }
        answers
    }

    async fn send(&self, batch: Batch, caller: Arc<ForwardedCaller>) -> Answers {
        let operations = batch.len();
        let client = match self.client().await {
            Ok(client) => client,
            Err(cause) => return Answers::not_sent(operations, Arc::new(cause)),
        };
        Box::pin(client.forward(batch, caller)).await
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
}
