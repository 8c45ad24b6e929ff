//! The failed programs of a run with bridges, from the launcher's `run.json`. A client sees only its bridge, so it cannot name them.

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::formats::summary::Summary;

pub(super) const RUN_FILE: &str = "run.json";
const STORE_FAILS: &str = "The store must answer until the end, but it serves neither the client's bridge nor a new one; \
                           look at the servers' logs.";
const WRITES_FAIL: &str =
    "The store serves only the gets of a new bridge, and not its puts; look at the servers' logs.";
const STORE_OR_BRIDGE_FAILS: &str = "The store or its bridge has stopped serving, and a new bridge could not tell which; \
                                     look at the logs of both.";

#[derive(Deserialize)]
struct RunRecord {
    failures: Vec<Failure>,
    #[serde(default)]
    events: Vec<IgnoredAny>,
    /// The result of trying the store through a new bridge, as bench/launcher/other_stores/bridge_recheck.py names it.
    recheck: Option<String>,
}

#[derive(Deserialize)]
struct Failure {
    node: Option<String>,
    role: Option<String>,
    reason: String,
}

/// The explanation of the clients' failures.
#[derive(Debug, Default)]
pub(super) struct Blame {
    /// Each reason becomes a finding.
    pub(super) reasons: Vec<String>,
    pub(super) is_on_bridges: bool,
}

/// Blames the failed servers, or else the failed bridges: the end of a server may have ended the bridges.
/// Without either, the recheck's result decides.
pub(super) fn blame(run_record: &str, of_clients: &Summary) -> Result<Blame, String> {
    let record: RunRecord = serde_json::from_str(run_record).map_err(|error| error.to_string())?;
    for role in ["server", "bridge"] {
        let failures = record.failures.iter();
        let of_role = failures.filter(|it| it.role.as_deref() == Some(role));
        let reasons: Vec<String> = of_role.map(|it| it.in_words(role)).collect();
        if !reasons.is_empty() {
            let is_on_bridges = role == "bridge";
            return Ok(Blame {
                reasons,
                is_on_bridges,
            });
        }
    }
    let has_given_up = of_clients.has_store_failed && !of_clients.has_wrong_order;
    let reason = match record.recheck.as_deref() {
        // An event may have left a server down on purpose.
        Some("reads-fail") if has_given_up || record.events.is_empty() => STORE_FAILS,
        // If the client got error replies, its own finding quotes them, and so names the cause better.
        Some("writes-fail") if has_given_up && !of_clients.has_error_replies => WRITES_FAIL,
        Some("unknown") if has_given_up => STORE_OR_BRIDGE_FAILS,
        _ => return Ok(Blame::default()),
    };
    Ok(Blame {
        reasons: vec![reason.to_owned()],
        is_on_bridges: false,
    })
}

impl Failure {
    fn in_words(&self, role: &str) -> String {
        let node = self.node.as_deref().unwrap_or_default();
        format!("The {role} of {node} {}; look at its log.", self.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_puts_of_the_recheck_are_a_finding_unless_the_client_quotes_error_replies() {
        let record = r#"{"failures": [], "recheck": "writes-fail"}"#;
        for (has_error_replies, expected) in [(false, &[WRITES_FAIL][..]), (true, &[])] {
            let of_clients = Summary {
                has_store_failed: true,
                has_error_replies,
                ..Summary::default()
            };
            assert_eq!(blame(record, &of_clients).unwrap().reasons, expected);
        }
    }
}
