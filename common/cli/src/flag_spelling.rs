//! Rewrites the spellings that people type and existing scripts use into the form that clap reads.

use std::collections::VecDeque;
use std::ffi::OsString;

use clap::{Arg, ArgAction, Command};

/// Adds the second dash to long flags with one dash (`-secs 30`, `-theta=0.5`). Moves flags that precede a subcommand after its
/// name, if the subcommand declares them or if they hold for all subcommands.
///
/// This changes only names that the command or the subcommand declares. The values of flags stay unchanged, and so does
/// everything after `--`.
pub(crate) fn arranged(command: &Command, typed: Vec<OsString>) -> Vec<OsString> {
    let mut rest = VecDeque::from(typed);
    let mut done: Vec<OsString> = rest.pop_front().into_iter().collect();
    let Some(place) = subcommand_place(command, rest.make_contiguous()) else {
        done.extend(doubled(command, rest));
        return done;
    };
    let name = rest[place].clone();
    let inner = &subcommand(command, &name);
    let behind = rest.split_off(place + 1);
    rest.pop_back();
    let (stay, moved) = sorted(command, inner, rest);
    done.extend(stay);
    done.push(name);
    done.extend(moved);
    done.extend(doubled_at_each_level(inner, behind));
    done
}

/// As [`doubled`], also for the flags of subcommands. No flag moves: clap would join two lists on one level, but prefers the inner one.
fn doubled_at_each_level(command: &Command, mut words: VecDeque<OsString>) -> Vec<OsString> {
    let Some(place) = subcommand_place(command, words.make_contiguous()) else {
        return doubled(command, words);
    };
    let inner = subcommand(command, &words[place]);
    let inner_words = words.split_off(place + 1);
    let mut done = doubled(command, words);
    done.extend(doubled_at_each_level(&inner, inner_words));
    done
}

/// The subcommand at a place that [`subcommand_place`] has found.
fn subcommand(command: &Command, name: &OsString) -> Command {
    let inner = command.find_subcommand(name);
    let inner = inner.expect("the place is that of a subcommand's name");
    // clap declares flags that hold for all subcommands only when it reads the command line.
    let for_all = command.get_arguments().filter(|arg| arg.is_global_set());
    inner.clone().args(for_all)
}

/// The last subcommand that is typed, or else the program, and the position after its name.
pub(crate) fn innermost(command: &Command, typed: &[OsString]) -> (Command, usize) {
    let (mut command, mut after) = (command.clone(), typed.len().min(1));
    while let Some(place) = subcommand_place(&command, &typed[after..]) {
        command = subcommand(&command, &typed[after + place]);
        after += place + 1;
    }
    (command, after)
}

/// The position of the subcommand, if all words before it are flags of the command.
fn subcommand_place(command: &Command, words: &[OsString]) -> Option<usize> {
    let mut place = 0;
    while let Some(word) = words.get(place) {
        match Flag::read(command, word) {
            Some(flag) => place += flag.words(),
            None => return command.find_subcommand(word).map(|_| place),
        }
    }
    None
}

/// Divides the flags before the subcommand `inner` into those of the command and those of the subcommand.
fn sorted(
    command: &Command,
    inner: &Command,
    mut words: VecDeque<OsString>,
) -> (Vec<OsString>, Vec<OsString>) {
    let (mut stay, mut moved) = (Vec::new(), Vec::new());
    while let Some(word) = words.pop_front() {
        let flag = Flag::read(command, &word);
        let own = flag.as_ref().is_some_and(|flag| flag.is_of(inner));
        let target = if own { &mut moved } else { &mut stay };
        let value = flag.as_ref().is_some_and(Flag::takes_next);
        target.push(flag.map_or(word, |flag| flag.text));
        if value {
            target.extend(words.pop_front());
        }
    }
    (stay, moved)
}

/// The words, with two dashes before each long flag of `command`.
fn doubled(command: &Command, mut words: VecDeque<OsString>) -> Vec<OsString> {
    let mut done = Vec::with_capacity(words.len());
    while let Some(word) = words.pop_front() {
        if word == "--" {
            done.push(word);
            done.extend(words);
            break;
        }
        let flag = Flag::read(command, &word);
        let value = flag.as_ref().is_some_and(Flag::takes_next);
        done.push(flag.map_or(word, |flag| flag.text));
        if value {
            done.extend(words.pop_front());
        }
    }
    done
}

/// A word that is a long flag.
struct Flag<'a> {
    arg: &'a Arg,
    name: String,
    /// The flag with two dashes, and its value if that is in the same word.
    text: OsString,
    /// Whether a value follows after an equals sign.
    with_value: bool,
}

impl<'a> Flag<'a> {
    /// The flag of `command` that this word stands for, with one dash or two.
    fn read(command: &'a Command, word: &OsString) -> Option<Self> {
        let text = word.to_str()?.strip_prefix('-')?;
        let text = text.strip_prefix('-').unwrap_or(text);
        let name = text.split_once('=').map_or(text, |(name, _)| name);
        Some(Self {
            arg: find(command, name)?,
            name: name.to_owned(),
            text: format!("--{text}").into(),
            with_value: name.len() < text.len(),
        })
    }

    /// Whether the next word is the flag's value.
    fn takes_next(&self) -> bool {
        let takes = matches!(self.arg.get_action(), ArgAction::Set | ArgAction::Append);
        takes && !self.with_value
    }

    fn words(&self) -> usize {
        1 + usize::from(self.takes_next())
    }

    fn is_of(&self, inner: &Command) -> bool {
        find(inner, &self.name).is_some()
    }
}

/// Every switch has an opposite: the same name with `no-` before it, or without. If the program does not declare the opposite, it
/// cancels the switches before it, so that the command line overrides a file.
pub(crate) fn without_undone(command: &Command, typed: Vec<OsString>) -> Vec<OsString> {
    let mut command = command;
    let mut rest = VecDeque::from(typed);
    // A flag and its value stay together.
    let mut done: Vec<Vec<OsString>> = vec![rest.pop_front().into_iter().collect()];
    while let Some(word) = rest.pop_front() {
        if word == "--" {
            done.push(vec![word]);
            break;
        }
        if let Some(undone) = undone_by(command, &word) {
            done.retain(|group| group[..] != [OsString::from(&undone)]);
            continue;
        }
        command = command.find_subcommand(&word).unwrap_or(command);
        let takes_next = Flag::read(command, &word).is_some_and(|flag| flag.takes_next());
        let value = if takes_next { rest.pop_front() } else { None };
        done.push([word].into_iter().chain(value).collect());
    }
    done.into_iter().flatten().chain(rest).collect()
}

/// The switch that a word cancels, if the word itself is no declared flag.
fn undone_by(command: &Command, word: &OsString) -> Option<String> {
    let name = word.to_str()?.strip_prefix("--")?;
    let opposite = opposite(name);
    let undoes = find(command, name).is_none() && find(command, &opposite).is_some_and(is_switch);
    undoes.then(|| format!("--{opposite}"))
}

/// `no-load` for `load`, and `load` for `no-load`.
pub(crate) fn opposite(name: &str) -> String {
    name.strip_prefix("no-")
        .map_or_else(|| format!("no-{name}"), str::to_owned)
}

pub(crate) fn is_switch(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::SetTrue)
}

pub(crate) fn find<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|arg| {
        let aliases = arg.get_all_aliases().unwrap_or_default();
        arg.get_long() == Some(name) || aliases.contains(&name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Command {
        let flag = |name: &'static str| Arg::new(name).long(name);
        let key = Arg::new("key").required(true);
        let list = Command::new("list").arg(flag("file"));
        Command::new("x")
            .arg(flag("hosts"))
            .arg(flag("theta").allow_hyphen_values(true))
            .arg(flag("tasks").alias("numClients"))
            .arg(flag("strict").action(ArgAction::SetTrue))
            .arg(flag("tls-ca").global(true))
            .subcommand(Command::new("get").arg(key).arg(flag("hosts")))
            .subcommand(Command::new("user").subcommand(list))
    }

    #[track_caller]
    fn becomes(typed: &str, expected: &str) {
        let words = format!("x {typed}");
        let words = words.split_whitespace().map(OsString::from).collect();
        let found = arranged(&example(), words);
        let found: Vec<_> = found.iter().filter_map(|word| word.to_str()).collect();
        assert_eq!(found.join(" "), format!("x {expected}"));
    }

    #[test]
    fn one_dash_becomes_two_where_the_flag_exists() {
        becomes("-theta 0.5 -strict", "--theta 0.5 --strict");
        becomes("-theta=0.5 -numClients 4", "--theta=0.5 --numClients 4");
        becomes("-h -x -frob --tasks 1", "-h -x -frob --tasks 1");
        becomes("-", "-");
    }

    #[test]
    fn values_and_arguments_after_two_dashes_are_unchanged() {
        becomes("-theta -strict", "--theta -strict");
        becomes("--strict -- -theta", "--strict -- -theta");
        becomes("get -hosts a:1 -- -hosts", "get --hosts a:1 -- -hosts");
    }

    #[test]
    fn flags_go_behind_the_subcommand_that_has_them() {
        becomes("--hosts a:1 get k", "get --hosts a:1 k");
        becomes(
            "-hosts=a:1 get k -hosts b:1",
            "get --hosts=a:1 k --hosts b:1",
        );
        becomes("--hosts get get k", "get --hosts get k");
        becomes("--strict --hosts a:1 get k", "--strict get --hosts a:1 k");
        becomes("get k --theta 1", "get k --theta 1");
        becomes("-tls-ca f get k", "get --tls-ca f k");
        becomes("get k -tls-ca f", "get k --tls-ca f");
    }

    #[test]
    fn a_subcommand_of_a_subcommand_takes_the_same_spellings() {
        becomes("user list -file f", "user list --file f");
        becomes(
            "-tls-ca a user list -tls-ca b",
            "user --tls-ca a list --tls-ca b",
        );
    }

    #[test]
    fn an_opposite_undoes_the_switches_before_it() {
        for (typed, left) in [
            ("--strict --no-strict", ""),
            ("--no-strict --strict", "--strict"),
            ("--hosts --strict --strict --no-strict", "--hosts --strict"),
            ("--no-strict -- --no-strict", "-- --no-strict"),
            ("--no-hosts --no-x", "--no-hosts --no-x"),
            ("get --no-strict k", "get --no-strict k"),
        ] {
            let words = format!("x {typed}");
            let words = words.split_whitespace().map(OsString::from).collect();
            let found = without_undone(&example(), words).join(" ".as_ref());
            assert_eq!(found, *format!("x {left}").trim_end(), "{typed}");
        }
    }

    #[test]
    #[cfg(unix)]
    fn arguments_that_are_not_utf8_are_unchanged() {
        use std::os::unix::ffi::OsStringExt as _;
        let odd = OsString::from_vec(vec![b'-', 0xFF]);
        let words: Vec<OsString> = vec!["x".into(), "-strict".into(), odd.clone()];
        assert_eq!(
            arranged(&example(), words),
            ["x".into(), "--strict".into(), odd]
        );
    }
}
