//! The bridges that have failed, from the launcher's `run.json`. A client cannot tell such a failure from one of the store.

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

/// A finding's reason for each failed bridge. There is none if a server has failed too, because that may have ended the bridges.
pub(super) fn reasons(run_record: &str) -> Result<Vec<String>, String> {
    let record: RunRecord = serde_json::from_str(run_record).map_err(|error| error.to_string())?;
    let of_role = |role| {
        let failures = record.failures.iter();
        failures.filter(move |it| it.role.as_deref() == Some(role))
    };
    if of_role("server").next().is_some() {
        return Ok(Vec::new());
    }
    let reason = |failure: &Failure| {
        let node = failure.node.as_deref().unwrap_or_default();
        format!(
            "The bridge of {node} {}; look at kvsbridge-{node}.log. No server has ended by itself.",
            failure.reason
        )
    };
    Ok(of_role("bridge").map(reason).collect())
}
