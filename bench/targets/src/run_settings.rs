//! The settings of a measured run that concern its store.

use batchkv_protocol::PartitionMap;

use crate::fault_plan::FaultPlan;

/// The shards of a run, and the commands that it needs.
#[derive(Debug, Clone, Default)]
pub struct RunSettings {
    /// Present if the address lists independent servers: the owner of each partition, by its index in that list.
    pub shards: Option<PartitionMap>,
    /// The shards whose relays wait for a lost server to return.
    pub restarted_shards: Vec<usize>,
    /// The id of each shard's machine, as far as it is known. No store tells it.
    pub machines: Vec<u64>,
    /// Whether the store must take deletes.
    pub has_deletes: bool,
    /// Whether the puts have a time to live.
    pub has_expiry: bool,
    /// Whether the store must take conditional puts.
    pub has_conditional_puts: bool,
    /// The run writes no record, so no check of the store may write one.
    pub only_reads: bool,
    /// The run writes records that have a value.
    pub overwrites: bool,
    /// The start of all keys of the run, and of the keys with which the store is checked.
    pub key_prefix: String,
    /// The length of the run's longest key.
    pub key_bytes_max: usize,
    /// The length of the run's longest value.
    pub value_bytes_max: usize,
    /// Whether the client has only one connection for its operations.
    pub has_one_connection: bool,
    /// Whether the run has further clients.
    pub has_other_clients: bool,
    /// The addresses of the servers that all hold the same records, in the order of their numbers.
    pub members: Vec<String>,
    /// Whether the address lists the members of a store that the launcher has started, and not their sentinels.
    pub has_members: bool,
    /// Present in a run with events.
    pub faults: Option<FaultPlan>,
}

impl RunSettings {
    /// The key with which the relay tries a store's commands. It never gets a value.
    pub(crate) fn scratch_key(&self) -> String {
        format!("{}batchkv-probe", self.key_prefix)
    }
}
