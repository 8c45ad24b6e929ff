//! `nodes.csv`: what each node used in each second of the measured window, all on the clock of client 0.
//!
//! ```text
//! second,unix_time,node,role,cores,user_cores,...,run
//! ```
//!
//! `second` and `unix_time` are those of `throughput.csv`. Cores are busy ones on average over the second,
//! of `cores`; bytes, packets, segments sent again and context switches are counts of the second.

use batchkv_telemetry::{Series, Usage, csv_table};
use serde::{Deserialize, Serialize};

type Figure = fn(&Usage) -> f64;

/// The columns with a node's usage, each with its number of decimals.
const USAGE: [(&str, Figure, usize); 17] = [
    ("cores", |usage| usage.cores as f64, 0),
    ("user_cores", |usage| usage.user_cores, 3),
    ("system_cores", |usage| usage.system_cores, 3),
    ("softirq_cores", |usage| usage.softirq_cores, 3),
    ("steal_cores", |usage| usage.steal_cores, 3),
    ("busiest_core", |usage| usage.busiest_core, 3),
    ("memory_used_bytes", |usage| usage.memory_used_bytes, 0),
    (
        "process_memory_bytes",
        |usage| usage.process_memory_bytes,
        0,
    ),
    ("received_bytes", |usage| usage.received_bytes, 0),
    ("sent_bytes", |usage| usage.sent_bytes, 0),
    ("received_packets", |usage| usage.received_packets, 0),
    ("sent_packets", |usage| usage.sent_packets, 0),
    ("retransmissions", |usage| usage.retransmissions, 0),
    ("context_switches", |usage| usage.context_switches, 0),
    ("link_use", |usage| usage.link_use, 3),
    ("link_received_bytes", |usage| usage.link_received_bytes, 0),
    ("link_sent_bytes", |usage| usage.link_sent_bytes, 0),
];

/// What a node does in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Client,
    Server,
}

/// A node's samples, by the clock of client 0.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeSeries {
    pub name: String,
    pub role: Role,
    /// A server's, as the clients call it.
    pub address: Option<String>,
    pub samples: Series,
}

/// What a node used over the whole window.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeUsage {
    pub(crate) name: String,
    pub(crate) role: Role,
    /// A server's, as the clients call it; null for a client.
    #[serde(default)]
    pub(crate) address: Option<String>,
    /// CPU time of the program for each operation that it answered or got answered; 0 without any.
    pub(crate) cpu_ns_per_op: f64,
    /// Bytes of all interfaces, both ways, for each such operation; 0 without any.
    pub(crate) bytes_per_op: f64,
    pub(crate) usage: Usage,
}

impl NodeSeries {
    /// What the node used in `secs` seconds from `start`, for `ops` operations. A server that came or went meanwhile has
    /// samples of a part of them; `None` if there are none.
    pub fn part(&self, start_unix_time: f64, secs: f64, ops: u64) -> Option<NodeUsage> {
        let end = start_unix_time + secs;
        let usage = self
            .samples
            .ending_at(end)
            .usage_within(start_unix_time, end)?;
        let each = |sum: f64| if ops == 0 { 0.0 } else { sum / ops as f64 };
        (secs > 0.0).then(|| NodeUsage {
            name: self.name.clone(),
            role: self.role,
            address: self.address.clone(),
            cpu_ns_per_op: each(usage.process_cpu_secs * 1e9),
            bytes_per_op: each(usage.received_bytes + usage.sent_bytes),
            usage,
        })
    }
}

/// The table of all nodes; seconds that a node's samples do not reach are left out.
pub(super) fn to_csv(nodes: &[NodeSeries], start_unix_time: f64, secs: u64, stamp: &str) -> String {
    let front = ["second", "unix_time", "node", "role"].into_iter();
    let mut text = csv_table::line(front.chain(USAGE.map(|(name, ..)| name)).chain(["run"]));
    for node in nodes {
        let role = match node.role {
            Role::Client => "client",
            Role::Server => "server",
        };
        let samples = node.samples.ending_at(start_unix_time + secs as f64);
        for second in 1..=secs {
            let end = start_unix_time + second as f64;
            let Some(usage) = samples.usage(end - 1.0, end) else {
                continue;
            };
            let front = [&second.to_string(), &format!("{end:.3}"), &node.name, role];
            let front = front.map(str::to_owned).into_iter();
            let usage = USAGE.map(|(_, of, decimals)| format!("{:.decimals$}", of(&usage)));
            text += &csv_table::line(front.chain(usage).chain([stamp.to_owned()]));
        }
    }
    text
}

#[cfg(test)]
#[path = "nodes_tests.rs"]
pub(crate) mod tests;
