//! The commands that try the rules which a run needs.

use super::Occasion;
use super::rules::Rule;
use crate::options::Options;
use crate::run_settings::RunSettings;

/// The lengths that are tried below that of the run, so that a breach can name a length that works.
const TRIED_VALUE_BYTES: [usize; 5] = [32, 128, 900, 4000, 60_000];
/// With values of 128 bytes, so many pairs of a set and a get exceed the common read buffer of 4 KiB.
const LONG_PIPELINE_PAIRS: usize = 24;
const LONG_PIPELINE_VALUE_BYTES_MAX: usize = 128;

/// Exchanges on one key, which has no value at first.
#[derive(Debug, Clone)]
pub(super) struct Case {
    /// The rule that the case is for. Its first exchanges may try more basic ones.
    pub(super) rule: Rule,
    pub(super) exchanges: Vec<Exchange>,
}

/// Commands that are sent together, and the rule that their replies try.
#[derive(Debug, Clone)]
pub(super) struct Exchange {
    pub(super) rule: Rule,
    pub(super) commands: Vec<CaseCommand>,
    /// The number of bytes at the end that follow after a pause.
    pub(super) late_bytes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum CaseCommand {
    /// With the value that is due.
    Get(Option<Vec<u8>>),
    Set(Vec<u8>),
}

impl Rule {
    fn exchange(self, commands: impl Into<Vec<CaseCommand>>) -> Exchange {
        Exchange {
            rule: self,
            commands: commands.into(),
            late_bytes: 0,
        }
    }

    /// A set, and after its reply a get.
    fn set_then_get(self, value: &[u8]) -> [Exchange; 2] {
        [self.exchange([set(value)]), self.exchange([get(value)])]
    }

    /// A case that first makes sure that the store still answers.
    fn case(self, exchanges: impl IntoIterator<Item = Exchange>) -> Case {
        let control = Self::NextConnection.exchange([MISS]);
        Case {
            rule: self,
            exchanges: [control].into_iter().chain(exchanges).collect(),
        }
    }
}

const MISS: CaseCommand = CaseCommand::Get(None);

fn set(value: &[u8]) -> CaseCommand {
    CaseCommand::Set(value.to_vec())
}

fn get(value: &[u8]) -> CaseCommand {
    CaseCommand::Get(Some(value.to_vec()))
}

/// The cases in their order. That of a second connection is the last: while it waits, a server may answer no other.
pub(super) fn of(occasion: Occasion, run: &RunSettings, options: &Options) -> Vec<Case> {
    let writes = !run.only_reads;
    let has_order = writes && !options.is_serial;
    if matches!(occasion, Occasion::Start { .. }) {
        return vec![missing_key(Vec::new()), Rule::NextConnection.case([])];
    }
    let has_second_connection = !run.has_one_connection || run.has_other_clients;
    if occasion == Occasion::Connect {
        let second = has_second_connection.then(|| second_connection(false));
        return [missing_key(Vec::new())]
            .into_iter()
            .chain(second)
            .collect();
    }
    if occasion == Occasion::AfterRun {
        return has_order.then(|| order(run)).into_iter().collect();
    }
    let mut basics = vec![Rule::NextCommand.exchange([MISS])];
    if writes {
        basics.extend([
            Rule::Set.exchange([set(b"hello")]),
            Rule::Get.exchange([get(b"hello")]),
        ]);
    }
    let mut cases = vec![missing_key(basics)];
    if writes {
        cases.extend(long_values(run.value_bytes_max));
    }
    if writes && !options.has_text_values {
        cases.extend(binary_values(run.value_bytes_max));
    }
    if !options.is_serial {
        cases.extend([pipeline(writes), pieces(writes), remainder()]);
    }
    if has_order {
        cases.push(order(run));
    } else if run.overwrites {
        cases.push(Rule::Overwrite { is_needed: true }.case(overwrite(run)));
    }
    if has_second_connection {
        cases.push(second_connection(writes));
    }
    cases
}

fn missing_key(then: Vec<Exchange>) -> Case {
    let first = Rule::MissingKey.exchange([MISS]);
    Case {
        rule: Rule::MissingKey,
        exchanges: [first].into_iter().chain(then).collect(),
    }
}

fn long_values(bytes_max: usize) -> Vec<Case> {
    let shorter = TRIED_VALUE_BYTES
        .into_iter()
        .filter(|bytes| *bytes < bytes_max);
    let mut passed_bytes = None;
    let case = |bytes| {
        let rule = Rule::LongValue {
            bytes,
            passed_bytes,
        };
        passed_bytes = Some(bytes);
        rule.case(rule.set_then_get(&letters(0, bytes)))
    };
    shorter.chain([bytes_max]).map(case).collect()
}

/// The short values come first, because each has one cause.
fn binary_values(bytes_max: usize) -> Vec<Case> {
    let all_bytes: Vec<u8> = (0..=u8::MAX).collect();
    let short: [(Rule, &[u8]); 4] = [
        (Rule::LineEnd, b"a\r\nb"),
        (Rule::ZeroByte, b"a\0b"),
        (Rule::InvalidText, b"a\xff\xc3b"),
        (Rule::AnyByte, b"$1 *2 Ab "),
    ];
    // A longer value than the run's could fail for its length alone.
    let parts = all_bytes.chunks(bytes_max.max(TRIED_VALUE_BYTES[0]));
    let values = short
        .into_iter()
        .chain(parts.map(|part| (Rule::AnyByte, part)));
    values
        .map(|(rule, value)| rule.case(rule.set_then_get(value)))
        .collect()
}

fn pipeline(writes: bool) -> Case {
    let commands = if writes {
        [set(b"a"), get(b"a")]
    } else {
        [MISS, MISS]
    };
    Rule::Pipeline.case([Rule::Pipeline.exchange(commands)])
}

/// Cuts a set inside its value, and a get inside its key and inside its last line end.
fn pieces(writes: bool) -> Case {
    let cut = |command, late_bytes| Exchange {
        late_bytes,
        ..Rule::Pieces.exchange([command])
    };
    let read = if writes { get(b"abcdef") } else { MISS };
    let write = writes.then(|| cut(set(b"abcdef"), "def\r\n".len()));
    let reads = [cut(read.clone(), 8), cut(read, 1)];
    Rule::Pieces.case(write.into_iter().chain(reads))
}

/// Sends a whole get together with the start of another.
fn remainder() -> Case {
    Rule::Remainder.case([Exchange {
        late_bytes: 8,
        ..Rule::Remainder.exchange([MISS, MISS])
    }])
}

fn overwrite(run: &RunSettings) -> Vec<Exchange> {
    let rule = Rule::Overwrite {
        is_needed: run.overwrites,
    };
    let mut exchanges = vec![
        Rule::Set.exchange([set(b"first")]),
        rule.exchange([get(b"first")]),
    ];
    exchanges.extend(rule.set_then_get(b"second"));
    exchanges
}

/// The order shows only in a store that can overwrite a value, so that is tried first.
fn order(run: &RunSettings) -> Case {
    let mut exchanges = overwrite(run);
    exchanges.push(Rule::Order.exchange([set(b"a"), set(b"b"), get(b"b")]));
    let bytes = run.value_bytes_max.clamp(1, LONG_PIPELINE_VALUE_BYTES_MAX);
    let values = (0..LONG_PIPELINE_PAIRS).map(|pair| letters(pair, bytes));
    let pairs = values.flat_map(|value| [set(&value), get(&value)]);
    exchanges.push(Rule::Order.exchange(pairs.collect::<Vec<_>>()));
    Rule::Order.case(exchanges)
}

/// The exchange of the rule [`Rule::SecondConnection`] opens another connection.
fn second_connection(writes: bool) -> Case {
    let write = writes.then(|| Rule::Set.exchange([set(b"hello")]));
    let read = if writes { get(b"hello") } else { MISS };
    Rule::SecondConnection.case(
        write
            .into_iter()
            .chain([Rule::SecondConnection.exchange([read])]),
    )
}

/// The alphabet from letter number `first` on, repeated.
fn letters(first: usize, bytes: usize) -> Vec<u8> {
    (b'a'..=b'z').cycle().skip(first).take(bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(occasion: Occasion, run: &RunSettings, options: &[&str]) -> Vec<Vec<u8>> {
        let words: Vec<String> = options.iter().map(ToString::to_string).collect();
        let cases = of(occasion, run, &Options::new(&words));
        let commands = cases
            .into_iter()
            .flat_map(|it| it.exchanges)
            .flat_map(|it| it.commands);
        let value = |command| match command {
            CaseCommand::Set(value) => Some(value),
            CaseCommand::Get(_) => None,
        };
        commands.filter_map(value).collect()
    }

    #[test]
    fn a_run_that_only_reads_writes_nothing() {
        let run = RunSettings {
            only_reads: true,
            ..RunSettings::default()
        };
        for occasion in [
            Occasion::Connect,
            Occasion::BeforeRun,
            Occasion::Trouble,
            Occasion::AfterRun,
        ] {
            assert!(written(occasion, &run, &[]).is_empty(), "{occasion:?}");
        }
    }

    #[test]
    fn the_values_have_all_bytes_and_the_runs_length_unless_they_are_text() {
        for value_bytes_max in [1, 128, 1 << 20] {
            let run = RunSettings {
                value_bytes_max,
                ..RunSettings::default()
            };
            let values = written(Occasion::BeforeRun, &run, &[]);
            assert!((0..=u8::MAX).all(|byte| {
                values
                    .iter()
                    .any(|it| it.len() <= 256 && it.contains(&byte))
            }));
            assert!(values.iter().any(|it| it.len() == value_bytes_max));
            assert!(values.iter().all(|it| it.len() <= value_bytes_max.max(32)));
            let texts = written(Occasion::BeforeRun, &run, &["text"]);
            assert!(texts.concat().iter().all(u8::is_ascii_lowercase));
        }
    }
}
