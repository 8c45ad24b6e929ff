//! A broken rule, and its text: what was sent, what was due, what came, the usual cause, and the flags that avoid the rule.

use std::fmt::Write;
use std::ops::Range;
use std::time::Duration;

use super::rules::{Cure, Rule};
use crate::access::StoreAccess;

/// A longer pipeline shows only the command that has failed.
const SHOWN_COMMANDS_MAX: usize = 3;
/// Longer bytes show only their two ends.
const SHOWN_BYTES_MAX: usize = 72;

/// How a store has failed an exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Symptom {
    NoConnection,
    /// No byte has moved for this long.
    Silence(Duration),
    HangUp,
    /// An error reply at each attempt.
    Error,
    /// Bytes that are no reply to the commands.
    Malformed,
    /// A well-formed reply with another value.
    WrongAnswer,
}

#[derive(Debug, Clone)]
pub(super) struct Breach {
    pub(super) rule: Rule,
    pub(super) symptom: Symptom,
    /// The cause and the cure of an error that the protocol knows.
    pub(super) known_cause: Option<String>,
    /// The set whose value a lone get should find.
    pub(super) earlier_set: Option<Vec<u8>>,
    /// The bytes of each shown command.
    pub(super) sent: Vec<Vec<u8>>,
    /// The number of bytes at the end that followed after a pause.
    pub(super) late_bytes: usize,
    /// The number of commands that were sent together.
    pub(super) commands: usize,
    /// The index of the first shown command among them.
    pub(super) first_shown: usize,
    pub(super) due: Vec<u8>,
    pub(super) came: Vec<u8>,
}

impl Breach {
    /// The indices of the commands to show, of so many that were sent together.
    pub(super) fn shown_commands(commands: usize, failed: usize) -> Range<usize> {
        if commands <= SHOWN_COMMANDS_MAX {
            return 0..commands;
        }
        failed..failed + 1
    }

    /// Whether the breach is a reason not to start the run.
    pub(super) fn prevents_run(&self) -> bool {
        let Rule::Overwrite { is_needed } = self.rule else {
            return true;
        };
        match self.symptom {
            // A run goes on after stale values and errors, and its own checks say more about them.
            Symptom::WrongAnswer | Symptom::Error => false,
            Symptom::Malformed => is_needed,
            // The case may have ended the server, or still blocks it.
            Symptom::NoConnection | Symptom::Silence(_) | Symptom::HangUp => true,
        }
    }

    pub(super) fn is_silence(&self) -> bool {
        matches!(self.symptom, Symptom::Silence(_))
    }

    pub(super) fn is_of_order(&self) -> bool {
        self.rule == Rule::Order
    }

    pub(super) fn order_finding(&self) -> String {
        format!(
            "The store must {}, but a pipeline of writes and reads on one key got the replies {} instead of {}; usually {}. \
             --target-options serial avoids pipelines.",
            self.rule.demand(),
            shown(&self.came[..self.came.len().min(self.due.len() + SHOWN_BYTES_MAX / 8)]),
            shown(&self.due),
            self.usual_cause(),
        )
    }

    fn usual_cause(&self) -> &'static str {
        if self.symptom == Symptom::WrongAnswer
            && let Some(cause) = self.rule.cause_of_wrong_answer()
        {
            return cause;
        }
        if self.symptom == Symptom::Malformed && self.rule == Rule::Pipeline {
            return "the server replies to a later command first, or takes each read from its socket for one command";
        }
        self.rule.usual_cause(!self.came.is_empty())
    }

    fn write(&self, text: &mut String) {
        let earlier = self.earlier_set.iter().map(|set| ("after", shown(set)));
        let mut lines: Vec<_> = earlier.chain(self.sent_lines()).collect();
        lines.push(("due", shown(&self.due)));
        lines.push(("came", self.came_text()));
        let usual_cause = || format!("Usually {}.", self.usual_cause());
        lines.push((
            "cause",
            self.known_cause.clone().unwrap_or_else(usual_cause),
        ));
        // The case of the next connection is the first that reads a second key.
        let mixes_keys = self.rule == Rule::NextConnection && self.symptom == Symptom::WrongAnswer;
        let demand = if mixes_keys {
            "keep different keys apart".into()
        } else {
            self.rule.demand()
        };
        writeln!(text, "The store must {demand}.").expect("a string takes all text");
        for (label, line) in lines {
            writeln!(text, "  {label:<6} {line}").expect("a string takes all text");
        }
    }

    fn sent_lines(&self) -> Vec<(&'static str, String)> {
        if self.late_bytes > 0 {
            let whole = self.sent.concat();
            let (early, late) = whole.split_at(whole.len() - self.late_bytes);
            return vec![("sent", shown(early)), ("then", shown(late))];
        }
        let labels = ["sent"].into_iter().chain(["with"].into_iter().cycle());
        let mut lines: Vec<_> = labels.zip(self.sent.iter().map(|it| shown(it))).collect();
        if self.commands > self.sent.len() {
            let number = self.first_shown + 1;
            lines[0].1 += &format!(", as command {number} of {} in one write", self.commands);
        }
        if self.rule == Rule::SecondConnection {
            lines[0].1 += ", on the second connection";
        }
        lines
    }

    fn came_text(&self) -> String {
        let end = match self.symptom {
            Symptom::NoConnection => return "no connection".to_owned(),
            Symptom::Silence(time) => format!("nothing for {:.1} s", time.as_secs_f64()),
            Symptom::HangUp => "the end of the connection".to_owned(),
            Symptom::Error | Symptom::Malformed | Symptom::WrongAnswer => String::new(),
        };
        // The replies to the later commands of a long pipeline are not shown.
        let is_partly_shown = self.commands > self.sent.len();
        let came_bytes = if is_partly_shown {
            self.due.len()
        } else {
            usize::MAX
        };
        let came = shown(&self.came[..self.came.len().min(came_bytes)]);
        match (came.is_empty(), end.is_empty()) {
            (false, false) => format!("{came}, then {end}"),
            _ => came + &end,
        }
    }
}

/// Explains all breaches of a store.
pub(super) fn report<'a>(
    breaches: impl Iterator<Item = &'a Breach> + Clone,
    access: &StoreAccess,
) -> String {
    let mut text = String::new();
    for breach in breaches.clone() {
        breach.write(&mut text);
    }
    let cures: Option<Vec<Cure>> = breaches.map(|it| it.rule.cure()).collect();
    match cures.and_then(|cures| flags(&cures, access)) {
        Some(flags) => text + "To get a figure anyway, run with: " + &flags,
        None => {
            text + "No flag avoids this rule; docs/your-store.md has all rules. The server's log may say more."
        }
    }
}

/// `None` if a cure has no flag.
fn flags(cures: &[Cure], access: &StoreAccess) -> Option<String> {
    let mut flags = Vec::new();
    let mut added = Vec::new();
    for cure in cures {
        match cure {
            Cure::Option(option) => added.push(*option),
            Cure::ValueBytes(bytes) => flags.push(format!("--value-bytes {}", (*bytes)?)),
            Cure::OneConnection if access.run().has_other_clients => {
                flags.push("--connections 1, and one client".to_owned())
            }
            Cure::OneConnection => flags.push("--connections 1".to_owned()),
        }
    }
    if !added.is_empty() {
        flags.insert(
            0,
            format!("--target-options {}", access.options.with(&added)),
        );
    }
    Some(flags.join(" "))
}

/// The bytes as in a string literal.
fn shown(bytes: &[u8]) -> String {
    if bytes.len() <= SHOWN_BYTES_MAX {
        return bytes.escape_ascii().to_string();
    }
    let start = bytes[..SHOWN_BYTES_MAX - 16].escape_ascii();
    let end = bytes[bytes.len() - 8..].escape_ascii();
    format!(
        "{start}[{} more bytes]{end}",
        bytes.len() - (SHOWN_BYTES_MAX - 8)
    )
}
