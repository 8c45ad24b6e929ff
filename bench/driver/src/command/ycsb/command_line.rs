//! The flags of YCSB and go-ycsb. Most of them are short for a property.
//!
//! YCSB's flags have one dash, which ours may have too. Neither tool runs without properties, so `-threads`, `-target` and `-load`
//! are theirs on a command line with properties, and ours on any other.

use std::collections::VecDeque;
use std::ffi::{OsStr, OsString};

/// The flags that give properties.
const PROPERTY_FLAGS: [&str; 7] = [
    "-p",
    "-property",
    "--property",
    "--prop",
    "-properties",
    "--properties",
    "--property_file",
];
/// Flags with a value, and the start of the word that each becomes.
const WITH_VALUE: [(&str, &str); 7] = [
    ("-threads", "--property=threadcount="),
    ("-db", "--property=db="),
    ("-l", "--property=label="),
    ("--table", "--property=table="),
    ("--interval", "--property=measurement.interval="),
    ("--prop", "--property="),
    ("--property_file", "--properties="),
];
const SWITCHES: [(&str, &str); 3] = [
    ("-t", "--no-load"),
    ("-load", "--property=dotransactions=false"),
    ("-s", "--property=status=true"),
];
/// Beside these, `--threads` is go-ycsb's.
const ONLY_OF_GO: [&str; 4] = ["--property_file", "--prop", "--table", "--interval"];
const OF_JAVA: [&str; 2] = ["-cp", "-jvm-args"];
/// The first words of both tools' command lines.
const COMMANDS: [&str; 3] = ["load", "run", "shell"];

/// The words of a command line, with ours in place of those of YCSB and go-ycsb.
///
/// # Errors
/// When one of their words has no equivalent. The text says what to type instead.
pub(crate) fn rewrite(typed: Vec<OsString>) -> Result<Vec<OsString>, String> {
    let command = typed.get(1).and_then(|word| word.to_str());
    if let Some(command) = command.filter(|word| COMMANDS.contains(word)) {
        return Err(format!(
            "'{command} DB' is a command of YCSB: leave these words out. A run loads the records and then measures, unless it has \
             --no-load; --target URL names another store; go-ycsb's --threads N is -p threadcount=N"
        ));
    }
    let flags = typed.iter().take_while(|word| *word != "--");
    let flags: Vec<String> = flags.map(|word| name_of(word)).collect();
    let has_properties = flags
        .iter()
        .any(|flag| flag.starts_with("-P") || PROPERTY_FLAGS.contains(&flag.as_str()));
    let has_own_load = flags.iter().any(|flag| flag.ends_with("-in-flight"));
    let is_of_go = !has_own_load && flags.iter().any(|flag| ONLY_OF_GO.contains(&flag.as_str()));
    let mut rest = VecDeque::from(typed);
    let mut done = Vec::with_capacity(rest.len());
    while let Some(word) = rest.pop_front() {
        if word == "--" {
            done.push(word);
            done.extend(rest);
            break;
        }
        let ours = match word.to_str() {
            Some(word) if is_of_go && word.starts_with("--threads") => {
                replacement(&word[1..], &mut rest, has_properties)?
            }
            Some(word) => replacement(word, &mut rest, has_properties)?,
            None => None,
        };
        done.push(ours.unwrap_or(word));
    }
    Ok(done)
}

/// A flag without its value.
fn name_of(word: &OsStr) -> String {
    let word = word.to_string_lossy();
    word.split('=').next().unwrap_or_default().to_owned()
}

/// Our word for `word`, if that is theirs. Takes the flag's value from `rest`.
fn replacement(
    word: &str,
    rest: &mut VecDeque<OsString>,
    has_properties: bool,
) -> Result<Option<OsString>, String> {
    let (flag, attached) = match word.split_once('=') {
        Some((flag, value)) => (flag, Some(OsString::from(value))),
        None => (word, None),
    };
    let value = attached.as_ref().or(rest.front());
    let number = value.and_then(|value| value.to_str()?.parse::<f64>().ok());
    let start = match (flag, number) {
        ("-target" | "--target", Some(_)) if has_properties => "--property=target=",
        ("-target" | "--target", Some(rate)) => {
            return Err(format!(
                "{flag} takes the URL of a store; YCSB's {flag} {rate} is --rate {rate}"
            ));
        }
        _ if !has_properties => return Ok(None),
        _ if OF_JAVA.contains(&flag) => {
            return Err(format!("{flag} is for YCSB's Java: leave it out"));
        }
        _ => match meaning(&WITH_VALUE, flag) {
            Some(start) => start,
            None => return Ok(meaning(&SWITCHES, word).map(OsString::from)),
        },
    };
    let value = attached.or_else(|| rest.pop_front());
    let mut ours = OsString::from(start);
    ours.push(value.ok_or_else(|| format!("{flag} needs a value"))?);
    Ok(Some(ours))
}

fn meaning(table: &[(&str, &'static str)], flag: &str) -> Option<&'static str> {
    let found = table.iter().find(|(theirs, _)| *theirs == flag);
    found.map(|(_, ours)| *ours)
}
