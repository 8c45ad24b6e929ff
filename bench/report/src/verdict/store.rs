//! What a client has learned of its store apart from the operations. It sharpens rules that have been applied.

use super::judgement::{CheckOutcome, Finding, Judgement};
use crate::text::{counted, grouped};

const UNTOLD_EVICTIONS: &str = "Not checked: evictions. The store does not count evicted records, so the run notices only \
                                           those that a get misses; give the store room for all records.";
pub(super) const MOVED_KEYS: &str = "Not checked: the store's counts. It moved slots during the run, and the latencies include the redirects; \
                          measure again for the figures of a cluster at rest.";
const UNANSWERED: &str = "Not checked: the operations that were unanswered when a server went down. The other checks allow \
                          that each took effect, or did not.";
/// The findings of `not-checked` that follow from no rule's outcome.
pub(crate) const UNCHECKED_OF_STORES: [&str; 3] = [UNTOLD_EVICTIONS, MOVED_KEYS, UNANSWERED];
pub(super) const LEFTOVER: &str = "The store should have only this run's records";
const RULE: &str = "not-loaded";
pub(crate) const PLANNED_FAULTS: &str = "planned-faults";
/// The rules that a failed operation breaks. The mix counts only the operations that succeed.
const BROKEN_BY_FAILURES: [&str; 3] = ["refused", "unknown", "wrong-mix"];

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreFacts {
    /// Whether another store may evict records without telling it.
    pub hides_evictions: bool,
    /// Whether another store has moved keys between its servers.
    pub has_moved_keys: bool,
    /// Whether the run expects that a server of another store goes down and returns.
    pub may_restart: bool,
    /// A record that was there before the load, and that the run does not load.
    pub leftover: Option<Leftover>,
    /// Present if another store has recovered from its planned faults, and the audit has run.
    pub failed_operations: Option<FailedOperations>,
}

/// The refused operations and those of unknown outcome, in a run with events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedOperations {
    /// Those during a planned fault, or within `recovery_secs` after its end.
    pub planned: u64,
    pub unplanned: u64,
    pub recovery_secs: u64,
}

impl FailedOperations {
    fn sharpen(&self, judgement: &mut Judgement) {
        let times = format!(
            "the planned faults and the {} s after them",
            self.recovery_secs
        );
        if self.unplanned > 0 {
            let is_of_failures = |it: &&mut Finding| it.rule == "refused" || it.rule == "unknown";
            for finding in judgement.findings.iter_mut().filter(is_of_failures) {
                let count = counted(self.unplanned as usize, "operation");
                finding.reason += &format!(" {count} failed outside {times}.");
            }
        } else if self.planned > 0 {
            for rule in BROKEN_BY_FAILURES {
                excuse(
                    judgement,
                    rule,
                    "operations failed during the planned faults",
                );
            }
            let reason = format!(
                "{} failed during {times}. The store then recovered. The other checks allow that each operation of \
                 unknown outcome took effect, or did not.",
                counted(self.planned as usize, "operation")
            );
            judgement.find(PLANNED_FAULTS, reason);
        }
    }
}

/// A record of an earlier run, by its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Leftover {
    /// One of the first that this run inserts.
    Inserted(u64),
    /// One that lies far above the run's records.
    Surplus(u64),
}

impl StoreFacts {
    pub(crate) fn sharpen(&self, judgement: &mut Judgement) {
        if self.hides_evictions {
            judgement.find("not-checked", UNTOLD_EVICTIONS.to_owned());
        }
        if self.has_moved_keys {
            judgement.find("not-checked", MOVED_KEYS.to_owned());
        }
        if let Some(failed) = &self.failed_operations {
            failed.sharpen(judgement);
        } else if self.may_restart && excuse(judgement, "unknown", "the run restarts a server") {
            judgement.find("not-checked", UNANSWERED.to_owned());
        }
        let (record, effect) = match self.leftover {
            None => return,
            Some(Leftover::Inserted(record)) => (
                record,
                "so the inserts overwrite records instead of adding new ones",
            ),
            Some(Leftover::Surplus(record)) => (
                record,
                "so the figures are those of a larger store than --records says",
            ),
        };
        let reason = format!(
            "{LEFTOVER}, but an earlier run has left record {}, {effect}; empty the store, \
             or use another --data-dir or --key-prefix.",
            grouped(record)
        );
        judgement.find(RULE, reason);
        for line in judgement
            .checked
            .iter_mut()
            .filter(|line| line.rule == RULE)
        {
            line.outcome = CheckOutcome::Spoke;
            line.on = "see the verdict".into();
        }
    }
}

/// Removes the finding of a rule. Returns whether the rule had one.
fn excuse(judgement: &mut Judgement, rule: &str, why: &str) -> bool {
    let mut lines = judgement.checked.iter_mut();
    let Some(line) = lines.find(|it| it.rule == rule && it.outcome == CheckOutcome::Spoke) else {
        return false;
    };
    line.outcome = CheckOutcome::NotAsked;
    line.on = why.into();
    judgement.findings.retain(|it| it.rule != rule);
    true
}
