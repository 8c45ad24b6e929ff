//! The failed programs of a run with bridges, from the launcher's `run.json`. A client sees only its bridge, so it cannot name them.

use serde::Deserialize;

pub(super) const RUN_FILE: &str = "run.json";

#[derive(Deserialize)]
struct RunRecord {
    failures: Vec<Failure>,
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
pub(super) fn causes(run_record: &str) -> Result<Causes, String> {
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
    Ok(Causes::default())
}

impl Failure {
    fn in_words(&self, role: &str) -> String {
        let node = self.node.as_deref().unwrap_or_default();
        format!("The {role} of {node} {}; look at its log.", self.reason)
    }
}
