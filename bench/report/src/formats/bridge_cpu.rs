//! The CPU time of the bridge beside each client: the key `bridge_cpu` of `summary.json`.

use serde::{Deserialize, Serialize};

use super::nodes::{NodeUsage, Role};

/// Averages over the part of the measured window in which the bridge has samples.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct BridgeCpu {
    /// The node of its client.
    pub(crate) node: String,
    pub(crate) user_cores: f64,
    pub(crate) system_cores: f64,
    /// The bridge's CPU time, divided by its client's operations; 0 if the client completed none.
    pub(crate) cpu_ns_per_op: f64,
    pub(crate) busiest_thread_cores: f64,
    pub(crate) busiest_process_cores: f64,
}

impl BridgeCpu {
    pub(crate) fn cores(&self) -> f64 {
        self.user_cores + self.system_cores
    }

    pub(crate) fn in_words(&self) -> String {
        format!(
            "the bridge of {} used {:.2} cores: {:.2} in user mode, {:.2} in the kernel",
            self.node,
            self.cores(),
            self.user_cores,
            self.system_cores,
        )
    }
}

pub(crate) fn busiest(bridges: &[BridgeCpu]) -> Option<&BridgeCpu> {
    bridges
        .iter()
        .max_by(|one, other| one.cores().total_cmp(&other.cores()))
}

/// The cores of a client's bridge; 0 for a server, and for a client without one.
pub(crate) fn cores_of_client(bridges: &[BridgeCpu], node: &NodeUsage) -> f64 {
    let is_of_node = |it: &&BridgeCpu| node.role == Role::Client && it.node == node.name;
    bridges
        .iter()
        .filter(is_of_node)
        .map(BridgeCpu::cores)
        .sum()
}
