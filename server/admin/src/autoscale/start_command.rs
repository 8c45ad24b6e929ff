//! The command line of a new server.

use std::path::PathBuf;
use std::slice;
use std::time::Duration;

use batchkv_cli::value_parsers::seconds;
use batchkv_protocol::ClusterStatus;

use super::up;
use crate::admin_connection;
use crate::mixed_storage::sync_policy;
use crate::text_output::cluster_id;

/// The program and the flags of new servers.
pub(super) struct StartCommand {
    pub(super) program: Option<PathBuf>,
    /// The words of `--server-args`.
    pub(super) user_flags: Vec<String>,
}

impl StartCommand {
    /// The flags of a server that listens at `address` and joins `cluster`.
    ///
    /// # Errors
    /// When a member does not tell its settings.
    pub(super) fn flags(
        &self,
        address: &str,
        cluster: &ClusterStatus,
    ) -> anyhow::Result<Vec<String>> {
        let seeds: Vec<_> = up(cluster).map(|server| server.address.clone()).collect();
        let fixed = ["--cluster", "--listen", address, "--join", &seeds.join(",")];
        let mut flags = fixed.map(str::to_owned).to_vec();
        let mut members = Vec::new();
        for seed in &seeds {
            members.push(admin_connection::to_any(slice::from_ref(seed))?.details()?);
        }
        // No cluster refuses a server that is as durable as its most durable member.
        let policies = members.iter().filter_map(sync_policy);
        if let Some(sync) = policies.min_by_key(|policy| unsynced_time(policy))
            && !self.may_name_a_directory()
        {
            flags
                .extend(["--data-dir", &new_directory(cluster), "--sync", sync].map(str::to_owned));
        }
        flags.extend_from_slice(&self.user_flags);
        Ok(flags)
    }

    fn may_name_a_directory(&self) -> bool {
        let mut names = self.user_flags.iter().filter_map(|it| it.split('=').next());
        names.any(|name| name == "--data-dir" || name == "--config")
    }
}

/// How long an acknowledged write may stay unsynced under this `--sync`.
fn unsynced_time(policy: &str) -> Duration {
    match policy.strip_prefix("interval:") {
        Some(time) => seconds(Duration::ZERO, Duration::MAX)(time).unwrap_or(Duration::MAX),
        None if policy == "always" => Duration::ZERO,
        None => Duration::MAX,
    }
}

/// A relative path. Its number exceeds every member's id, so no member uses it. The directory of a drained server may be reused.
fn new_directory(cluster: &ClusterStatus) -> String {
    let highest_id = cluster.servers.iter().map(|server| server.id).max();
    let number = highest_id.unwrap_or(0) + 1;
    format!("batchkv-data/{}-{number}", cluster_id(cluster.cluster))
}

#[test]
fn sync_policies_are_ordered_by_the_time_that_a_write_stays_unsynced() {
    let policies = [
        "always",
        "interval:10ms",
        "interval:1.5s",
        "interval:10s",
        "none",
    ];
    assert!(policies.map(unsynced_time).is_sorted_by(|a, b| a < b));
}
