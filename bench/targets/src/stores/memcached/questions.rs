//! The commands to memcached that are no operations: the login and the statistics.

use std::collections::BTreeMap;

use tokio::time::sleep;

use crate::endpoint::Endpoint;
use crate::store::{ATTEMPT_PAUSE, ATTEMPTS_MAX, Fault, Parsed, StoreStream, answers_text};
use crate::text::{line, number};

pub(super) const NAME: &str = "memcached";
/// Earlier versions have no meta commands, or `ms` in another form.
const META_VERSION_MIN: [u64; 3] = [1, 6, 10];
const UNAUTHENTICATED: &str = "CLIENT_ERROR unauthenticated";
const LOGIN_CURE: &str = "give user and password as memcached://USER:PASSWORD@HOST:PORT";

/// Whether a line of a reply is an error.
pub(super) fn is_error(line: &[u8]) -> bool {
    let word = line.split(|byte| *byte == b' ').next();
    matches!(word, Some(b"ERROR" | b"CLIENT_ERROR" | b"SERVER_ERROR"))
}

/// A reply that is not the expected one.
pub(super) fn fault(received: &[u8]) -> Fault {
    let mut lines = received.split(|byte| matches!(byte, b'\r' | b'\n'));
    match lines.next().filter(|head| is_error(head)) {
        Some(error) => Fault::new(answers_text(error)),
        None => Fault::foreign(NAME, received),
    }
}

/// Logs in at a memcached with `-Y`.
async fn log_in(endpoint: &Endpoint, store: &mut StoreStream) -> Result<(), Fault> {
    let (Some(user), Some(password)) = (&endpoint.user, &endpoint.password) else {
        let text = format!("it answers {UNAUTHENTICATED:?}: {LOGIN_CURE}");
        return Err(Fault::of_login(text));
    };
    let login = format!("{user} {password}");
    let command = format!("set login 0 0 {}\r\n{login}\r\n", login.len());
    match &*store.ask(command.as_bytes(), text_line).await? {
        "STORED" => Ok(()),
        error => Err(Fault::of_login(format!(
            "the login failed: {}: {LOGIN_CURE}",
            fault(error.as_bytes())
        ))),
    }
}

pub(super) fn is_old(version: &str) -> bool {
    let numbers = version.split(|letter: char| !letter.is_ascii_digit());
    let numbers = numbers.map_while(|digits| number(digits.as_bytes()));
    numbers.lt(META_VERSION_MIN)
}

pub(super) fn text_line(received: &[u8]) -> Parsed<String> {
    let text = |head: &[u8]| String::from_utf8_lossy(head.trim_ascii_end()).into_owned();
    Ok(line(received)?.map(|(head, used)| (used, text(head))))
}

/// Empty if the store does not take the command.
pub(super) async fn ask_statistics(
    store: &mut StoreStream,
    command: &str,
) -> Result<BTreeMap<String, String>, Fault> {
    if store.lacks(command) {
        return Ok(BTreeMap::new());
    }
    store
        .ask(format!("{command}\r\n").as_bytes(), statistics)
        .await
}

/// Sends a command of one line, after a login if the store asks for one. Returns the first line of the reply.
pub(super) async fn ask_logged_in(
    endpoint: &Endpoint,
    store: &mut StoreStream,
    command: &str,
) -> Result<String, Fault> {
    let command = format!("{command}\r\n");
    let mut reply = store.ask(command.as_bytes(), text_line).await?;
    for attempt in 1..ATTEMPTS_MAX {
        if !reply.starts_with("SERVER_ERROR") {
            break;
        }
        sleep(ATTEMPT_PAUSE * attempt).await;
        reply = store.ask(command.as_bytes(), text_line).await?;
    }
    // A login is a `set`, so a store that needs none would keep the password as a record.
    if reply != UNAUTHENTICATED {
        return Ok(reply);
    }
    log_in(endpoint, store).await?;
    store.ask(command.as_bytes(), text_line).await
}

/// The lines `STAT NAME VALUE` up to `END`; `None` if they are incomplete.
pub(super) fn statistics(received: &[u8]) -> Parsed<BTreeMap<String, String>> {
    let (mut found, mut at) = (BTreeMap::new(), 0);
    while let Some((used, text)) = text_line(&received[at..])? {
        at += used;
        if text == "END" {
            return Ok(Some((at, found)));
        }
        let (name, value) = { text.strip_prefix("STAT ") }
            .map(|rest| rest.split_once(' ').unwrap_or((rest, "")))
            .ok_or_else(|| fault(text.as_bytes()))?;
        found.insert(name.to_owned(), value.to_owned());
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::is_old;

    #[test]
    fn meta_commands_need_1_6_10() {
        let versions = ["1.4.25 Ubuntu", "1.6.9", "1.6.10", "1.6.38-rc1", "1.10.0"];
        assert_eq!(versions.map(is_old), [true, true, false, false, false]);
    }
}
