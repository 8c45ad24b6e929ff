//! What a summary says of a run on a cluster.

use serde::{Deserialize, Serialize};

use crate::measurement::cluster::{Retries, Staleness};
use crate::text::grouped;

/// What a run on a cluster has beside others.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterFigures {
    /// When writes are answered: quorum, all or leader.
    pub ack: String,
    /// How groups without writes are read: linearizable, or any.
    pub reads: String,
    pub partitions: usize,
    pub retries: Retries,
    /// Connections that were lost; their counts are not compared with the servers'.
    pub connections_lost: u64,
    /// Partitions that each server led, by the servers' places.
    pub leaders: Leaders,
    /// The cluster when the window began and when it ended; null where no member has told it.
    #[serde(default)]
    pub at_begin: Option<ClusterState>,
    #[serde(default)]
    pub at_end: Option<ClusterState>,
    /// How fresh answers were; null unless they may come from any replica.
    pub staleness: Option<Staleness>,
}

/// What a cluster was, as one of its members told it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    /// The servers that are part of it.
    pub members: u64,
    /// The replicas that each partition should have, and those that are missing of all of them together.
    pub replicas: u32,
    pub missing_replicas: u32,
}

/// How many partitions each server led.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leaders {
    /// When the window began.
    pub at_begin: Vec<u64>,
    /// When the run ended.
    pub at_end: Vec<u64>,
}

impl ClusterFigures {
    /// Adds another client's; who led is the first one's word.
    pub fn add(&mut self, other: &Self) {
        self.retries.add(&other.retries);
        self.connections_lost += other.connections_lost;
        if let Some(others) = &other.staleness {
            self.staleness.get_or_insert_default().add(others);
        }
    }

    /// Whether counts of whole servers cannot be compared. A resent request may have been executed twice.
    /// A server that lost a connection may have ended.
    pub fn has_retries(&self) -> bool {
        self.retries.resent > 0 || self.connections_lost > 0
    }

    /// The retries as text.
    pub(crate) fn retries_in_words(&self) -> String {
        format!(
            "{} groups were resent, {} connections were lost; the longest pause was {:.3} s",
            grouped(self.retries.resent),
            grouped(self.connections_lost),
            self.retries.longest_pause_secs,
        )
    }
}
