//! The command line of a new server.

use std::path::PathBuf;
use std::slice;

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
        if let Some(sync) = policies.max_by_key(|policy| (*policy == "always", *policy != "none"))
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

/// A relative path. Its number exceeds every member's id, so no member uses it. The directory of a drained server may be reused.
fn new_directory(cluster: &ClusterStatus) -> String {
    let highest_id = cluster.servers.iter().map(|server| server.id).max();
    let number = highest_id.unwrap_or(0) + 1;
    format!("batchkv-data/{}-{number}", cluster_id(cluster.cluster))
}
