//! Finds out whether a store has the features that a run needs, so that a missing feature is not taken for a bug.
//!
//! A long key or value is unsupported only after an error reply. Deletes and expiry are unsupported after any failure.

use std::time::Duration;

use batchkv_protocol::Operation;
use batchkv_protocol::record::{Expiry, Update};
use tokio::time::{Instant, sleep, timeout};

use crate::access::StoreAccess;
use crate::single_commands::SingleAnswer;
use crate::store::{ATTEMPT_PAUSE, Fault, StoreProtocol};

const KEY: &[u8] = b"batchkv-feature";
const REPLY_TIME: Duration = Duration::from_secs(3);
/// An error may be chance, so it counts only after this many attempts.
const ATTEMPTS: u32 = 3;
const TIME_TO_LIVE: Duration = Duration::from_millis(100);
/// A store whose record outlasts its time to live by this much has no expiry.
const EXPIRY_DELAY_MAX: Duration = Duration::from_millis(500);
const EXPIRY_POLL_PAUSE: Duration = Duration::from_millis(50);

/// The first feature that the store lacks, with its evidence.
pub(crate) async fn first_unsupported<P: StoreProtocol>(access: &StoreAccess) -> Option<String> {
    let run = access.run();
    let put = |key, value| Operation::Put { key, value };
    // The contract explains a store that takes no plain put. It also finds the primary behind sentinels.
    if execute::<P>(access, put(KEY.into(), b"1")).await != Ok(SingleAnswer::Written) {
        return None;
    }
    let long_key = vec![b'k'; run.key_bytes_max.max(KEY.len())];
    let long_value = vec![b'v'; run.value_bytes_max];
    let long_puts = [
        ("keys", long_key.len(), put(long_key[..].into(), b"1")),
        ("values", long_value.len(), put(KEY.into(), &long_value)),
    ];
    for (name, bytes, operation) in long_puts {
        if let Ok(SingleAnswer::Error(_, words)) = execute::<P>(access, operation).await {
            return Some(format!(
                "the store refuses {name} of {bytes} bytes: {words}"
            ));
        }
    }
    let delete = Operation::Delete { key: KEY.into() };
    if run.has_deletes
        && let Err(fault) = write::<P>(access, delete).await
    {
        return Some(format!("the store has no deletes: {fault}"));
    }
    if run.has_expiry
        && let Err(fault) = try_expiry::<P>(access).await
    {
        return Some(format!("the store has no expiry: {fault}"));
    }
    None
}

async fn try_expiry<P: StoreProtocol>(access: &StoreAccess) -> Result<(), Fault> {
    let mut update = Vec::new();
    let put = Update::put(b"1").expiry(Expiry::after(TIME_TO_LIVE));
    put.encode(&mut update);
    let key = KEY.into();
    let update = &update;
    write::<P>(access, Operation::Update { key, update }).await?;
    let wait = TIME_TO_LIVE + EXPIRY_DELAY_MAX + P::EXPIRY_ERROR.unwrap_or_default();
    let deadline = Instant::now() + wait;
    loop {
        let is_last = Instant::now() > deadline;
        if execute::<P>(access, Operation::Get { key }).await? == SingleAnswer::Missing {
            return Ok(());
        }
        if is_last {
            return Err(Fault::new(format!(
                "a record with a time to live of {TIME_TO_LIVE:?} was still there after {wait:.1?}"
            )));
        }
        sleep(EXPIRY_POLL_PAUSE).await;
    }
}

async fn write<P: StoreProtocol>(
    access: &StoreAccess,
    operation: Operation<'_>,
) -> Result<(), Fault> {
    match execute::<P>(access, operation).await? {
        SingleAnswer::Error(_, words) => Err(Fault::new(words)),
        _ => Ok(()),
    }
}

/// Each attempt has its own connection, because a store may hang up after an error.
async fn execute<P: StoreProtocol>(
    access: &StoreAccess,
    operation: Operation<'_>,
) -> Result<SingleAnswer, Fault> {
    let attempt = || async {
        let mut commands = access.single::<P>(access.chosen_host()).await?;
        let answer = timeout(REPLY_TIME, commands.execute(operation)).await;
        answer.map_err(|_| Fault::new(format!("no answer within {REPLY_TIME:?}")))?
    };
    let mut answer = attempt().await;
    for number in 1..ATTEMPTS {
        if !matches!(answer, Ok(SingleAnswer::Error(..))) {
            break;
        }
        sleep(ATTEMPT_PAUSE * number).await;
        answer = attempt().await;
    }
    answer
}
