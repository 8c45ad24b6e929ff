//! Checks of increments and compare-and-sets.

use super::facts::{Facts, RunFacts};
use super::judgement::{Checked, checked, checked_if, not_asked, not_made};
use crate::text::grouped;

/// With a larger share of conflicts, the rate is not that of successful writes.
const CONFLICTS_MAX: f64 = 0.05;

pub(super) fn wrong_counters(facts: &RunFacts) -> Checked {
    let Some(audit) = &facts.increments else {
        return not_asked("the mix has no increments");
    };
    if !audit.is_complete() {
        return not_made(
            "Not all counters were read back; let all clients finish, without --no-verify.",
        );
    }
    let words = audit.words();
    let problem = audit.fault().map(|fault| {
        format!(
            "Every acknowledged increment must count exactly once, but {fault} ({words}); the store is broken, or \
             another client writes to it."
        )
    });
    if audit.may_lose && problem.is_none() {
        return not_asked(format!("--ack leader allows losses; {words}"));
    }
    checked_if(audit.acknowledged > 0, words, problem)
}

pub(super) fn not_atomic(facts: &Facts) -> Checked {
    let (repeated, stored) = (facts.checks.not_atomic, facts.counts.compare_and_sets);
    if repeated + stored == 0 {
        return not_asked("no compare-and-set succeeded");
    }
    let problem = (repeated > 0).then(|| {
        format!(
            "Only one conditional put may replace a version, but {} succeeded on a replaced version; the store is broken.",
            grouped(repeated)
        )
    });
    checked(
        format!("{} successful compare-and-sets", grouped(stored)),
        problem,
    )
}

pub(super) fn conflicts(facts: &Facts) -> Checked {
    let attempts = facts.counts.conflicts + facts.counts.compare_and_sets;
    if attempts == 0 {
        return not_asked("no compare-and-set was measured");
    }
    let share = facts.counts.conflicts as f64 / attempts as f64;
    let problem = (share > CONFLICTS_MAX).then(|| {
        format!(
            "{:.1} % of the compare-and-sets met a conflict and wrote nothing, and the throughput includes them; for at most \
             {:.0} % lower --in-flight or --theta, or use more --records.",
            100.0 * share,
            100.0 * CONFLICTS_MAX,
        )
    });
    checked(format!("{} compare-and-sets", grouped(attempts)), problem)
}
