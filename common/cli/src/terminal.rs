//! Prints text for people. Writing never panics: when nobody reads the output any more, a program continues, for its clients
//! and for its result files.

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::failure;

/// Prints a line immediately.
pub fn say(line: impl Display) {
    let mut out = io::stdout().lock();
    let _ = writeln!(out, "{line}");
    let _ = out.flush();
}

/// Prints bytes unchanged, and a line feed.
pub fn show(bytes: &[u8]) {
    let mut out = io::stdout().lock();
    let _ = out.write_all(bytes);
    let _ = writeln!(out);
    let _ = out.flush();
}

/// Prints an error message of the program with this name.
pub fn complain(program: &str, line: impl Display) {
    let text = without_passwords(format!("{program}: {line}\n"));
    // In one piece: other programs may write to the same file or terminal.
    let _ = io::stderr().write_all(text.as_bytes());
}

/// Prints an event of the program with this name, and the time. For long-running programs.
pub fn notice(program: &str, line: impl Display) {
    complain(program, format_args!("{} {line}", utc_now()));
}

/// `text` with a mask for each password of this program's command line.
#[must_use]
pub fn without_passwords(text: String) -> String {
    let typed = crate::private_words::command_line();
    crate::passwords::masked_text(text, &typed)
}

/// The present date and time for a log, such as `2026-01-31T23:59:59Z`.
#[must_use]
pub fn utc_now() -> String {
    humantime::format_rfc3339_seconds(SystemTime::now().max(UNIX_EPOCH)).to_string()
}

/// Prints the result of a failed parse: the error, or the help text that the user asked for. Returns the program's exit code, 2
/// or 0.
pub fn end(said: &clap::Error) -> ExitCode {
    let _ = said.print();
    if !said.use_stderr() {
        return ExitCode::SUCCESS;
    }
    failure::report_parse_error(said, &one_line(&said.to_string()));
    ExitCode::from(2)
}

/// Like [`end`], for a program that writes to a log. Its reader sees the last line first, so that line has the error.
pub fn end_in_log(program: &str, said: &clap::Error) -> ExitCode {
    if !said.use_stderr() || io::stderr().is_terminal() {
        return end(said);
    }
    let message = one_line(&said.to_string());
    complain(program, format_args!("{message}; see --help"));
    failure::report_parse_error(said, &message);
    ExitCode::from(2)
}

/// An error of clap without its usage.
fn one_line(error: &str) -> String {
    let is_usage =
        |line: &&str| line.starts_with("Usage:") || line.starts_with("For more information");
    let lines = error.lines().take_while(|line| !is_usage(line));
    let lines: Vec<_> = lines
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();
    lines.join(" ").replace(" tip: ", "; tip: ")
}

#[cfg(test)]
mod tests {
    use super::one_line;

    #[test]
    fn an_error_in_a_log_has_one_line_with_its_tip() {
        let command = clap::Command::new("server").arg(clap::Arg::new("listen").long("listen"));
        let error = command
            .try_get_matches_from(["server", "--lisen"])
            .unwrap_err();
        let line = one_line(&error.to_string());
        assert!(
            line.starts_with("error: unexpected argument '--lisen'"),
            "{line}"
        );
        assert!(line.ends_with("exists: '--listen'"), "{line}");
    }
}
