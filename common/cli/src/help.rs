//! The layout of `-h` and `--help`.
//!
//! A command with many flags has a summary as its `after_help`, and examples as its `after_long_help`. Its `-h` prints the
//! summary in place of the lists of flags and subcommands, so that it fits a screen.

use std::ffi::OsString;

use clap::Command;

const COLUMNS_MAX: usize = 100;
const SUMMARY_TEMPLATE: &str = "{about-with-newline}\n{usage-heading} {usage}{after-help}";

/// Lays the help out for the first help flag among the `typed` words.
pub(crate) fn lay_out(command: Command, typed: &[OsString]) -> Command {
    let command = command.max_term_width(COLUMNS_MAX);
    let flag = typed.iter().find(|word| *word == "-h" || *word == "--help");
    if flag.is_some_and(|flag| flag == "-h") {
        return summarise(command);
    }
    command
}

fn summarise(command: Command) -> Command {
    let command = command.mut_subcommands(summarise);
    if command.get_after_help().is_some() && command.get_after_long_help().is_some() {
        return command.help_template(SUMMARY_TEMPLATE);
    }
    command
}
