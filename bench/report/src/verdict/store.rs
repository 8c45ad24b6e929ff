//! What a client has learned of its store apart from the operations. It sharpens rules that have been applied.

use super::judgement::{CheckOutcome, Judgement};
use crate::text::grouped;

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
        if self.may_restart {
            excuse_unanswered(judgement);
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

fn excuse_unanswered(judgement: &mut Judgement) {
    let mut lines = judgement.checked.iter_mut();
    let Some(line) = lines.find(|it| it.rule == "unknown" && it.outcome == CheckOutcome::Spoke)
    else {
        return;
    };
    line.outcome = CheckOutcome::NotAsked;
    line.on = "the run restarts a server".into();
    judgement.findings.retain(|it| it.rule != "unknown");
    judgement.find("not-checked", UNANSWERED.to_owned());
}
