//! The findings that are particular to another store: its planned faults, and the checks that it makes impossible.

use super::facts::{Facts, FailedOperations};
use super::judgement::{CheckOutcome, Checked, Finding, THROUGHPUT_AND_LATENCY, not_asked};
use crate::text::counted;

const UNTOLD_EVICTIONS: &str = "Not checked: evictions. The store does not count evicted records, so the run notices only \
                                           those that a get misses; give the store enough memory for all records.";
const MOVED_KEYS: &str = "Not checked: the store's counts. It moved slots during the run, and the latencies include the redirects; \
                          measure again for the figures of a cluster at rest.";
const UNANSWERED: &str = "Not checked: the operations that were unanswered when a server went down. The other checks allow \
                          that each took effect, or did not.";
/// The first words of those three findings, which follow from no rule's outcome. A summary has no key that tells them from other
/// findings of `not-checked`, so `merge` recognises them by these words, also in the files of earlier releases. Do not reword them.
const UNCHECKED_OF_STORES: [&str; 3] = [
    "Not checked: evictions.",
    "Not checked: the store's counts.",
    "Not checked: the operations that were unanswered",
];
const NOT_CHECKED: &str = "not-checked";
pub(crate) const PLANNED_FAULTS: &str = "planned-faults";

/// Whether a stored finding is one of [`not_checked`]. A client's name may precede its reason.
pub(crate) fn is_unchecked_of_a_store(finding: &Finding) -> bool {
    UNCHECKED_OF_STORES
        .iter()
        .any(|words| finding.reason.contains(words))
}

pub(super) fn not_checked(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();
    if facts.hides_evictions {
        findings.push(Finding::new(NOT_CHECKED, UNTOLD_EVICTIONS.into()));
    }
    if facts.has_moved_keys {
        findings.push(Finding::doubt(
            NOT_CHECKED,
            MOVED_KEYS.into(),
            THROUGHPUT_AND_LATENCY,
        ));
    }
    if has_cut_off_operations(facts) {
        findings.push(Finding::new(NOT_CHECKED, UNANSWERED.into()));
    }
    findings
}

/// Whether operations have an unknown outcome because the run has restarted a server.
pub(super) fn has_cut_off_operations(facts: &Facts) -> bool {
    facts.may_restart && facts.failed_operations.is_none() && facts.unknown_operations() > 0
}

pub(super) fn planned_faults(facts: &Facts) -> Vec<Finding> {
    let Some(failed) = only_planned_failures(facts) else {
        return Vec::new();
    };
    let reason = format!(
        "{} failed during {}. The store then recovered. The other checks allow that each operation of \
         unknown outcome took effect, or did not.",
        counted(failed.planned as usize, "operation"),
        fault_times(failed),
    );
    vec![Finding::new(PLANNED_FAULTS, reason)]
}

/// Turns the finding of a rule that any failed operation breaks into "not run", if all failures were planned.
pub(super) fn unless_planned(facts: &Facts, checked: Checked) -> Checked {
    if checked.0 == CheckOutcome::Spoke && only_planned_failures(facts).is_some() {
        return not_asked("operations failed during the planned faults");
    }
    checked
}

/// The sentence that ends a finding about failed operations; empty unless some failed outside the planned faults.
pub(super) fn unplanned_hint(facts: &Facts) -> String {
    let Some(failed) = facts.failed_operations.filter(|it| it.unplanned > 0) else {
        return String::new();
    };
    let count = counted(failed.unplanned as usize, "operation");
    format!(" {count} failed outside {}.", fault_times(failed))
}

fn only_planned_failures(facts: &Facts) -> Option<FailedOperations> {
    facts
        .failed_operations
        .filter(|it| it.planned > 0 && it.unplanned == 0)
}

fn fault_times(failed: FailedOperations) -> String {
    format!(
        "the planned faults and the {} s after them",
        failed.recovery_secs
    )
}
