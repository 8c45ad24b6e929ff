//! `deployment.json`: how run-cluster.sh has arranged servers and clients. The launcher writes it, and `merge` copies it into the
//! summary.

use serde::{Deserialize, Serialize};

/// The arrangement of a run's programs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Deployment {
    /// Null for a single server and for a cluster.
    pub(crate) placement: Option<Placement>,
    /// The number of partitions, if the launcher has assigned them.
    pub(crate) partitions: Option<u32>,
    /// Whether servers and clients share their nodes on purpose.
    pub(crate) colocated: bool,
    pub(super) testbed: Option<Testbed>,
}

/// The origin of the partitions' owners.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Placement {
    /// Dealt out by the workload's expected load.
    Load,
    /// Server `p mod N` owns partition `p`.
    Modulo,
    /// That of the servers' data directories.
    Stored,
    /// That of the user's flags for the servers.
    Given,
}

/// Nodes that are network namespaces of one machine, with slowed links.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Testbed {
    /// The kind of node that it stands for.
    pub(crate) name: String,
    /// The real links are so many times as fast.
    pub(crate) scale: f64,
    /// Of an emulated link, in each direction.
    pub(crate) link_bits_per_sec: f64,
}

/// Whether the file's text says that the servers were running already. They then leave no files in the run's directory.
pub(crate) fn has_only_clients(text: &str) -> Result<bool, String> {
    let file: serde_json::Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    Ok(file["only_clients"] == true)
}

impl Deployment {
    /// Parses the file.
    ///
    /// # Errors
    /// When the text is no deployment.
    pub(crate) fn from_json(text: &str) -> Result<Self, String> {
        serde_json::from_str(text).map_err(|error| error.to_string())
    }
}
