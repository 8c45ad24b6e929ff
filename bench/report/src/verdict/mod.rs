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
//! store      findings about another store: evictions that are not counted, moved keys, planned faults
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
pub(crate) use client_tests::good;

pub use answers::MISSES_A_CLIENT;
pub(crate) use answers::counts_do_not_fit;
pub(crate) use causes::causes;
pub use examples::{Example, ExampleKind};
pub use facts::{
    ClockComparison, Delays, Facts, FailedOperations, Leftover, ObservedServer, StaleReads, Stalls,
};
pub(crate) use facts::{Machine, RunFacts, ServedRate, Window};
pub(crate) use judgement::CheckOutcome;
pub(crate) use judgement::Concern;
pub use judgement::{CheckedRule, Finding, Judgement, Verdict};
use judgement::{THROUGHPUT_AND_LATENCY, not_asked};
pub(crate) use resources::{LINK_FULL, is_store_on_loopback};
pub use rules::markdown;
pub(crate) use rules::verdict_of;
use rules::{Check, RULES, place};
pub(crate) use store::{PLANNED_FAULTS, is_unchecked_of_a_store};
pub use timing::gaps;
pub use workload::skew_fault;

/// A user asks for these checks, so a run that lacks their data has not done its job.
const REQUESTED_CHECKS: [&str; 3] = ["not-linearizable", "lost-writes", "wrong-counters"];

impl Judgement {
    /// Adds a finding for missing data, and sorts everything by the table of rules.
    pub(crate) fn finished(mut self) -> Self {
        let mut missing: Vec<(&str, Vec<&str>)> = Vec::new();
        for CheckedRule { rule, outcome, on } in &self.checked {
            // A note without data stays a note.
            let is_note = verdict_of(rule) == Some(Verdict::Valid);
            match missing.iter_mut().find(|(why, _)| why == on) {
                _ if *outcome != CheckOutcome::NotMade => {}
                _ if is_note => self.findings.push(Finding::new(rule, on.clone())),
                Some((_, rules)) => rules.push(rule),
                None => missing.push((on, vec![rule])),
            }
        }
        for (why, rules) in missing {
            let reason = format!("Not checked: {}. {why}", rules.join(", "));
            let is_requested = rules.iter().any(|rule| REQUESTED_CHECKS.contains(rule));
            self.findings.push(if is_requested {
                Finding::doubt("not-checked", reason, "consistency")
            } else {
                Finding::new("not-checked", reason)
            });
        }
        self.findings
            .sort_by_key(|it| (place(&it.rule), answers::misses_a_client(&it.reason)));
        self.checked.sort_by_key(|checked| place(&checked.rule));
        self
    }

    /// The most severe verdict of all findings.
    pub(crate) fn verdict(&self) -> Verdict {
        let verdicts = self.findings.iter().filter_map(|it| verdict_of(&it.rule));
        verdicts.max().unwrap_or_default()
    }
}

/// Whether this rule looks at one client only.
pub(crate) fn is_of_a_client(rule: &str) -> bool {
    let rule = RULES.get(place(rule));
    rule.is_some_and(|rule| matches!(rule.check, Check::Client(_) | Check::ClientOrDoubt(..)))
}

/// Applies the rules for one client.
pub(crate) fn judge(facts: &Facts) -> Judgement {
    let mut judgement = Judgement::default();
    for rule in &RULES {
        match rule.check {
            Check::Client(check) => judgement.add_outcome(rule.name, check(facts), None),
            Check::ClientOrDoubt(check, is_doubt) => {
                let figure = is_doubt(facts).then_some(THROUGHPUT_AND_LATENCY);
                judgement.add_outcome(rule.name, check(facts), figure);
            }
            Check::Excuses(findings) => judgement.findings.extend(findings(facts)),
            Check::Run(_) | Check::EachAndAll(_) => {}
        }
    }
    judgement
}

/// Applies the rules for all clients together.
pub(crate) fn judge_run(facts: &RunFacts) -> Judgement {
    let mut judgement = Judgement::default();
    for rule in &RULES {
        if let Check::Run(check) | Check::EachAndAll(check) = rule.check {
            judgement.add_outcome(rule.name, check(facts), None);
        }
    }
    judgement
}

/// Takes the place of [`judge_run`] in one of several clients. It leaves most of the run's rules to the merge.
pub(crate) fn judge_one_of_several(facts: &RunFacts) -> Judgement {
    let mut judgement = Judgement::default();
    for rule in &RULES {
        let checked = match rule.check {
            Check::EachAndAll(check) => check(facts),
            Check::Run(_) => not_asked("checked when the run's files are merged"),
            Check::Client(_) | Check::ClientOrDoubt(..) | Check::Excuses(_) => continue,
        };
        judgement.add_outcome(rule.name, checked, None);
    }
    judgement
}
