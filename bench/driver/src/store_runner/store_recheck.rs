//! Finds out through a new bridge whether a store still serves. If it does, the bridge that a client has used is the likely fault.

use std::time::{Duration, Instant};

use anyhow::ensure;
use batchkv_targets::{MemberConnection, SingleAnswer, Target};
use tokio::time::{sleep, timeout};

/// With eight shards, the chance that these keys miss a shard is 1 in 600. The first keys are also the hottest of the default workload.
const KEYS: usize = 64;
/// No run has written this key, so its write shows a store that accepts only overwrites.
const NEW_KEY: &str = "batchkv-new";
/// The time limit for one read or write, with all its attempts. It allows for an election.
const STEP_TIME: Duration = Duration::from_secs(10);
/// No further step begins after this time. The launcher waits longer than both limits together.
const ALL_STEPS_TIME: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
pub(super) enum Step {
    Read,
    Write,
}

/// Reads all keys, and then writes them. Returns the first step that the store does not serve in time, with its fault.
/// This overwrites records of the run, so the clients must have ended.
///
/// # Errors
/// When the store answers, but too slowly for all keys.
pub(super) async fn first_fault(target: &Target) -> anyhow::Result<Option<(Step, String)>> {
    let began = Instant::now();
    let keys = (0..KEYS).map(|key| key.to_string());
    let reads = keys.clone().map(|key| (Step::Read, key));
    let writes = keys
        .chain([NEW_KEY.to_owned()])
        .map(|key| (Step::Write, key));
    let mut connection = None;
    for (done, (step, key)) in reads.chain(writes).enumerate() {
        ensure!(
            began.elapsed() < ALL_STEPS_TIME,
            "the store is very slow: it has answered only {done} commands in {ALL_STEPS_TIME:?}; use a smaller --batch-size"
        );
        if let Err(fault) = repeat_until_served(target, &mut connection, &key, step).await {
            return Ok(Some((step, fault)));
        }
    }
    Ok(None)
}

async fn repeat_until_served(
    target: &Target,
    connection: &mut Option<MemberConnection>,
    key: &str,
    step: Step,
) -> Result<(), String> {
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
