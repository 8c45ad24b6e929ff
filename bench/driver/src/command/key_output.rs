//! The output and the exit codes of the commands for single keys.
//!
//! Values are passed on byte by byte: a file or a pipe receives nothing after them. Scans and listings print one line per
//! record, whatever its bytes: see [`escaped`].

use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use anyhow::{Context, anyhow};
use batchkv_client::{Answers, Change, Outcome, Returns, Update, UpdateAnswer, UpdateStatus};

use crate::command::key_args::DetailArgs;
use crate::terminal::{complain, say};

/// The exit code if the condition does not hold.
const UNMET: u8 = 4;

/// Prints the value or the status, and then a line for each detail.
pub(super) fn show_update(
    key: &[u8],
    update: Update<'_>,
    details: DetailArgs,
    answer: UpdateAnswer<'_>,
) -> anyhow::Result<ExitCode> {
    let (is_met, version) = (answer.status != UpdateStatus::Unmet, answer.meta.version);
    if is_met && !answer.existed && matches!(update.change, Change::Keep | Change::Remove) {
        return Ok(missing(key));
    }
    let mut lines = match answer.status {
        _ if update.returns != Returns::Nothing => String::new(),
        UpdateStatus::Unmet => String::new(),
        UpdateStatus::Unchanged => "unchanged\n".to_owned(),
        UpdateStatus::Stored => format!("stored as version {version}\n"),
        UpdateStatus::Deleted => "deleted\n".to_owned(),
    };
    if details.with_version {
        lines += &format!("version {version}\n");
    }
    match (details.with_ttl, answer.meta.deadline) {
        (false, _) => {}
        (true, 0) => lines += "ttl none\n",
        (true, _) => lines += &format!("ttl {}ms\n", answer.ttl_millis),
    }
    let is_sum = matches!(update.change, Change::Add(_));
    if answer.value.is_some() && (is_sum || !lines.is_empty() || io::stdout().is_terminal()) {
        lines.insert(0, '\n');
    }
    print(&[answer.value.unwrap_or_default(), lines.as_bytes()].concat())?;
    match (is_met, answer.existed) {
        (true, _) => return Ok(ExitCode::SUCCESS),
        (false, true) => complain(format_args!(
            "the condition does not hold: the record has version {version}"
        )),
        (false, false) => complain("the condition does not hold: there is no record"),
    }
    Ok(ExitCode::from(UNMET))
}

fn missing(key: &[u8]) -> ExitCode {
    complain(format_args!(
        "there is no key '{}'",
        String::from_utf8_lossy(key)
    ));
    ExitCode::FAILURE
}

/// Prints the result of any other operation, or returns its failure.
pub(super) fn show(key: &[u8], update: Update<'_>, answers: &Answers) -> anyhow::Result<ExitCode> {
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
                return Ok(ExitCode::FAILURE);
            }
        }
        Outcome::Deleted { existed: true } => say("deleted"),
        Outcome::Missing | Outcome::Deleted { existed: false } => return Ok(missing(key)),
        Outcome::Refused(reason) => return Err(anyhow!("refused: {reason}")),
        other => {
            let cause = answers.lost().map_or_else(
                || format!("the server answered: {other:?}"),
                |lost| lost.to_string(),
            );
            let is_unknown = other == Outcome::Unknown;
            return Err(anyhow!(unanswered(update, is_unknown, &cause)));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Describes what is known of an operation without an answer.
fn unanswered(update: Update<'_>, may_be_applied: bool, cause: &str) -> String {
    let (name, done) = match update.change {
        _ if !update.is_write() => return format!("not read: {cause}"),
        Change::Keep => ("new expiry time", "changed"),
        Change::Append(_) => ("append", "appended"),
        Change::Add(_) => ("increment", "incremented"),
        Change::Remove => ("delete", "deleted"),
        _ => ("put", "stored"),
    };
    match may_be_applied {
        true => format!(
            "outcome unknown: the {name} may have taken effect, or may yet; read the key before you repeat it ({cause})"
        ),
        false => format!("not {done}: {cause}"),
    }
}

/// Prints bytes unchanged. A closed pipe is no error, a full disk is.
pub(super) fn print(bytes: &[u8]) -> anyhow::Result<()> {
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
pub(crate) fn escaped(bytes: &[u8]) -> String {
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
        let put = Update::put(b"v");
        let text = unanswered(put, true, "lost");
        assert!(text.contains("the put may have taken effect"), "{text}");
        assert_eq!(unanswered(put, false, "lost"), "not stored: lost");
        let text = unanswered(Update::delete(), true, "lost");
        assert!(text.contains("the delete may have taken effect"), "{text}");
        assert_eq!(unanswered(Update::get(), true, "lost"), "not read: lost");
    }
}
