//! Code that the command lines of all batchkv programs share. It derives everything from the flags that a program declares.
//!
//! ```text
//! flag_spelling    one dash or two, flags before or after a subcommand
//! config_file      flags from a file                      value_parsers   counts, durations, sizes
//! completions      shell completions and man pages        listen_address  addresses that are not public
//! terminal         output for people                      stop_signals    SIGINT and SIGTERM
//! home             `~` in paths                           text_file       text files from any editor
//! open_file_limit  the limit of open files        credentials     the flags for servers with TLS and users
//! passwords        no message repeats the login of a URL
//! private_words    words that travel in the environment
//! unknown_flag     the error for an unknown long flag with one dash
//! help             the layout of -h and --help
//! failure          a failure as data, for the launcher
//! ```
//! Start at [`parse_with_config`]. Apart from those of `credentials`, the crate knows no flag of any program.
//!
//! This crate is internal to batchkv, and its interface may change in any version.

mod completions;
mod config_file;
pub mod credentials;
pub mod failure;
mod flag_spelling;
mod help;
pub mod home;
pub mod listen_address;
pub mod open_file_limit;
mod passwords;
mod private_words;
pub mod stop_signals;
pub mod terminal;
mod unknown_flag;
pub mod value_parsers;

use std::ffi::OsString;

pub use self::private_words::command_line;
pub use batchkv_security::text_file;
use clap::error::ErrorKind;
use clap::{CommandFactory, Error, FromArgMatches};

/// A program's command line with the subcommands `completions` and `man`.
pub(crate) fn command<Args: CommandFactory>() -> clap::Command {
    home::extend(completions::extend(Args::command()))
}

/// As [`command`], with `--config FILE`. If a flag is given twice, the last one counts, because scripts append flags to their
/// own.
pub(crate) fn command_with_config<Args: CommandFactory>() -> clap::Command {
    config_file::extend(command::<Args>())
}

/// Parses a command line that begins with the program's name. Long flags may have one dash, and flags of a subcommand may precede
/// its name.
///
/// # Errors
/// A usage error. The output of `--help`, `completions` and `man` is also returned as an error, with exit code 0.
pub fn parse<Args>(typed: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Args, Error>
where
    Args: CommandFactory + FromArgMatches,
{
    let command = command::<Args>();
    let typed = flag_spelling::arranged(&command, typed.into_iter().map(Into::into).collect());
    read(command, typed)
}

/// As [`parse`], and adds the flags of the file `--config FILE` that the command line does not contain.
///
/// # Errors
/// Those of [`parse`], and a usage error that names the fault in the file.
pub fn parse_with_config<Args>(
    typed: impl IntoIterator<Item = impl Into<OsString>>,
) -> Result<Args, Error>
where
    Args: CommandFactory + FromArgMatches,
{
    let mut command = command_with_config::<Args>();
    let typed = flag_spelling::arranged(&command, typed.into_iter().map(Into::into).collect());
    let typed = config_file::insert(&command, typed)
        .map_err(|text| command.error(ErrorKind::ValueValidation, text))?;
    let typed = flag_spelling::arranged(&command, typed);
    read(command, typed)
}

fn read<Args: FromArgMatches>(command: clap::Command, typed: Vec<OsString>) -> Result<Args, Error> {
    let command = help::lay_out(command, &typed);
    let masked = passwords::masked_words(&typed);
    if masked == typed {
        return matched(command, typed);
    }
    matched(command.clone(), typed.clone()).map_err(|error| {
        // An error may quote any piece of a word, so it is that of the masked words, unless the login itself is wrong.
        matched::<Args>(command, masked).err().unwrap_or_else(|| {
            let text = passwords::masked_text(error.to_string(), &typed);
            Error::raw(error.kind(), text.trim_start_matches("error: "))
        })
    })
}

fn matched<Args: FromArgMatches>(
    mut command: clap::Command,
    typed: Vec<OsString>,
) -> Result<Args, Error> {
    let typed = flag_spelling::without_undone(&command, typed);
    let matches = command.try_get_matches_from_mut(&typed);
    let matches = matches.map_err(|error| unknown_flag::named_whole(&mut command, typed, error))?;
    match completions::generated(&mut command, &matches) {
        Some(Ok(text)) => Err(shown(text)),
        Some(Err(text)) => Err(command.error(ErrorKind::Io, text)),
        None => Args::from_arg_matches(&matches).map_err(|error| error.format(&mut command)),
    }
}

/// A text that is printed unchanged, as clap prints the text of `--help`.
fn shown(text: String) -> Error {
    let mut command = clap::Command::new("text").override_help(text);
    let asked = command.try_get_matches_from_mut(["text", "--help"]);
    asked.expect_err("help always ends the reading of a command line")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_usage_error_shows_a_password() {
        #[derive(Debug, clap::Parser)]
        struct Args {
            #[arg(long, value_delimiter = ',')]
            counts: Vec<u8>,
            #[arg(long, value_parser = |url: &str| if url.contains('%') { Err("no %") } else { Ok(0_u8) })]
            url: Option<u8>,
        }
        for (line, words) in [
            ("x redis://:sesame@kv1", "'redis://***@kv1'"),
            ("x --counts redis://:sesame,b@kv1", "'redis://***@kv1'"),
            ("x --url=redis://:sesame%@kv1", "no %"),
            ("x --url redis://:open sesame@kv1", "'***@kv1'"),
        ] {
            let error = parse::<Args>(line.split(' ')).unwrap_err();
            let text = error.to_string();
            assert!(text.contains(words) && !text.contains("sesame"), "{text}");
            assert_eq!(error.exit_code(), 2);
        }
    }

    #[test]
    fn a_text_is_shown_as_it_is() {
        let text = "_f() {\n\n    local  i\n}\n";
        let error = shown(text.into());
        assert_eq!((error.to_string().as_str(), error.exit_code()), (text, 0));
    }
}
