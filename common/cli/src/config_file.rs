//! `--config FILE`: flags from a TOML file, whose keys are the names of the long flags.
//!
//! ```toml
//! hosts = ["10.10.1.1:8080", "10.10.1.2:8080"]   # a list is joined by commas
//! theta = 0.99
//! verify = false                                 # a switch: the same as no-verify = true
//! data-dir = "~/kv"                              # `~` is the home directory
//! ```

use std::ffi::OsString;
use std::path::Path;

use clap::{Arg, Command, ValueHint};
use toml::{Table, Value};

use crate::flag_spelling::{find, innermost, is_switch, opposite};
use crate::{home, passwords, text_file};

const FLAG: &str = "config";

/// Adds the flag `--config`, for the program's main task and for all subcommands.
pub(crate) fn extend(command: Command) -> Command {
    let flag = Arg::new(FLAG)
        .long(FLAG)
        .global(true)
        .help_heading(None)
        .hide_short_help(true)
        .value_name("FILE")
        .value_hint(ValueHint::FilePath)
        .help("Takes flags from a TOML file whose keys are their names; flags given here win");
    let has_main_task = !command.is_subcommand_required_set();
    command
        .arg(flag)
        .args_override_self(true)
        .args_conflicts_with_subcommands(has_main_task)
        .mut_subcommands(|inner| inner.args_override_self(true))
}

/// Inserts the file's flags after the name of the program or its subcommand. Typed switches follow, and so override them.
pub(crate) fn insert(command: &Command, mut typed: Vec<OsString>) -> Result<Vec<OsString>, String> {
    let Some(path) = path(&typed) else {
        return Ok(typed);
    };
    let name = path.display();
    let text = home::expand(Path::new(&path))
        .and_then(|path| text_file::read(&path).map_err(|error| error.to_string()));
    let (inner, place) = innermost(command, &typed);
    let words = text.and_then(|text| words(command, &inner, &text));
    let mut words = words
        .map_err(|error| passwords::masked_line(&format!("--config {name}")) + ": " + &error)?;
    // clap would add a typed list to the file's, and prefer the value that is nearer to the last subcommand.
    let flag_of = |word: &str| find(&inner, word.strip_prefix("--")?.split('=').next()?);
    let flags = typed.iter().take_while(|word| *word != "--");
    let flags: Vec<&Arg> = flags.filter_map(|word| flag_of(word.to_str()?)).collect();
    words.retain(|word| flag_of(word).is_none_or(|flag| is_switch(flag) || !flags.contains(&flag)));
    typed.splice(place..place, words.into_iter().map(OsString::from));
    Ok(typed)
}

/// The last file that the command line names.
fn path(typed: &[OsString]) -> Option<OsString> {
    let mut found = None;
    let mut words = typed.iter().take_while(|word| *word != "--");
    while let Some(word) = words.next() {
        if word == "--config" {
            found = words.next().cloned();
        } else if let Some(path) = word
            .to_str()
            .and_then(|word| word.strip_prefix("--config="))
        {
            found = Some(path.into());
        }
    }
    found
}

/// Converts the file's flags to words for `inner`, which is `program` or a subcommand. A subcommand skips the flags of the main
/// task, so that one file serves both.
fn words(program: &Command, inner: &Command, text: &str) -> Result<Vec<String>, String> {
    let table: Table = text.parse().map_err(|error: toml::de::Error| {
        // The lines after the first quote the file, which may have a password.
        let text = error.to_string();
        format!(
            "{}: {}",
            text.lines().next().unwrap_or_default(),
            error.message()
        )
    })?;
    let applies = |key: &str| flag(inner, key).is_some() || flag(program, key).is_none();
    let entries = table.iter().filter(|(key, _)| applies(key));
    entries
        .map(|(key, value)| word(inner, key, value))
        .collect()
}

/// The flag that a key names, or the switch whose opposite it names.
fn flag<'a>(command: &'a Command, key: &str) -> Option<&'a Arg> {
    let known = |key: &str| find(command, key).filter(|flag| flag.get_id() != FLAG);
    known(key).or_else(|| known(&opposite(key)).filter(|flag| is_switch(flag)))
}

fn word(command: &Command, key: &str, value: &Value) -> Result<String, String> {
    let shown = passwords::masked_line(&value.to_string());
    match (flag(command, key), value) {
        (None, _) => Err(unknown(command, key)),
        (Some(flag), Value::Boolean(on)) if is_switch(flag) => Ok(match on {
            true => format!("--{key}"),
            false => format!("--{}", opposite(key)),
        }),
        (Some(flag), _) if is_switch(flag) => {
            Err(format!("{key} is {shown}; allowed are true and false"))
        }
        _ => scalars(value).map_or_else(
            || {
                let allowed = "a number, a text and a list of these";
                Err(format!("{key} is {shown}; allowed are {allowed}"))
            },
            |text| Ok(format!("--{key}={text}")),
        ),
    }
}

fn unknown(command: &Command, key: &str) -> String {
    let flags = command.get_arguments().filter(|flag| flag.get_id() != FLAG);
    let allowed: Vec<&str> = flags.filter_map(Arg::get_long).collect();
    format!(
        "{key:?} is no flag of {}; allowed are {}",
        command.get_name(),
        allowed.join(", ")
    )
}

/// Converts numbers and texts to the form of a command line; lists of them are joined by commas.
fn scalars(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Integer(number) => Some(number.to_string()),
        Value::Float(number) => Some(number.to_string()),
        Value::Array(items) => {
            let items: Option<Vec<String>> = items.iter().map(scalars).collect();
            Some(items?.join(","))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use clap::ArgAction;

    use super::*;

    fn example() -> Command {
        let flag = |name: &'static str| Arg::new(name).long(name);
        let switch = |name| flag(name).action(ArgAction::SetTrue);
        let command = Command::new("example")
            .arg(flag("hosts"))
            .arg(flag("theta"))
            .arg(switch("scatter"))
            .arg(switch("no-verify"));
        extend(command)
    }

    #[test]
    fn keys_become_flags() {
        let text = "hosts = ['a:1', 'b:2']\ntheta = -0.5\nscatter = true";
        let found = words(&example(), &example(), text).unwrap();
        assert_eq!(found, ["--hosts=a:1,b:2", "--theta=-0.5", "--scatter"]);
    }

    #[test]
    fn false_says_no() {
        let text = "scatter = false\nno-verify = false";
        let found = words(&example(), &example(), text).unwrap();
        assert_eq!(found, ["--no-scatter", "--verify"]);
        let found = words(&example(), &example(), "verify = false").unwrap();
        assert_eq!(found, ["--no-verify"]);
    }

    #[test]
    fn errors_name_the_value_and_what_is_allowed() {
        for (text, named) in [
            (
                "thta = 1",
                "\"thta\" is no flag of example; allowed are hosts, theta, scatter",
            ),
            ("thta = false", "\"thta\" is no flag"),
            ("no-theta = false", "\"no-theta\" is no flag"),
            ("config = 'other.toml'", "\"config\" is no flag"),
            ("scatter = 1", "allowed are true and false"),
            ("theta = true", "theta is true; allowed are a number"),
            ("theta = { a = 1 }", "allowed are a number"),
            ("theta 1", "line 1"),
            ("hosts = redis://:sesame@kv1", "line 1"),
            ("hosts = { a = 'redis://:sesame@kv1' }", "redis://***@kv1"),
        ] {
            let error = words(&example(), &example(), text).unwrap_err();
            assert!(error.contains(named), "{text}: {error}");
            assert!(!error.contains("sesame"), "{error}");
        }
    }

    #[test]
    fn a_subcommand_takes_its_own_flags_and_typed_ones_win() {
        let flag = |name: &'static str| Arg::new(name).long(name);
        let user = Command::new("user").subcommand(Command::new("add").arg(flag("file")));
        let command = example().arg(flag("ca").global(true)).subcommand(user);
        let file = std::env::temp_dir().join(format!("batchkv-config-{}", std::process::id()));
        std::fs::write(&file, "ca = 'a'\nfile = 'f'\ntheta = 1\nverify = false").unwrap();
        let config = format!("--config={}", file.display());
        let inserted = |line: &str| {
            let typed = line.split(' ').chain([&*config]).map(OsString::from);
            let words = insert(&command, typed.collect())?;
            Ok::<_, String>(words[..words.len() - 1].join(" ".as_ref()))
        };
        let found = ["x user add n", "x user --ca b add n", "x"].map(inserted);
        std::fs::remove_file(&file).unwrap();
        assert_eq!(found[0], Ok("x user add --ca=a --file=f n".into()));
        assert_eq!(found[1], Ok("x user --ca b add --file=f n".into()));
        assert!(
            found[2]
                .as_ref()
                .unwrap_err()
                .contains("\"file\" is no flag of example")
        );
    }

    #[test]
    fn the_file_is_found_before_the_end_of_flags() {
        let found = |line: &str| path(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        assert_eq!(found("x --config a --theta 1"), Some("a".into()));
        assert_eq!(found("x --config=b"), Some("b".into()));
        assert_eq!(found("x -- --config a"), None);
    }
}
