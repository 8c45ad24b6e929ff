//! Checks before a run that a store has the commands and the replicas that the run needs.

use super::errors::is_of_state;
use super::optional::WAIT;
use super::status;
use super::value::{Value, ask};
use crate::run_settings::RunSettings;
use crate::store::{Fault, StoreStream};

/// These tries change no record.
pub(super) async fn check_commands(
    store: &mut StoreStream,
    run: &RunSettings,
) -> Result<(), Fault> {
    let key = run.scratch_key();
    if run.has_deletes {
        check_command(store, &["DEL", &key], "delete").await?;
    }
    if run.has_conditional_puts {
        check_command(store, &["EVAL", "return 0", "1", &key], "cas").await?;
    }
    Ok(())
}

async fn check_command(store: &mut StoreStream, words: &[&str], kind: &str) -> Result<(), Fault> {
    let reason = match ask(store, words).await {
        Ok(Value::Error(error)) if !is_of_state(&error) => format!("it answers {error:?}"),
        Ok(_) => return Ok(()),
        Err(fault) => fault.to_string(),
    };
    let command = words[0];
    Err(Fault::new(format!(
        "the operation {kind} needs the command {command}, but {reason}: choose a workload without {kind}"
    )))
}

pub(super) async fn check_replicas(store: &mut StoreStream, wanted: u64) -> Result<(), Fault> {
    if store.lacks(WAIT) {
        return Err(Fault::new(format!(
            "wait={wanted} needs the command WAIT, which it does not take: leave out the option"
        )));
    }
    if wanted > 0
        && let Some(replicas) = status::replicas(store).await?
        && replicas < wanted
    {
        return Err(Fault::new(format!(
            "wait={wanted} needs that many replicas, and it has {replicas}: connect more, or lower or leave out the option"
        )));
    }
    Ok(())
}
