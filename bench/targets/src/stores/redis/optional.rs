//! The commands that the relay can do without, and how it finds out whether a store takes them. A proxy may close the connection
//! at a command that it does not know.

use tokio::time::sleep;

use super::errors::{is_of_state, refusal};
use super::value::{Value, ask, encoded};
use crate::store::{ATTEMPT_PAUSE, ATTEMPTS_MAX, Fault, StoreStream};

pub(super) const PING: &str = "PING";
pub(super) const INFO_SENTINEL: &str = "INFO sentinel";
pub(super) const INFO_ALL: &str = "INFO all";
pub(super) const CONFIG_GET: &str = "CONFIG GET";
pub(super) const CLUSTER_SLOTS: &str = "CLUSTER SLOTS";
pub(super) const TIME: &str = "TIME";
pub(super) const SCRIPT: &str = "SCRIPT";
pub(super) const WAIT: &str = "WAIT";
pub(super) const MGET: &str = "MGET";
pub(super) const MSET: &str = "MSET";
/// Those that only ask. An error is an answer to these, which tells nothing.
pub(super) const QUESTIONS: [&str; 6] = [
    PING,
    INFO_SENTINEL,
    INFO_ALL,
    CONFIG_GET,
    CLUSTER_SLOTS,
    TIME,
];

/// The reply to an optional command; [`Value::Nothing`] if the store does not take it.
pub(super) async fn ask_optional(
    store: &mut StoreStream,
    command: &str,
    arguments: &[&str],
) -> Result<Value, Fault> {
    if store.lacks(command) {
        return Ok(Value::Nothing);
    }
    ask(store, &words(command, arguments)).await
}

/// Makes sure that the server speaks the protocol and lets this client in. `login` is its reply to `AUTH`.
pub(super) async fn check_get(store: &mut StoreStream, login: Value) -> Result<(), Fault> {
    let get = encoded(&["GET", &store.scratch_key()]);
    let mut reply = store.ask(&get, Value::parse).await?;
    for attempt in 1..ATTEMPTS_MAX {
        if !matches!(&reply, Value::Error(error) if refusal(error.as_bytes()).is_none()) {
            break;
        }
        sleep(ATTEMPT_PAUSE * attempt).await;
        // A store may hang up after an error. The error then says more.
        match store.ask(&get, Value::parse).await {
            Ok(again) => reply = again,
            Err(_) => break,
        }
    }
    match &reply {
        Value::Error(error) if error.starts_with("NOAUTH") => login.accepted("the login")?,
        // A sentinel has no `GET`, and another server of a cluster may have the key.
        Value::Error(error) if refusal(error.as_bytes()).is_some() => return Ok(()),
        _ => login,
    };
    reply.accepted("GET").map(drop)
}

/// Whether the store takes an optional command. After `false` the connection is unusable.
pub(super) async fn takes_command(store: &mut StoreStream, command: &str) -> Result<bool, Fault> {
    let absent_key = store.scratch_key();
    let written_key = format!("{absent_key}-mset");
    let arguments: &[&str] = match command {
        CONFIG_GET => &["io-threads"],
        SCRIPT => &["EXISTS", "0"],
        WAIT => &["0", "1"],
        MGET => &[&absent_key, &written_key],
        MSET => &[&written_key, "0"],
        _ => &[],
    };
    let Some([reply, got]) = ask_before_get(store, &words(command, arguments)).await? else {
        return Ok(false);
    };
    // A sentinel tells nothing of its primary's commands.
    let is_sentinel = matches!(got, Value::Error(error) if error.starts_with("ERR"));
    match reply {
        Value::Error(error) => {
            Ok(QUESTIONS.contains(&command) || is_sentinel || is_of_state(&error))
        }
        _ if command == MSET => {
            // A store without `DEL` keeps the key. No other command is tried on this connection.
            let _ = ask(store, &["DEL", &written_key]).await;
            Ok(true)
        }
        _ => Ok(true),
    }
}

/// The replies to a command and to the get after it; `None` if the command has got no reply, or several.
async fn ask_before_get(
    store: &mut StoreStream,
    words: &[&str],
) -> Result<Option<[Value; 2]>, Fault> {
    // The last reply on this connection was that to a get.
    let refuses_gets = store.last_error.is_some();
    let get = encoded(&["GET", &store.scratch_key()]);
    for attempt in 1..=ATTEMPTS_MAX {
        let unsent = store.send_with_get(&encoded(words), &get).await?;
        let reply = store.ask(b"", Value::parse).await?;
        if reply == Value::Nothing {
            break;
        }
        let got = store.ask(unsent, Value::parse).await?;
        if got == Value::Nothing || refuses_gets {
            return Ok(Some([reply, got]));
        }
        if !matches!(got, Value::Error(_)) {
            break;
        }
        // The get may have failed by chance. If the error was a second reply instead, the next attempt reads the get's nil first.
        sleep(ATTEMPT_PAUSE * attempt).await;
    }
    Ok(None)
}

fn words<'a>(command: &'a str, arguments: &[&'a str]) -> Vec<&'a str> {
    command
        .split(' ')
        .chain(arguments.iter().copied())
        .collect()
}
