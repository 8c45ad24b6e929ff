//! `MEMORY USAGE`, by which tools find the longest records.

use std::sync::Arc;

use batchkv_client::Batch;
use batchkv_protocol::record::{Change, Update};

use super::answers::Failure;
use super::commands;
use super::database::Database;
use super::replies::{Error, Replies, SYNTAX};
use super::strings::integer;
use crate::dispatch::Store;

/// About the memory of a record beside its key and value, as in the manual's sizing.
const RECORD_BYTES: u64 = 32;

/// The key among the arguments of `MEMORY`. `SAMPLES` has no meaning for strings.
pub(super) fn key<'a>(arguments: &[&'a [u8]]) -> Result<&'a [u8], Error> {
    if !arguments[0].eq_ignore_ascii_case(b"usage") {
        return Err(commands::unknown_subcommand(arguments[0], "MEMORY"));
    }
    match arguments[1..] {
        [] => Err(commands::wrong_count("memory|usage")),
        [key] => Ok(key),
        [key, option, samples] if option.eq_ignore_ascii_case(b"samples") => {
            integer(samples)?;
            Ok(key)
        }
        _ => Err(SYNTAX.into()),
    }
}

/// The reply for the store's `key`. The value itself is not read.
pub(super) async fn reply(
    store: Arc<dyn Store>,
    key: Vec<u8>,
    is_resp3: bool,
) -> Result<Vec<u8>, Error> {
    let mut record_bytes = None;
    // No record has an impossible key.
    if Database::default().check_key(key.len()).is_ok() {
        let mut batch = Batch::new();
        batch
            .update(&key, Update::new(Change::Keep))
            .expect("the key was checked");
        let answers = store.execute(batch).await;
        let found = answers.update(0).ok_or_else(|| Failure::at(&answers, 0))?;
        let bytes = key.len() as u64 + u64::from(found.value_bytes) + RECORD_BYTES;
        record_bytes = found.existed.then_some(bytes);
    }
    Ok(Replies::collect(is_resp3, |replies| {
        match record_bytes {
            Some(bytes) => replies.integer(bytes),
            None => replies.null(),
        }
        Ok(())
    }))
}
