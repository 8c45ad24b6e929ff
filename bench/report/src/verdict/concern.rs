//! Tells doubts from settings. A finding's rule decides that, but two rules have findings of both kinds.

use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::judgement::{Concern, Finding};
use super::rules::{RULES, place};

impl Finding {
    /// Whether it questions a figure of a run that is not INVALID.
    pub fn is_doubt(&self) -> bool {
        matches!(self.concern(), Concern::Doubt(_))
    }

    pub(crate) fn concern(&self) -> Concern<'_> {
        if let Some(figure) = &self.figure {
            return Concern::Doubt(figure);
        }
        let rule = RULES.get(place(&self.rule));
        rule.map_or(Concern::Note, |rule| rule.concern)
    }
}

/// Adds the key `kind`, and to a doubt `figure`.
impl Serialize for Finding {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let concern = self.concern();
        let kind = match concern {
            Concern::Fault => "fault",
            Concern::Doubt(_) => "doubt",
            Concern::Setting(_) => "setting",
            Concern::Note => "note",
        };
        let mut keys = serializer.serialize_map(None)?;
        keys.serialize_entry("rule", &self.rule)?;
        keys.serialize_entry("reason", &self.reason)?;
        keys.serialize_entry("kind", kind)?;
        if let Concern::Doubt(figure) = concern {
            keys.serialize_entry("figure", figure)?;
        }
        keys.end()
    }
}

#[cfg(test)]
mod tests {
    use crate::verdict::{
        CheckOutcome, CheckedRule, Facts, Finding, Judgement, Leftover, good, judge,
    };

    #[test]
    fn missing_data_are_a_doubt_only_for_a_requested_check() {
        for (rule, is_doubt) in [("lost-writes", true), ("clock-rates", false)] {
            let checked = vec![CheckedRule {
                rule: rule.into(),
                outcome: CheckOutcome::NotMade,
                on: String::new(),
            }];
            let judgement = Judgement {
                findings: Vec::new(),
                checked,
            };
            assert_eq!(judgement.finished().findings[0].is_doubt(), is_doubt);
        }
    }

    #[test]
    fn moved_keys_and_leftovers_are_doubts_also_after_a_round_trip() {
        let facts = Facts {
            hides_evictions: true,
            has_moved_keys: true,
            leftover: Some(Leftover::Surplus(7)),
            ..good()
        };
        let file = serde_json::to_string(&judge(&facts).findings).unwrap();
        let findings: Vec<Finding> = serde_json::from_str(&file).unwrap();
        let doubts = Vec::from_iter(findings.iter().map(Finding::is_doubt));
        assert_eq!(doubts, [false, true, true]);
    }
}
