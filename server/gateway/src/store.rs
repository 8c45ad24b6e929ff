//! The store, as the client library shows it.

use std::sync::atomic::AtomicUsize;

use batchkv_client::protocol::group_options::ANY_VERSION;
use batchkv_client::protocol::limits::VALUE_BYTES_MAX;
use batchkv_client::{Answers, Batch, Bytes, Client, Options, Refusal};
use batchkv_security::{AccessControl, Rights};
use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};

use crate::Settings;
use crate::fault::{Fault, FaultKind};

/// Most operations whose answers are awaited. Each may be a value of the greatest length.
pub(crate) const UNANSWERED_MAX: usize = 1024;

/// Operations with which the first batch begins.
const FIRST_STEP: usize = 64;

const _: () = assert!(UNANSWERED_MAX * VALUE_BYTES_MAX <= 1 << 30);

tokio::task_local! {
    /// What the client may do whose request is executed.
    pub(crate) static RIGHTS: Rights;
}

/// Checks that the client of the present request may do what `needed` says. The gateway itself may do everything.
pub(crate) fn check_rights(needed: Rights) -> Result<(), Fault> {
    let rights = RIGHTS.try_with(|rights| *rights).unwrap_or(Rights::NONE);
    if rights.include(needed) {
        return Ok(());
    }
    Err(match rights == Rights::NONE {
        true => Fault::new(FaultKind::NoUser, NO_USER),
        false => Fault::from(Refusal::NotAllowed),
    })
}

/// The reason for a client without a valid token.
pub(crate) const NO_USER: &str =
    "this server has users: send `authorization: Bearer TOKEN` with the token of one";

/// Executes operations on the servers.
#[derive(Debug)]
pub(crate) struct Store {
    server: String,
    access: AccessControl,
    is_cluster: bool,
    /// Empty until the server has answered once.
    client: OnceCell<Client>,
    unanswered: Semaphore,
    /// Operations with which a batch begins, judged by the length of the values that were read last.
    pub(crate) first_step: AtomicUsize,
}

/// A record that was read.
pub(crate) struct Record {
    pub(crate) value: Bytes,
    /// Only the records of a cluster have versions.
    pub(crate) version: Option<u64>,
}

impl Store {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            server: settings.server.clone(),
            access: settings.access.clone(),
            is_cluster: settings.is_cluster,
            client: OnceCell::new(),
            unanswered: Semaphore::new(UNANSWERED_MAX),
            first_step: AtomicUsize::new(FIRST_STEP),
        }
    }

    pub(crate) async fn get(&self, key: &[u8]) -> Result<Option<Record>, Fault> {
        check_rights(Rights::READ)?;
        let (client, _permit) = self.client(1).await?;
        Ok(match self.is_cluster {
            true => client.get_with_version(key).await?.map(|found| Record {
                value: found.value,
                version: Some(found.version),
            }),
            false => client.get(key).await?.map(|value| Record {
                value,
                version: None,
            }),
        })
    }

    /// Stores `value`, if the record has the `expected` version; 0 = there must be no record. Returns the new version, if
    /// records have versions.
    pub(crate) async fn put(
        &self,
        key: &[u8],
        value: &[u8],
        expected: Option<u64>,
    ) -> Result<Option<u64>, Fault> {
        check_rights(Rights::WRITE)?;
        let (client, _permit) = self.client(1).await?;
        if self.is_cluster {
            let expected = expected.unwrap_or(ANY_VERSION);
            return Ok(Some(client.put_if(key, value, expected).await?));
        }
        if expected.is_some() {
            let text =
                "only a cluster has versions of records: send the request without a condition";
            return Err(Fault::new(FaultKind::Unsupported, text));
        }
        client.put(key, value).await?;
        Ok(None)
    }

    /// Whether there was a record.
    pub(crate) async fn delete(&self, key: &[u8]) -> Result<bool, Fault> {
        check_rights(Rights::WRITE)?;
        let (client, _permit) = self.client(1).await?;
        Ok(client.delete(key).await?)
    }

    /// The answers to at most [`UNANSWERED_MAX`] operations. The caller has [checked](check_rights) that the client may have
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
