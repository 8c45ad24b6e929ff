//! Separates the causes of a verdict from the findings that follow from them.

use super::judgement::{Finding, Verdict};
use super::rules::verdict_of;

/// Every run in which a program fails may break these rules, too.
const FOLLOW_A_FAILURE: [&str; 8] = [
    "nothing-measured",
    "refused",
    "unknown",
    "counts-do-not-fit",
    "counts-not-told",
    "served-otherwise",
    "windows-apart",
    "wrong-mix",
];

/// The findings that a user should read: the first of each rule, and of an INVALID run only those that made it so.
pub(crate) fn causes(findings: &[Finding]) -> Vec<&Finding> {
    let is_fault = |finding: &Finding| verdict_of(&finding.rule) == Some(Verdict::Invalid);
    let is_invalid = findings.iter().any(is_fault);
    let has_failure = findings.iter().any(|finding| finding.rule == "failed");
    let mut causes: Vec<&Finding> = Vec::new();
    for finding in findings {
        let is_repeated = causes.iter().any(|cause| cause.rule == finding.rule);
        let follows = has_failure && FOLLOW_A_FAILURE.contains(&finding.rule.as_str());
        if !is_repeated && !follows && is_fault(finding) == is_invalid {
            causes.push(finding);
        }
    }
    causes
}
