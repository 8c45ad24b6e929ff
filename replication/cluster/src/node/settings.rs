//! The settings that a member starts with.

use crate::state_machines::ContainerMemory;
use batchkv_journal::{Durability, SyncPolicy};
use batchkv_protocol::{DurabilityLevel, EvictionScope};
use batchkv_security::AccessControl;
use batchkv_store::EvictionPolicy;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

/// Receives messages for the operator.
pub(super) type Notice = Arc<dyn Fn(String) + Send + Sync>;

/// Settings of a server that is about to become a member.
pub struct NodeSettings {
    /// Address for clients, `host:port`. A name is not replaced by its IP address.
    pub address: String,
    /// Address for other servers, in the same form.
    pub peer_address: String,
    /// Listens for clients. Before the server is a member, it tells them so.
    pub clients: TcpListener,
    /// Listens for other servers.
    pub peers: TcpListener,
    /// Decides who may connect, and how this server connects to others.
    pub access: AccessControl,
    /// Equal for servers that fail together.
    pub machine: u64,
    /// How it becomes a member.
    pub entry: JoinMode,
    /// How long a server must be silent before its replicas are replaced.
    pub dead_after: Duration,
    /// Maximum rate at which this server copies partitions to others, in bytes a second; `None`: half of the free
    /// capacity.
    pub move_bytes_per_second: Option<u64>,
    /// The memory limit for records, from which those for logs and snapshots follow.
    pub max_memory_bytes: Option<u64>,
    /// The records that this server evicts when it is full; `None`: it refuses puts.
    pub eviction: Option<EvictionPolicy>,
    /// Snapshots wait while they would take the server beyond this container's memory.
    pub container: Option<Box<dyn ContainerMemory>>,
    /// Threads that apply entries.
    pub workers: usize,
    /// Durable storage of the server; `None`: the data is in memory only.
    pub durability: Option<Durability>,
    /// Called with messages for the operator.
    pub notice: Arc<dyn Fn(String) + Send + Sync>,
}

impl NodeSettings {
    pub(super) fn eviction_scope(&self) -> EvictionScope {
        match self.eviction {
            None => EvictionScope::Nothing,
            Some(EvictionPolicy::Expiring) => EvictionScope::Expiring,
            Some(EvictionPolicy::Any) => EvictionScope::Any,
        }
    }

    pub(super) fn durability_level(&self) -> DurabilityLevel {
        match self.durability.as_ref().map(|it| it.sync) {
            None => DurabilityLevel::Memory,
            Some(SyncPolicy::Interval(_) | SyncPolicy::None) => DurabilityLevel::Unsynced,
            Some(SyncPolicy::Always) => DurabilityLevel::Synced,
        }
    }
}

/// How a server becomes a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinMode {
    /// It creates a cluster.
    Bootstrap {
        /// Number of partitions, fixed for the cluster's life: a power of two.
        partitions: u32,
        /// Wanted replicas of each partition.
        replicas: u32,
    },
    /// It joins a cluster.
    Join {
        /// Client addresses of members, `host:port`; one reachable member is enough.
        seeds: Vec<String>,
    },
    /// It joins a cluster if a seed knows one. It creates one if every seed has answered that it knows none. Servers
    /// that are started in this way must name each other.
    BootstrapOrJoin {
        /// As for `Join`.
        seeds: Vec<String>,
        /// As for `Bootstrap`.
        partitions: u32,
        /// As for `Bootstrap`.
        replicas: u32,
    },
    /// It already is a member, according to its data directory.
    Rejoin,
}

impl JoinMode {
    /// The seeds that the mode names.
    pub(super) fn seeds(&self) -> &[String] {
        match self {
            Self::Join { seeds } | Self::BootstrapOrJoin { seeds, .. } => seeds,
            Self::Bootstrap { .. } | Self::Rejoin => &[],
        }
    }
}
