//! What checks come to, and what several of them come to together.

use std::{fmt, mem};

use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};

/// How far a run can be trusted; later variants are worse.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Verdict {
    #[default]
    Valid,
    Qualified,
    Invalid,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Valid => "VALID",
            Self::Qualified => "QUALIFIED",
            Self::Invalid => "INVALID",
        })
    }
}

/// The figures that most doubts concern.
pub(super) const THROUGHPUT_AND_LATENCY: &str = "throughput and latency";

/// The meaning of a finding for the figures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Concern<'a> {
    /// They are wrong, or not proven.
    Fault,
    /// The named figure may mislead.
    Doubt(&'a str),
    /// They are sound for the setting that the words describe.
    Setting(&'static str),
    Note,
}

impl Concern<'_> {
    pub(super) fn verdict(self) -> Verdict {
        match self {
            Self::Fault => Verdict::Invalid,
            Self::Doubt(_) | Self::Setting(_) => Verdict::Qualified,
            Self::Note => Verdict::Valid,
        }
    }
}

/// The outcome of a check, by its name in `summary.json`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum CheckOutcome {
    /// The check does not apply here, was not asked for, or the run is too small for it.
    NotAsked,
    Fine,
    /// Data are missing.
    NotMade,
    Spoke,
}

impl CheckOutcome {
    /// The word for readers.
    pub(crate) fn state(self) -> &'static str {
        match self {
            Self::Fine => "passed",
            Self::Spoke => "failed",
            Self::NotAsked | Self::NotMade => "not run",
        }
    }
}

/// A rule's line in the section *what was checked*.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct CheckedRule {
    pub(crate) rule: String,
    pub(crate) outcome: CheckOutcome,
    /// How much data the rule had, or why it had none.
    pub(crate) on: String,
}

/// Adds the key `state`, which follows from the outcome.
impl Serialize for CheckedRule {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut line = serializer.serialize_struct("CheckedRule", 4)?;
        line.serialize_field("rule", &self.rule)?;
        line.serialize_field("state", self.outcome.state())?;
        line.serialize_field("outcome", &self.outcome)?;
        line.serialize_field("on", &self.on)?;
        line.end()
    }
}

/// A rule's finding.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Finding {
    pub(crate) rule: String,
    /// A sentence: what was expected, what was seen, what to do.
    pub(crate) reason: String,
    /// The figure that this finding puts in doubt, even if its rule is only a setting. Without it, the rule decides.
    #[serde(default)]
    pub(super) figure: Option<String>,
}

impl Finding {
    pub(super) fn new(rule: &str, reason: String) -> Self {
        Self {
            rule: rule.into(),
            reason,
            figure: None,
        }
    }

    pub(super) fn doubt(rule: &str, reason: String, figure: &str) -> Self {
        Self {
            figure: Some(figure.into()),
            ..Self::new(rule, reason)
        }
    }
}

/// What a check returns: its outcome, and a text. For [`CheckOutcome::Spoke`] the text is the finding's reason.
pub(super) type Checked = (CheckOutcome, String);

/// The outcome of a check that had these data: the problem, if there is one.
pub(super) fn checked(on: impl Into<String>, problem: Option<String>) -> Checked {
    match problem {
        Some(reason) => (CheckOutcome::Spoke, reason),
        None => (CheckOutcome::Fine, on.into()),
    }
}

/// As [`checked`], but with too few data a check that finds no problem was not run.
pub(super) fn checked_if(
    has_enough: bool,
    on: impl Into<String>,
    problem: Option<String>,
) -> Checked {
    match has_enough || problem.is_some() {
        true => checked(on, problem),
        false => not_asked(format!("too few data: {}", on.into())),
    }
}

/// The outcome of a check that does not apply, or was not asked for.
pub(super) fn not_asked(why: impl Into<String>) -> Checked {
    (CheckOutcome::NotAsked, why.into())
}

/// The outcome of a check whose data are missing. The sentence says which, and where to look.
pub(super) fn not_made(why: impl Into<String>) -> Checked {
    (CheckOutcome::NotMade, why.into())
}

/// The results of several rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Judgement {
    pub(crate) findings: Vec<Finding>,
    pub(crate) checked: Vec<CheckedRule>,
}

impl Judgement {
    pub fn find(&mut self, rule: &str, reason: String) {
        self.findings.push(Finding::new(rule, reason));
    }

    /// Adds a rule's line, and its finding if it has one. With a `figure`, that finding is a doubt.
    pub(super) fn add_outcome(
        &mut self,
        rule: &str,
        (outcome, mut on): Checked,
        figure: Option<&str>,
    ) {
        if outcome == CheckOutcome::Spoke {
            self.findings.push(Finding {
                rule: rule.into(),
                reason: mem::replace(&mut on, "see the verdict".into()),
                figure: figure.map(str::to_owned),
            });
        }
        let rule = rule.to_owned();
        self.checked.push(CheckedRule { rule, outcome, on });
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.findings.extend(other.findings);
        self.checked.extend(other.checked);
    }
}
