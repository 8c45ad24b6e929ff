//! A server's settings, validated and complete: the server has no default left to choose.

use std::time::Duration;

use batchkv_protocol::{PartitionMap, ServerAddress};
use batchkv_store::{EvictionPolicy, Evictor};

/// The store that keeps the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EngineKind {
    /// batchkv's own tables.
    Partitioned,
    /// DashMap with ahash: the straightforward sharded map, as a baseline.
    Dashmap,
    /// Tables in files, for more records than fit into memory. Only [with a data
    /// directory](crate::run_durable).
    #[cfg(feature = "lsm")]
    Lsm(batchkv_store::LsmMemory),
}

impl EngineKind {
    /// Whether the machine's memory limits the number of records.
    #[must_use]
    pub fn is_in_memory(self) -> bool {
        match self {
            Self::Partitioned | Self::Dashmap => true,
            #[cfg(feature = "lsm")]
            Self::Lsm(_) => false,
        }
    }
}

/// A server's settings.
#[derive(Debug, Clone)]
pub struct Config {
    /// This server's index among the owners of `map`.
    pub server_index: u32,
    /// The first owner of each partition.
    pub map: PartitionMap,
    /// The owners' addresses. If there are any, the server sends them, and every change of owner, to the clients that
    /// understand them. If there are none, the map is assumed never to change.
    pub addresses: Vec<ServerAddress>,
    /// The store that keeps the records.
    pub engine: EngineKind,
    /// Number of threads that serve connections, at least 1.
    pub threads: usize,
    /// Upper bound on the bytes of slabs and tables. Puts that need more are refused.
    pub max_memory_bytes: Option<u64>,
    /// The records that the store evicts at that limit, in place of refusing puts.
    pub eviction: Option<EvictionPolicy>,
    /// Upper bound on the bytes in the buffers of all connections. Long requests and answers wait for their part of it.
    pub buffer_bytes_max: u64,
    /// Upper bound on the connections open at a time. Further ones get an error and are closed.
    pub max_connections: u64,
    /// Time limit for a hello to arrive, for a frame to become complete, and for a peer to read some of its answers.
    pub idle_timeout: Duration,
    /// The settings of the listeners for Redis' clients.
    pub redis: RedisConfig,
    /// The settings that clients may read with the server's status, each with its name.
    pub description: Vec<(String, String)>,
}

impl Config {
    /// A new evictor, if the store evicts.
    #[must_use]
    pub fn evictor(&self) -> Option<Evictor> {
        Some(Evictor::new(self.eviction?, self.max_memory_bytes?))
    }
}

/// The settings of the listeners for Redis' clients.
#[derive(Debug, Clone, Default)]
pub struct RedisConfig {
    /// The address that clients are told in Sentinel mode, as `host:port`. With two listeners for Redis, only the clients of
    /// the second are told it. Port 0 stands for that listener's port.
    pub address: Option<String>,
    /// The address that clients are told for the listeners that are only sentinels, in the same form.
    pub sentinel_address: Option<String>,
    /// The name by which clients in Sentinel mode ask for the primary. The default is `batchkv`.
    pub sentinel_name: Option<String>,
    /// Whether clients get an error for a transaction on several keys.
    pub has_single_key_transactions: bool,
}
