//! Commands for single keys, for users and scripts.
//!
//! Values are passed on byte by byte. A value may come from standard input, and a file or a pipe receives nothing after it. A
//! scan prints one line per record, whatever its bytes: see [`escaped`].

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Read, Write};

use anyhow::{Context, anyhow, ensure};
use batchkv_client::{Answers, Batch, Client, Credentials, Options, Outcome};
use batchkv_protocol::limits::VALUE_BYTES_MAX;

use crate::client_barrier::barrier::random_run;
use crate::command::address::Hosts;
use crate::command::args::{HostsArgs, KeyCommand};
use crate::command::config::target;
use crate::terminal::{complain, grouped, say};

/// The value that was typed; `-` stands for standard input.
///
/// # Errors
/// When standard input cannot be read, or is longer than any value.
pub(crate) fn value(typed: &OsStr) -> anyhow::Result<Vec<u8>> {
    if typed != "-" {
        return Ok(typed.as_encoded_bytes().to_vec());
    }
    let mut value = Vec::new();
    let input = io::stdin().lock().take(VALUE_BYTES_MAX as u64 + 1);
    let read = { input }.read_to_end(&mut value);
    read.context("standard input cannot be read")?;
    ensure!(
        value.len() <= VALUE_BYTES_MAX,
        "standard input has more than {} bytes (1 MiB), the longest value",
        grouped(VALUE_BYTES_MAX as u64)
    );
    Ok(value)
}

/// Executes the command and prints its result; `false` if there was no such key, or none from there on.
///
/// # Errors
/// When a server cannot be reached, refuses the operation, or does not answer it, and when the answer cannot be printed.
pub(crate) async fn look_up(command: &KeyCommand) -> anyhow::Result<bool> {
    let (batch, key, servers) = operation(command)?;
    let mut options = Options::default();
    options.connect.credentials = batchkv_cli::credentials::credentials();
    let Hosts(mut hosts) = servers.hosts.clone();
    let target = target(servers)?;
    if let Some(target) = &target {
        target.check().await.with_context(|| target.to_string())?;
        let id = u128::from(random_run()).to_le_bytes();
        options.connect.client_id = Some(id);
        options.connect.credentials = Credentials::default();
        hosts = vec![target.serve(id).await?.to_string()];
    }
    let client = Client::connect(&hosts, options).await?;
    let answers = client.execute(batch).await;
    match target.and_then(|target| target.last_refusal()) {
        Some(reason) => Err(anyhow!("refused: {reason}")),
        None => show(command, key, &answers),
    }
}

/// The command's operation, its key, and the servers to ask.
fn operation(command: &KeyCommand) -> anyhow::Result<(Batch, &OsStr, &HostsArgs)> {
    let mut batch = Batch::new();
    let (key, hosts) = match command {
        KeyCommand::Get {
            key,
            with_version,
            hosts,
        } => {
            match with_version {
                true => batch.get_with_version(key.as_encoded_bytes())?,
                false => batch.get(key.as_encoded_bytes())?,
            };
            (key, hosts)
        }
        KeyCommand::Put {
            key,
            value: typed,
            if_version,
            hosts,
        } => {
            let value = value(typed)?;
            match if_version {
                Some(version) => batch.put_if(key.as_encoded_bytes(), &value, *version)?,
                None => batch.put(key.as_encoded_bytes(), &value)?,
            };
            (key, hosts)
        }
        KeyCommand::Delete { key, hosts } => {
            batch.delete(key.as_encoded_bytes())?;
            (key, hosts)
        }
        KeyCommand::Scan {
            start,
            count,
            hosts,
        } => {
            batch.scan(start.as_encoded_bytes(), *count)?;
            (start, hosts)
        }
    };
    Ok((batch, key, hosts))
}

/// Prints the operation's result.
fn show(command: &KeyCommand, key: &OsStr, answers: &Answers) -> anyhow::Result<bool> {
    let outcome = answers.get(0).context("the batch has one operation")?;
    match outcome {
        Outcome::Value(value) => match io::stdout().is_terminal() {
            true => print(&[value, b"\n"].concat())?,
            false => print(value)?,
        },
        Outcome::Versioned { value, version } => {
            print(&[value, format!("\nversion {version}\n").as_bytes()].concat())?;
        }
        Outcome::Stored => say("stored"),
        Outcome::StoredAs { version } => say(format_args!("stored as version {version}")),
        Outcome::Records(records) => {
            let mut lines = String::new();
            for (key, value) in records.iter() {
                let _ = writeln!(lines, "{}\t{}", escaped(key), escaped(value));
            }
            print(lines.as_bytes())?;
            if records.is_cut() {
                complain("there are more records, but the answer was full");
            }
            if records.is_empty() {
                complain("there is no key from START on");
            }
            return Ok(!records.is_empty());
        }
        Outcome::Deleted { existed: true } => say("deleted"),
        Outcome::Missing | Outcome::Deleted { existed: false } => {
            complain(format_args!("there is no key '{}'", key.display()));
            return Ok(false);
        }
        Outcome::Refused(reason) => return Err(anyhow!("refused: {reason}")),
        other => {
            let cause = answers.lost().map_or_else(
                || format!("the server answered: {other:?}"),
                |lost| lost.to_string(),
            );
            let is_unknown = other == Outcome::Unknown;
            return Err(anyhow!(unanswered(command, is_unknown, &cause)));
        }
    }
    Ok(true)
}

/// Describes what is known of an operation without an answer.
fn unanswered(command: &KeyCommand, may_be_applied: bool, cause: &str) -> String {
    let (name, done) = match command {
        KeyCommand::Get { .. } | KeyCommand::Scan { .. } => return format!("not read: {cause}"),
        KeyCommand::Put { .. } => ("put", "stored"),
        KeyCommand::Delete { .. } => ("delete", "deleted"),
    };
    match may_be_applied {
        true => format!(
            "outcome unknown: the {name} may have taken effect, or may yet; read the key before you repeat it ({cause})"
        ),
        false => format!("not {done}: {cause}"),
    }
}

/// Prints bytes unchanged. A closed pipe is no error, a full disk is.
fn print(bytes: &[u8]) -> anyhow::Result<()> {
    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(error).context("the answer cannot be written to standard output")
        }
        _ => Ok(()),
    }
}

/// Formats bytes as part of a line. Text stays as it is. Backslashes, control characters and bytes that are not text are
/// escaped in the form that `printf %b` reads: `\\`, `\n`, `\t`, `\r` and `\xFF`.
fn escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    let escape = |text: &mut String, bytes: &[u8]| {
        for byte in bytes {
            let _ = write!(text, "\\x{byte:02x}");
        }
    };
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '\\' => text.push_str("\\\\"),
                '\n' => text.push_str("\\n"),
                '\t' => text.push_str("\\t"),
                '\r' => text.push_str("\\r"),
                // Some programs also end a line at the last two.
                _ if letter.is_control() || ['\u{2028}', '\u{2029}'].contains(&letter) => {
                    escape(&mut text, letter.encode_utf8(&mut [0; 4]).as_bytes());
                }
                _ => text.push(letter),
            }
        }
        escape(&mut text, chunk.invalid());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::args::{Args, Command};
    use batchkv_cli::parse;

    #[test]
    fn a_record_is_one_line_whatever_it_holds() {
        for (bytes, line) in [
            (&b"plain text"[..], "plain text"),
            ("Käse 🧀".as_bytes(), "Käse 🧀"),
            (b"a\tb\nc\r\\", "a\\tb\\nc\\r\\\\"),
            (b"\0\x1b[1m\x7f\xff\xfe1", "\\x00\\x1b[1m\\x7f\\xff\\xfe1"),
            ("\u{85}\u{2028}".as_bytes(), "\\xc2\\x85\\xe2\\x80\\xa8"),
        ] {
            assert_eq!(escaped(bytes), line);
        }
    }

    #[test]
    fn a_write_without_an_answer_says_whether_it_may_have_taken_effect() {
        let command = |words: &str| {
            let typed = format!("batchkv-client {words}");
            match parse::<Args>(typed.split(' ').map(str::to_owned)) {
                Ok(Args {
                    command: Some(Command::Key(command)),
                    ..
                }) => command,
                other => panic!("{words}: {other:?}"),
            }
        };
        let put = command("put k v");
        let text = unanswered(&put, true, "lost");
        assert!(text.contains("the put may have taken effect"), "{text}");
        assert_eq!(unanswered(&put, false, "lost"), "not stored: lost");
        let text = unanswered(&command("delete k"), true, "lost");
        assert!(text.contains("the delete may have taken effect"), "{text}");
        assert_eq!(
            unanswered(&command("get k"), true, "lost"),
            "not read: lost"
        );
    }
}
