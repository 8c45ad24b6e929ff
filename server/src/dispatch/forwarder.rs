//! Sends a member's batches to the leaders, this server among them, through one client of the library.
//!
//! That client gathers the writes of all connections in its waves, so that they share rounds of consensus.

use std::any::Any;
use std::sync::Arc;

use batchkv_client::error::Loss;
use batchkv_client::{Answers, Batch, Client, ConnectionError, Options};
use batchkv_protocol::interruptions::Interruptions;
use batchkv_security::AccessControl;
use tokio::runtime::Handle;
use tokio::sync::{OnceCell, Semaphore};

use super::forwarded_caller::ForwardedCaller;
#[cfg(feature = "cluster")]
use super::record_count::{count, retry};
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
    hints: Semaphore,
    interruptions: Arc<Interruptions>,
}

impl Forwarder {
    pub(super) fn start(
        address: String,
        access: AccessControl,
        interruptions: Arc<Interruptions>,
    ) -> Arc<Self> {
        Arc::new(Self {
            address,
            access,
            client: OnceCell::new(),
            runtime: Handle::current(),
            hints: Semaphore::new(HINTS_MAX),
            interruptions,
        })
    }

    /// A caller that waits for a batch from now on, until it drops `guard`. The leaders refuse longer values than `value_bytes_max`.
    pub(super) fn caller(
        &self,
        guard: &Arc<impl Any + Send + Sync>,
        value_bytes_max: Option<u32>,
    ) -> Arc<ForwardedCaller> {
        let guard = Arc::downgrade(guard);
        ForwardedCaller::new(guard, Arc::clone(&self.interruptions), value_bytes_max)
    }

    /// The answers to a batch that returns no values.
    pub(super) async fn execute(&self, batch: Batch) -> Answers {
        let guard = Arc::new(());
        self.send(batch, self.caller(&guard, None)).await
    }

    pub(super) async fn send(&self, batch: Batch, caller: Arc<ForwardedCaller>) -> Answers {
        if batch.is_empty() {
            return Answers::default();
        }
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
                forwarder.execute(batch).await;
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
