//! Single operations of any number of tasks, which share requests.
//!
//! An operation that finds nothing under way leaves at once. Later ones wait for its answer and then leave together.
//! [`operation_queue`](crate::api::operation_queue) has the rules; this module executes the batches.
//! A write to a cluster is a batch of its own, which joins a [wave](crate::cluster::waves).

use crate::api::answers::{Answers, Outcome};
use crate::api::batch::{Batch, BatchError};
use crate::api::client::{Client, ClientShared};
use crate::api::operation_error::{OperationError, ServerFailures};
use crate::api::operation_queue::{Admission, BatchSender, LoneOperation, PendingOperation};
use crate::api::operation_queues::Kind;
use crate::error::{ConnectionError, Loss};
use batchkv_protocol::Refusal;
use batchkv_protocol::limits::REQUEST_FRAME_BYTES;
use bytes::Bytes;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::timeout;

/// How long operations wait for the batch before theirs. If that takes longer, for example because a leader has died, the next
/// batch leaves meanwhile.
const HOLD_TIME: Duration = Duration::from_millis(10);

/// About as many other tasks run while one yields.
const TASKS_PER_YIELD: usize = 32;

/// Operations with more bytes travel alone, so that small ones do not wait for them.
const SHARED_BYTES_MAX: usize = REQUEST_FRAME_BYTES / 4;

/// A record with its version.
///
/// ```no_run
/// # async fn example(client: &batchkv_client::Client) -> Result<(), batchkv_client::OperationError> {
/// if let Some(record) = client.get_with_version("fruit").await? {
///     let longer = [&record.value[..], b"!"].concat();
///     client.put_if("fruit", longer, record.version).await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct VersionedValue {
    /// The value.
    pub value: Bytes,
    /// The record's version, for [`Client::put_if`].
    pub version: u64,
}

/// # Single operations
/// Any number of tasks may call these methods on clones of one client. Their operations travel together: those that are asked
/// for while a request is under way leave with the next one. An operation that finds nothing under way leaves at once.
/// A write to a cluster travels as a small [batch](Client::execute) does.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use batchkv_client::Client;
///
/// let client = Client::builder().connect(&["127.0.0.1:8080"]).await?;
/// client.put("fruit", "apple").await?;
/// assert_eq!(client.get("fruit").await?.as_deref(), Some(&b"apple"[..]));
/// assert!(client.delete("fruit").await?);
/// # Ok(())
/// # }
/// ```
///
/// - Operations that are under way at the same time have no order. To order two, wait for the first before you ask for the second.
/// - Dropping the future is harmless to all others. The operation takes effect once or not at all.
/// - An error comes within [`Options::deadline`](crate::Options::deadline) and some hundredths of a second.
/// - The client copies keys and values. A returned value owns its memory and keeps nothing else alive.
impl Client {
    /// The value of `key`, or `None` if there is no record.
    ///
    /// # Errors
    /// See [`OperationError`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, OperationError> {
        let mut operation = self.ask(Kind::Get, key.as_ref(), b"", |batch, key, _| {
            batch.get(key).map(drop)
        })?;
        (&mut operation).await;
        self.read(&operation, Kind::Get, |outcome| match outcome {
            Outcome::Value(value) => Some(Some(Bytes::copy_from_slice(value))),
            Outcome::Missing => Some(None),
            _ => None,
        })
    }

    /// The value and the version of `key`, or `None` if there is no record.
    ///
    /// # Errors
    /// See [`OperationError`].
    pub async fn get_with_version(
        &self,
        key: impl AsRef<[u8]>,
    ) -> Result<Option<VersionedValue>, OperationError> {
        let mut operation =
            self.ask(Kind::GetWithVersion, key.as_ref(), b"", |batch, key, _| {
                batch.get_with_version(key).map(drop)
            })?;
        (&mut operation).await;
        self.read(&operation, Kind::GetWithVersion, |outcome| match outcome {
            Outcome::Versioned { value, version } => Some(Some(VersionedValue {
                value: Bytes::copy_from_slice(value),
                version,
            })),
            Outcome::Missing => Some(None),
            _ => None,
        })
    }

    /// Stores `value` under `key`.
    ///
    /// # Errors
    /// See [`OperationError`].
    pub async fn put(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<(), OperationError> {
        let mut operation = self.ask(
            Kind::Put,
            key.as_ref(),
            value.as_ref(),
            |batch, key, value| batch.put(key, value).map(drop),
        )?;
        (&mut operation).await;
        self.read(&operation, Kind::Put, |outcome| {
            matches!(outcome, Outcome::Stored).then_some(())
        })
    }

    /// Stores `value` under `key` if the record has this `version`, or if `version` is 0 and there is no record. Returns the
    /// record's new version.
    ///
    /// ```no_run
    /// # async fn example(client: &batchkv_client::Client) -> Result<(), batchkv_client::OperationError> {
    /// use batchkv_client::OperationError;
    ///
    /// let version = client.put_if("fruit", "apple", 0).await?;
    /// let version = client.put_if("fruit", "pear", version).await?;
    /// match client.put_if("fruit", "plum", 0).await {
    ///     Err(OperationError::VersionMismatch { found }) => assert_eq!(found, version),
    ///     other => panic!("there is a record: {other:?}"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`OperationError::VersionMismatch`] if the record has another version; for others see [`OperationError`].
    pub async fn put_if(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        version: u64,
    ) -> Result<u64, OperationError> {
        let mut operation = self.ask(
            Kind::PutIf,
            key.as_ref(),
            value.as_ref(),
            |batch, key, value| batch.put_if(key, value, version).map(drop),
        )?;
        (&mut operation).await;
        self.read(&operation, Kind::PutIf, |outcome| match outcome {
            Outcome::StoredAs { version } => Some(version),
            _ => None,
        })
    }

    /// Deletes the record of `key`. Returns whether there was one.
    ///
    /// # Errors
    /// See [`OperationError`].
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, OperationError> {
        let mut operation = self.ask(Kind::Put, key.as_ref(), b"", |batch, key, _| {
            batch.delete(key).map(drop)
        })?;
        (&mut operation).await;
        self.read(&operation, Kind::Put, |outcome| match outcome {
            Outcome::Deleted { existed } => Some(existed),
            _ => None,
        })
    }

    /// Asks for the operation that `push` puts into a batch.
    fn ask(
        &self,
        kind: Kind,
        key: &[u8],
        value: &[u8],
        push: impl FnOnce(&mut Batch, &[u8], &[u8]) -> Result<(), BatchError>,
    ) -> Result<OperationFuture, OperationError> {
        self.ask_sized(kind, key, value.len(), |batch| push(batch, key, value))
    }

    pub(super) fn ask_sized(
        &self,
        kind: Kind,
        key: &[u8],
        value_bytes: usize,
        push: impl FnOnce(&mut Batch) -> Result<(), BatchError>,
    ) -> Result<OperationFuture, OperationError> {
        let client = &self.shared;
        let joins_wave = client.cluster().is_some() && !kind.only_reads();
        if joins_wave || key.len() + value_bytes > SHARED_BYTES_MAX {
            let mut batch = Batch::new();
            push(&mut batch)?;
            return Ok(OperationFuture::alone(client, batch, None));
        }
        let queue = client.queues.queue(client.routes(), key, kind);
        Ok(match queue.admit(push)? {
            Admission::Alone(batch, lone) => OperationFuture::alone(client, batch, Some(lone)),
            Admission::Queued(pending, sender) => {
                if let Some(sender) = sender {
                    spawn(Arc::clone(client), sender);
                }
                OperationFuture::Queued(pending)
            }
        })
    }

    /// Reads the outcome of an operation that is over. `read` returns `None` for an error.
    pub(super) fn read<T>(
        &self,
        operation: &OperationFuture,
        kind: Kind,
        read: impl FnOnce(Outcome<'_>) -> Option<T>,
    ) -> Result<T, OperationError> {
        let (answers, index) = operation.answers();
        let outcome = answers.and_then(|answers| answers.get(index));
        match outcome.and_then(read) {
            Some(output) => Ok(output),
            None => Err(self.error(
                outcome,
                answers.and_then(|answers| answers.cause(index)),
                kind,
            )),
        }
    }

    #[cold]
    pub(super) fn error(
        &self,
        outcome: Option<Outcome<'_>>,
        cause: Option<&Arc<ConnectionError>>,
        kind: Kind,
    ) -> OperationError {
        let failures = || {
            let cause = cause.cloned().unwrap_or_else(|| {
                Arc::new(ConnectionError {
                    address: "all servers".to_owned(),
                    loss: Loss::Dropped,
                })
            });
            ServerFailures::new(cause, self.shared.failures())
        };
        match (outcome, kind) {
            (Some(Outcome::Refused(Refusal::VersionMismatch { found })), _) => {
                OperationError::VersionMismatch { found }
            }
            (Some(Outcome::Refused(reason)), _) => OperationError::Refused(reason),
            (Some(Outcome::WrongOwner(known)), _) => OperationError::WrongOwner(known),
            (Some(Outcome::NotSent), _)
            | (_, Kind::Get | Kind::GetWithVersion | Kind::ReadingUpdate) => {
                OperationError::Unavailable(failures())
            }
            _ => OperationError::Unknown(failures()),
        }
    }
}

/// An operation under way. It is small, because many tasks may hold one. The future completes when the operation is over.
pub(super) enum OperationFuture {
    /// In a batch of its own.
    Alone(Pin<Box<dyn Future<Output = Answers> + Send>>),
    /// Its batch is over.
    Over(Box<Answers>),
    /// With others.
    Queued(PendingOperation),
}

impl OperationFuture {
    fn alone(client: &Arc<ClientShared>, batch: Batch, lone: Option<LoneOperation>) -> Self {
        let client = Arc::clone(client);
        Self::Alone(Box::pin(async move {
            let answers = client.execute(batch, None).await;
            drop(lone);
            answers
        }))
    }

    /// The answers to the operation's batch, if there are any, and its index there. Call it when the operation is over.
    pub(super) fn answers(&self) -> (Option<&Answers>, usize) {
        match self {
            Self::Alone(_) => (None, 0),
            Self::Over(answers) => (Some(answers), 0),
            Self::Queued(pending) => pending.answers(),
        }
    }
}

impl Future for OperationFuture {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        match &mut *self {
            Self::Alone(execution) => {
                let answers = ready!(execution.as_mut().poll(cx));
                *self = Self::Over(Box::new(answers));
                Poll::Ready(())
            }
            Self::Over(_) => Poll::Ready(()),
            Self::Queued(pending) => Pin::new(pending).poll(cx),
        }
    }
}

/// Sends a queue's batches in the background, until it is idle.
fn spawn(client: Arc<ClientShared>, sender: BatchSender) {
    let runtime = client.runtime.clone();
    runtime.spawn(send_all(client, sender));
}

async fn send_all(client: Arc<ClientShared>, mut sender: BatchSender) {
    let mut last_batch = None;
    while let Some((batch, promise)) = sender.next() {
        let mut execution = pin!(client.execute(batch, None));
        let answers = match timeout(HOLD_TIME, &mut execution).await {
            Ok(answers) => answers,
            Err(_) => {
                spawn(Arc::clone(&client), sender);
                drop(last_batch);
                let _ = promise.end(execution.await);
                return;
            }
        };
        let callers = answers.len();
        // This wakes the rest of the batch before.
        last_batch = Some(promise.end(answers));
        if let Some(cluster) = client.cluster() {
            cluster.count_gets(callers);
            // A cluster pays for each batch, so the woken callers get the time to join the next one.
            for _ in 0..callers / TASKS_PER_YIELD {
                tokio::task::yield_now().await;
            }
        }
    }
}
