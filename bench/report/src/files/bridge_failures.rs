//! The failed programs of a run with bridges, from the launcher's `run.json`. A client sees only its bridge, so it cannot name them.

use serde::Deserialize;

pub(super) const RUN_FILE: &str = "run.json";
const STORE_FAILS: &str = "The store must answer until the end, but it serves neither the client's bridge nor a new one; \
                           look at the servers' logs.";
const STORE_OR_BRIDGE_FAILS: &str = "The store or its bridge has stopped serving, and a new bridge could not tell which; \
                                     look at the logs of both.";

#[derive(Deserialize)]
struct RunRecord {
    failures: Vec<Failure>,
    /// The result of trying the store through a new bridge, as bench/launcher/other_stores/bridge_recheck.py names it.
    recheck: Option<String>,
}

#[derive(Deserialize)]
struct Failure {
    node: Option<String>,
    role: Option<String>,
    reason: String,
}

/// The programs that have caused the run's failure.
#[derive(Debug, Default)]
pub(super) struct Causes {
    /// A finding's reason for each.
    pub(super) reasons: Vec<String>,
    pub(super) are_bridges: bool,
}

/// The failed servers, or else the failed bridges: the end of a server may have ended the bridges.
/// Without either, the recheck tells why a client has given up.
pub(super) fn causes(run_record: &str, has_client_given_up: bool) -> Result<Causes, String> {
    let record: RunRecord = serde_json::from_str(run_record).map_err(|error| error.to_string())?;
    for role in ["server", "bridge"] {
        let failures = record.failures.iter();
        let of_role = failures.filter(|it| it.role.as_deref() == Some(role));
        let reasons: Vec<String> = of_role.map(|it| it.in_words(role)).collect();
        if !reasons.is_empty() {
            let are_bridges = role == "bridge";
            return Ok(Causes {
                reasons,
                are_bridges,
            });
        }
    }
    let recheck = record.recheck.filter(|_| has_client_given_up);
    let reason = match recheck.as_deref() {
        Some("reads-fail") => STORE_FAILS,
        Some("unknown") => STORE_OR_BRIDGE_FAILS,
        _ => return Ok(Causes::default()),
    };
    Ok(Causes {
        reasons: vec![reason.to_owned()],
        are_bridges: false,
    })
}

impl Failure {
    fn in_words(&self, role: &str) -> String {
        let node = self.node.as_deref().unwrap_or_default();
        format!("The {role} of {node} {}; look at its log.", self.reason)
    }
}
