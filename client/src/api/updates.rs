//! Single operations with conditions, deadlines and counters.

use crate::api::answers::Outcome;
use crate::api::client::Client;
use crate::api::operation_error::OperationError;
use crate::api::operation_queues::Kind;
use batchkv_protocol::record::{Expiry, Update, UpdateAnswer, UpdateStatus, parse_number};
use bytes::Bytes;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// What an [update](Client::update) has done, and the record afterwards.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UpdateOutcome {
    /// What the update has done.
    pub status: UpdateStatus,
    /// Whether there was a record before.
    pub existed: bool,
    /// The record's version; 0 = there is no record.
    pub version: u64,
    /// The record's deadline, by the server's clock.
    pub deadline: Option<SystemTime>,
    /// The time from the update until that deadline.
    pub ttl: Option<Duration>,
    /// The length of the record's value.
    pub value_bytes: usize,
    /// The value that the update [asks for](crate::Returns), if there is one.
    pub value: Option<Bytes>,
}

impl UpdateOutcome {
    /// Whether the update's condition held.
    #[must_use]
    pub fn is_met(&self) -> bool {
        self.status != UpdateStatus::Unmet
    }
}

impl From<UpdateAnswer<'_>> for UpdateOutcome {
    fn from(answer: UpdateAnswer<'_>) -> Self {
        let time = |millis| (answer.meta.deadline != 0).then(|| Duration::from_millis(millis));
        Self {
            status: answer.status,
            existed: answer.existed,
            version: answer.meta.version,
            deadline: time(answer.meta.deadline).map(|since| UNIX_EPOCH + since),
            ttl: time(answer.ttl_millis),
            value_bytes: answer.value_bytes as usize,
            value: answer.value.map(Bytes::copy_from_slice),
        }
    }
}

/// # Updates
/// They travel together like the other single operations.
impl Client {
    /// Executes any [`Update`] atomically. A condition that does not hold is no error.
    ///
    /// ```no_run
    /// # async fn example(client: &batchkv_client::Client) -> Result<(), batchkv_client::OperationError> {
    /// use batchkv_client::{Expiry, Update, When};
    /// use std::time::Duration;
    ///
    /// let lease = Expiry::after(Duration::from_secs(10));
    /// let lock = client.update("lock", Update::put(b"me").when(When::Absent).expiry(lease)).await?;
    /// if lock.is_met() {
    ///     // Only this holder's record has this version.
    ///     client.update("lock", Update::delete().when(When::Version(lock.version))).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`OperationError`].
    pub async fn update(
        &self,
        key: impl AsRef<[u8]>,
        update: Update<'_>,
    ) -> Result<UpdateOutcome, OperationError> {
        self.update_with(key.as_ref(), update, |answer| Some(answer.into()))
            .await
    }

    /// Stores `value` under `key` for the time `ttl`. Returns the record's version.
    ///
    /// # Errors
    /// See [`OperationError`].
    pub async fn put_with_ttl(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<u64, OperationError> {
        let update = Update::put(value.as_ref()).expiry(Expiry::after(ttl));
        self.update_with(key.as_ref(), update, |answer| Some(answer.meta.version))
            .await
    }

    /// Adds `amount` to the decimal number under `key`, or to 0, and returns the sum. The record keeps its deadline.
    ///
    /// # Errors
    /// [`OperationError::Refused`] if the value is no such number or the sum overflows; for others see [`OperationError`].
    pub async fn increment(
        &self,
        key: impl AsRef<[u8]>,
        amount: i64,
    ) -> Result<i64, OperationError> {
        self.update_with(key.as_ref(), Update::increment(amount), |answer| {
            parse_number(answer.value?)
        })
        .await
    }

    async fn update_with<T>(
        &self,
        key: &[u8],
        update: Update<'_>,
        read: impl FnOnce(UpdateAnswer<'_>) -> Option<T>,
    ) -> Result<T, OperationError> {
        let kind = match (update.is_read(), update.is_write()) {
            (_, false) => Kind::ReadingUpdate,
            (false, true) => Kind::WritingUpdate,
            (true, true) => Kind::Update,
        };
        let value_bytes = update.added_bytes().unwrap_or(0);
        let mut operation = self.ask_sized(kind, key, value_bytes, |batch| {
            batch.update(key, update).map(drop)
        })?;
        (&mut operation).await;
        let (answers, index) = operation.answers();
        self.read(&operation, kind, |_: Outcome<'_>| {
            read(answers?.update(index)?)
        })
    }
}
