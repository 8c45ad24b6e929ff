//! What checks come to, and what several of them come to together.

use std::fmt;

use serde::{Deserialize, Serialize};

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

/// The outcome of a check, by its name in `summary.json`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CheckOutcome {
    /// The check does not apply here, or was not asked for.
    NotAsked,
    Fine,
    /// Data are missing.
    NotMade,
    Spoke,
}

/// A rule's line in the section *what was checked*.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedRule {
    pub rule: String,
    pub outcome: CheckOutcome,
    /// How much data the rule had, or why it had none.
    pub on: String,
}

/// A rule's finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub rule: String,
    /// A sentence: what was expected, what was seen, what to do.
    pub reason: String,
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
    pub findings: Vec<Finding>,
    pub checked: Vec<CheckedRule>,
}

impl Judgement {
    pub fn find(&mut self, rule: &str, reason: String) {
        let rule = rule.to_owned();
        self.findings.push(Finding { rule, reason });
    }

    pub fn add(&mut self, other: Self) {
        self.findings.extend(other.findings);
        self.checked.extend(other.checked);
    }
}
