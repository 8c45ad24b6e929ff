//! Finds out through a new bridge whether a store still serves. If it does, the bridge that a client has used is the likely fault.

use std::time::Duration;

use batchkv_targets::{MemberConnection, SingleAnswer, Target};
use tokio::time::{sleep, timeout};

/// The probe uses the hottest keys of the default workload. This many reach each of eight shards, except in 1 of 600 placements.
const KEYS: usize = 64;
/// The time limit for one key, with all its attempts. It allows for an election.
const KEY_TIME: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Writes and reads each key. This overwrites records of the run, so the clients must have ended.
///
/// # Errors
/// The last fault of the first key that the store does not serve in time.
pub(super) async fn serves_all_keys(target: &Target) -> Result<(), String> {
    let mut connection = None;
    for key in 0..KEYS {
        let key = key.to_string();
        let mut last_fault = "no answer came".to_owned();
        let attempts = async {
            while let Err(fault) = write_and_read(target, &mut connection, key.as_bytes()).await {
                last_fault = fault;
                sleep(RETRY_PAUSE).await;
            }
        };
        if timeout(KEY_TIME, attempts).await.is_err() {
            return Err(format!(
                "key '{key}' could not be written and read within {KEY_TIME:?}: {last_fault}"
            ));
        }
    }
    Ok(())
}

/// Leaves a connection in `kept` only after a success.
async fn write_and_read(
    target: &Target,
    kept: &mut Option<MemberConnection>,
    key: &[u8],
) -> Result<(), String> {
    let mut connection = match kept.take() {
        Some(connection) => connection,
        None => {
            let connected = target.connect_member(&target.hosts()[0]).await;
            connected.map_err(|fault| fault.to_string())?
        }
    };
    without_error(connection.put(key, b"1").await)?;
    without_error(connection.get(key).await)?;
    *kept = Some(connection);
    Ok(())
}

fn without_error(answer: Result<SingleAnswer, impl ToString>) -> Result<(), String> {
    match answer {
        Ok(SingleAnswer::Error(_, words)) => Err(words),
        Ok(_) => Ok(()),
        Err(fault) => Err(fault.to_string()),
    }
}
