//! The verdict on a run: the `rules` look for problems in its facts. All checks are pure functions.
//!
//! - INVALID: the figures are wrong, or not proven.
//! - QUALIFIED: the figures hold only for the run's setting, or one of them is in doubt.
//! - VALID: neither. Some rules have this verdict; their findings are notes.
//!
//! Missing data are a finding of their own, `not-checked`, unless the check was not asked for.
//!
//! ```text
//! rules      the table: name, verdict, check, and when there is a finding
//! answers    checks of values, histories, refusals, unknown outcomes, the counts of client and server
//! members    the check of each member's own answers
//! updates    checks of increments and compare-and-sets
//! workload   checks of mix, skew, misses, settings, offered rate
//! timing     checks of stalls, clocks, windows, latencies, steadiness
//! stutter    checks of programs that stop again and again
//! hidden_stalls  the check of a closed loop's percentiles
//! resources  checks of threads, machines, links, replicas
//! store      what sharpens rules afterwards: records of earlier runs, evictions that are not counted, planned faults
//! concern    whether a finding is a doubt or a setting
//! causes     the findings that a user should read first
//! examples   the examples of faults that findings show
//! facts      what the checks look at: of one client, or of the whole run
//! judgement  what a check comes to: its outcome, and the finding
//! ```

mod answers;
mod causes;
mod concern;
mod examples;
mod facts;
mod hidden_stalls;
mod judgement;
mod members;
mod resources;
mod rules;
mod store;
mod stutter;
mod timing;
mod updates;
mod workload;

#[cfg(test)]
mod client_tests;
#[cfg(test)]
mod not_run_tests;
#[cfg(test)]
mod run_tests;
#[cfg(test)]
mod timing_tests;
#[cfg(test)]
pub use client_tests::good;

pub use answers::MISSES_A_CLIENT;
pub use answers::counts_do_not_fit;
pub(crate) use causes::causes;
pub use examples::ExampleKind;
pub use facts::{
    ClockFacts, Delays, Facts, Machine, RunFacts, ServedFacts, ServerFacts, StaleReads, Stalls,
    Window,
};
pub(crate) use facts::{LatencyFacts, MemberFacts};
pub(crate) use judgement::Concern;
pub use judgement::{CheckOutcome, CheckedRule, Finding, Judgement, Verdict};
use judgement::{Checked, not_asked};
#[doc(hidden)]
pub use resources::BRIDGE_SCHEME;
pub(crate) use resources::{LINK_FULL, is_store_on_loopback};
pub use rules::markdown;
pub(crate) use rules::verdict_of;
use rules::{Check, RULES, place};
pub use store::{FailedOperations, Leftover, StoreFacts};
pub(crate) use store::{PLANNED_FAULTS, UNCHECKED_OF_STORES};
pub use timing::gaps;
pub use workload::skew_fault;

use crate::text::counted;

impl Judgement {
    /// Adds a finding for missing data, and sorts everything by the table of rules.
    pub fn finished(mut self) -> Self {
        let mut missing: Vec<(&str, Vec<&str>)> = Vec::new();
        for CheckedRule { rule, outcome, on } in &self.checked {
            // A note without data stays a note.
            let is_note = verdict_of(rule) == Some(Verdict::Valid);
            match missing.iter_mut().find(|(why, _)| why == on) {
                _ if *outcome != CheckOutcome::NotMade => {}
                _ if is_note => self.findings.push(Finding {
                    rule: rule.clone(),
                    reason: on.clone(),
                }),
                Some((_, rules)) => rules.push(rule),
                None => missing.push((on, vec![rule])),
            }
        }
        let reason = |(why, rules): &(&str, Vec<&str>)| {
            let rules = rules.join(", ");
            format!("Not checked: {rules}. {why}")
        };
        let reasons: Vec<String> = missing.iter().map(reason).collect();
        for reason in reasons {
            self.find("not-checked", reason);
        }
        self.findings
            .sort_by_key(|it| (place(&it.rule), answers::misses_a_client(&it.reason)));
        self.checked.sort_by_key(|checked| place(&checked.rule));
        self
    }

    /// Lets the line of a history that has passed say what the check has left out.
    pub(crate) fn note_deleted_records(&mut self, records: u64) {
        let is_passed = |it: &&mut CheckedRule| {
            it.rule == "not-linearizable" && it.outcome == CheckOutcome::Fine
        };
        for line in self
            .checked
            .iter_mut()
            .filter(is_passed)
            .filter(|_| records > 0)
        {
            let records = counted(records as usize, "record");
            line.on +=
                &format!("; left out: the gets that found nothing, on {records} with deletes");
        }
    }

    /// The most severe verdict of all findings.
    pub fn verdict(&self) -> Verdict {
        let verdicts = self.findings.iter().filter_map(|it| verdict_of(&it.rule));
        verdicts.max().unwrap_or_default()
    }
}

/// Whether this rule looks at one client only.
pub fn is_of_a_client(rule: &str) -> bool {
    let rule = RULES.get(place(rule));
    rule.is_some_and(|rule| matches!(rule.check, Check::Client(_)))
}

/// Applies the rules for one client.
pub fn judge(facts: &Facts) -> Judgement {
    apply(|check| match check {
        Check::Client(check) => Some(check(facts)),
        _ => None,
    })
}

/// Applies the rules for all clients together. `None`: this is one of several clients, and `merge` will apply them.
pub fn judge_run(facts: Option<&RunFacts>) -> Judgement {
    let later = || not_asked("checked when the run's files are merged");
    apply(|check| match check {
        Check::Run(check) => Some(facts.map_or_else(later, check)),
        _ => None,
    })
}

pub(crate) fn judge_latencies(facts: &LatencyFacts<'_>) -> Judgement {
    apply(|check| match check {
        Check::Latency(check) => Some(check(facts)),
        _ => None,
    })
}

/// `None`: no member was read, or this is one of several clients.
pub(crate) fn judge_members(facts: Option<&MemberFacts<'_>>) -> Judgement {
    apply(|check| match check {
        Check::Members(check) => Some(check(facts)),
        _ => None,
    })
}

fn apply(outcome: impl Fn(&Check) -> Option<Checked>) -> Judgement {
    let mut judgement = Judgement::default();
    for rule in &RULES {
        let Some((outcome, mut on)) = outcome(&rule.check) else {
            continue;
        };
        if outcome == CheckOutcome::Spoke {
            judgement.find(
                rule.name,
                std::mem::replace(&mut on, "see the verdict".into()),
            );
        }
        let rule = rule.name.to_owned();
        judgement.checked.push(CheckedRule { rule, outcome, on });
    }
    judgement
}
