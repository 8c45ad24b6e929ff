//! The error for an unknown long flag with one dash. clap reads such a word as short flags, and names only its first letter.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};

/// If such a word has caused `error`, returns an error with the whole flag and the nearest known one. Otherwise returns `error`.
pub(crate) fn named_whole(command: &mut Command, typed: Vec<OsString>, error: Error) -> Error {
    for (place, word) in typed.iter().enumerate().skip(1) {
        let Some(word) = word.to_str().filter(|word| may_have_caused(word, &error)) else {
            continue;
        };
        let flag = word.split_once('=').map_or(word, |(flag, _)| flag);
        let mut doubled = typed.clone();
        doubled[place] = format!("-{word}").into();
        if let Err(mut whole) = command.try_get_matches_from_mut(doubled)
            && whole.kind() == ErrorKind::UnknownArgument
            && names(&whole, ContextKind::InvalidArg, &format!("-{flag}"))
        {
            whole.insert(ContextKind::InvalidArg, ContextValue::String(flag.into()));
            // The advice to pass the word as a value has it with two dashes.
            if whole.get(ContextKind::Suggested).is_some() {
                let advice = format!("to pass '{word}' as a value, use '-- {word}'");
                whole.insert(
                    ContextKind::Suggested,
                    ContextValue::StyledStrs(vec![advice.into()]),
                );
            }
            return whole;
        }
    }
    error
}

fn may_have_caused(word: &str, error: &Error) -> bool {
    if !matches!(word.as_bytes(), [b'-', letter, _, ..] if letter.is_ascii_alphabetic()) {
        return false;
    }
    let (short, rest) = word.split_at(2);
    match error.kind() {
        ErrorKind::UnknownArgument => names(error, ContextKind::InvalidArg, short),
        ErrorKind::DisplayHelp => short == "-h" && rest.len() > 1,
        _ => names(error, ContextKind::InvalidValue, rest),
    }
}

fn names(error: &Error, context: ContextKind, text: &str) -> bool {
    matches!(error.get(context), Some(ContextValue::String(named)) if named == text)
}

#[cfg(test)]
mod tests {
    #[derive(Debug, clap::Parser)]
    struct Args {
        #[arg(long)]
        shards: Option<u8>,
        #[arg(long, allow_hyphen_values = true)]
        name: Option<String>,
        #[arg(short)]
        percent: Option<u8>,
    }

    #[test]
    fn an_error_has_the_whole_flag_and_the_nearest_one() {
        for (line, words) in [
            ("x -num-threads 128", "unexpected argument '-num-threads'"),
            ("x -shard=128", "unexpected argument '-shard'"),
            ("x -shard 128", "exists: '--shards'"),
            ("x -hosts a:1", "unexpected argument '-hosts'"),
            ("x -port 80", "unexpected argument '-port'"),
            ("x --name -nobody -nodes 4", "unexpected argument '-nodes'"),
            ("x -p5 -q", "unexpected argument '-q'"),
            ("x -hh", "Options:"),
            ("x -help", "Options:"),
        ] {
            let text = crate::parse::<Args>(line.split(' '))
                .unwrap_err()
                .to_string();
            assert!(text.contains(words), "{line}: {text}");
        }
    }
}
