//! Finds out through a new bridge whether a store still serves. If it does, the bridge that a client has used is the likely fault.

use std::time::{Duration, Instant};

use anyhow::ensure;
use batchkv_targets::{MemberConnection, SingleAnswer, Target};
use tokio::time::{sleep, timeout};

/// The keys are the hottest of the default workload. This many miss one of eight shards in only 1 of 600 placements.
const KEYS: usize = 64;
/// The time limit for one read or write, with all its attempts. It allows for an election.
const STEP_TIME: Duration = Duration::from_secs(10);
/// No further key is tried after this time. bench/launcher/deployments/bridged_store.py waits for this time and three steps.
const ALL_KEYS_TIME: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
enum Step {
    Read,
    Write,
}

/// Reads and writes each key, and returns the fault of the first that the store does not serve in time.
/// This overwrites records of the run, so the clients must have ended.
///
/// # Errors
/// When the store answers, but too slowly for all keys.
pub(super) async fn first_fault(target: &Target) -> anyhow::Result<Option<String>> {
    let began = Instant::now();
    let mut connection = None;
    for key in 0..KEYS {
        ensure!(
            began.elapsed() < ALL_KEYS_TIME,
            "the store is very slow: it has served only {key} of {KEYS} keys in {ALL_KEYS_TIME:?}"
        );
        for step in [Step::Read, Step::Write] {
            if let Err(fault) = repeat_until_served(target, &mut connection, key, step).await {
                return Ok(Some(fault));
            }
        }
    }
    Ok(None)
}

async fn repeat_until_served(
    target: &Target,
    connection: &mut Option<MemberConnection>,
    key: usize,
    step: Step,
) -> Result<(), String> {
    let key = key.to_string();
    let mut last_fault = "no answer came".to_owned();
    let attempts = async {
        while let Err(fault) = attempt(target, connection, key.as_bytes(), step).await {
            last_fault = fault;
            sleep(RETRY_PAUSE).await;
        }
    };
    if timeout(STEP_TIME, attempts).await.is_ok() {
        return Ok(());
    }
    // bench/launcher/study/check_study/results.py looks for the words about a read.
    let verb = match step {
        Step::Read => "read",
        Step::Write => "written",
    };
    Err(format!(
        "key '{key}' could not be {verb} within {STEP_TIME:?}: {last_fault}"
    ))
}

/// Leaves a connection in `kept` only after a success.
async fn attempt(
    target: &Target,
    kept: &mut Option<MemberConnection>,
    key: &[u8],
    step: Step,
) -> Result<(), String> {
    let mut connection = match kept.take() {
        Some(connection) => connection,
        None => {
            let connected = target.connect_member(&target.hosts()[0]).await;
            connected.map_err(|fault| fault.to_string())?
        }
    };
    let answer = match step {
        Step::Read => connection.get(key).await,
        Step::Write => connection.put(key, b"1").await,
    };
    if let SingleAnswer::Error(_, words) = answer.map_err(|fault| fault.to_string())? {
        return Err(words);
    }
    *kept = Some(connection);
    Ok(())
}
