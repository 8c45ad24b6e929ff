//! The settings of a measured run that concern its store.

use batchkv_protocol::PartitionMap;

/// The shards of a run, and the commands that it needs.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RunSettings {
    /// Present if the address lists independent servers: the owner of each partition, by its index in that list.
    pub shards: Option<PartitionMap>,
    /// The shards whose relays wait for a lost server to return.
    pub restarted_shards: Vec<usize>,
    /// The id of each shard's machine, as far as it is known. No store tells it.
    pub machines: Vec<u64>,
    /// Whether the store must take deletes.
    pub has_deletes: bool,
    /// Whether it must take conditional puts.
    pub has_conditional_puts: bool,
}
