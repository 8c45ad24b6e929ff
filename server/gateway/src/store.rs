//! The store, as the client library shows it.

use std::sync::atomic::AtomicUsize;

use batchkv_client::protocol::Partitioning;
use batchkv_client::protocol::limits::VALUE_BYTES_MAX;
use batchkv_client::{Answers, Batch, Client, Options};
use batchkv_security::AccessControl;
use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};

use crate::Settings;
use crate::fault::{Fault, FaultKind};

/// Most operations whose answers are awaited. Each may be a value of the greatest length.
pub(crate) const UNANSWERED_MAX: usize = 1024;

/// Operations with which the first batch begins.
const FIRST_STEP: usize = 64;

const _: () = assert!(UNANSWERED_MAX * VALUE_BYTES_MAX <= 1 << 30);

/// Executes operations on the servers.
#[derive(Debug)]
pub(crate) struct Store {
    server: String,
    access: AccessControl,
    /// Empty until the server has answered once.
    client: OnceCell<Client>,
    unanswered: Semaphore,
    /// Operations with which a batch begins, judged by the length of the values that were read last.
    pub(crate) first_step: AtomicUsize,
}

impl Store {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            server: settings.server.clone(),
            access: settings.access.clone(),
            client: OnceCell::new(),
            unanswered: Semaphore::new(UNANSWERED_MAX),
            first_step: AtomicUsize::new(FIRST_STEP),
        }
    }

    pub(crate) async fn partitioning(&self) -> Result<Partitioning, Fault> {
        Ok(self.client(0).await?.0.partitioning())
    }

    /// The answers to at most [`UNANSWERED_MAX`] operations. The caller has checked that the client may have
    /// them executed.
    pub(crate) async fn execute(&self, batch: Batch) -> Result<Answers, Fault> {
        let (client, _permits) = self.client(batch.len() as u32).await?;
        Ok(client.execute(batch).await)
    }

    /// The client, once this many operations may be sent.
    async fn client(&self, operations: u32) -> Result<(&Client, SemaphorePermit<'_>), Fault> {
        let unavailable =
            |error: &dyn ToString| Fault::new(FaultKind::Unavailable, error.to_string());
        let servers = [&self.server];
        let mut options = Options::default();
        options.connect.credentials = self.access.credentials();
        let connect = || Client::connect(&servers, options);
        let client = self.client.get_or_try_init(connect).await;
        let client = client.map_err(|error| unavailable(&error))?;
        let permit = self.unanswered.acquire_many(operations).await;
        Ok((client, permit.map_err(|error| unavailable(&error))?))
    }

    /// Connects to the server, before other clients take all of its connections.
    pub(crate) async fn connect(&self) {
        // If this fails, the first request tries again.
        let _ = self.client(0).await;
    }

    pub(crate) async fn close(&self) {
        if let Some(client) = self.client.get() {
            // Nothing waits for an answer any more.
            let _ = client.close().await;
        }
    }
}
