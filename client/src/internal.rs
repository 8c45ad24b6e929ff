//! The layers below [`Client`](crate::Client), for batchkv's own programs. They may change in any version.
//!
//! - [`pipelined_request`]: the trait of all requests that a connection sends.
//! - [`connect`] and [`connection`]: single connections.
//! - [`session`]: the protocol without a socket.
//! - [`cluster`] and [`connection_pool`]: the sender for a cluster, which resends operations, and its connections.

pub use crate::api::key_pages;
pub use crate::api::options::DEADLINE;
pub use crate::backoff::Backoff;
pub use crate::net::{connect, connection, connection_pool, dial, io_task};
pub use crate::routing::{grouping, host_checks, routing_table};
pub use crate::wire::{operation_kind, pipelined_request, session};

/// Sends groups of operations to a cluster.
pub mod cluster {
    pub use crate::cluster::{
        GroupSender, PartitionGroup, client_session, group_sender, partition_group, remote_caller,
        retry_policy, waves,
    };
}
