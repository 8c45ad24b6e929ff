//! Single operations and listings, as batches for the [`Store`].

use std::time::UNIX_EPOCH;

use batchkv_client::internal::key_pages::KeyPager;
use batchkv_client::protocol::record::Meta;
use batchkv_client::{
    Answers, Batch, BatchError, KeyPage, Outcome, Update, UpdateAnswer, UpdateOutcome, UpdateStatus,
};
use batchkv_security::Rights;

use crate::fault::Fault;
use crate::rights::{check_rights, needed_rights};
use crate::store::Store;

/// Keys in a page, unless the client names a number.
const PAGE_KEYS: u32 = 1000;

/// Executes the operation that `add` puts into a batch, if the client has the rights. `read` returns `None` for a failure.
async fn execute_one<T>(
    store: &Store,
    add: impl FnOnce(&mut Batch) -> Result<&mut Batch, BatchError>,
    read: impl FnOnce(&Answers) -> Option<T>,
) -> Result<T, Fault> {
    let mut batch = Batch::new();
    add(&mut batch)?;
    check_rights(needed_rights(&batch))?;
    let is_write = batch.operation(0).is_write();
    let answers = store.execute(batch).await;
    read(&answers).ok_or_else(|| Fault::of_first(&answers, is_write).with_figures(&*store.backend))
}

/// An unmet condition is no error.
pub(crate) async fn update(
    store: &Store,
    key: &[u8],
    update: Update<'_>,
) -> Result<UpdateOutcome, Fault> {
    let read = |answers: &Answers| answers.update(0).map(UpdateOutcome::from);
    execute_one(store, |batch| batch.update(key, update), read).await
}

/// Executes the plain operation that `add` puts into a batch, and describes its outcome like that of an update.
/// The outcome has no expiry time, and version 0.
pub(crate) async fn plain(
    store: &Store,
    add: impl FnOnce(&mut Batch) -> Result<&mut Batch, BatchError>,
) -> Result<UpdateOutcome, Fault> {
    execute_one(store, add, |answers| as_update(answers.get(0)?)).await
}

fn as_update(outcome: Outcome<'_>) -> Option<UpdateOutcome> {
    let (status, existed, value) = match outcome {
        Outcome::Value(value) => (UpdateStatus::Unchanged, true, Some(value)),
        Outcome::Missing => (UpdateStatus::Unchanged, false, None),
        // A put does not tell whether there was a record.
        Outcome::Stored => (UpdateStatus::Stored, false, None),
        Outcome::Deleted { existed } => (UpdateStatus::Deleted, existed, None),
        _ => return None,
    };
    Some(UpdateOutcome::from(UpdateAnswer {
        status,
        existed,
        meta: Meta::default(),
        ttl_millis: 0,
        value_bytes: value.map_or(0, |value| value.len() as u32),
        value,
    }))
}

/// One page of the keys that begin with `prefix`. An empty cursor asks for the first page.
pub(crate) async fn keys(
    store: &Store,
    prefix: &[u8],
    cursor: &str,
    keys_max: Option<u32>,
) -> Result<KeyPage, Fault> {
    check_rights(Rights::READ)?;
    let cursor = Some(cursor).filter(|cursor| !cursor.is_empty());
    let partitioning = store.backend.partitioning();
    let mut pager = KeyPager::new(partitioning, prefix, cursor, keys_max.unwrap_or(PAGE_KEYS))?;
    loop {
        let answers = store.execute(pager.request()?).await;
        let page = pager.take(&answers);
        if let Some(page) = page.map_err(|_| Fault::of_first(&answers, false))? {
            return Ok(page);
        }
    }
}

/// The record's time to live and its deadline since 1970, in milliseconds.
pub(crate) fn expiry_millis(outcome: &UpdateOutcome) -> Option<(u64, u64)> {
    let deadline = outcome.deadline?.duration_since(UNIX_EPOCH).ok()?;
    Some((outcome.ttl?.as_millis() as u64, deadline.as_millis() as u64))
}
