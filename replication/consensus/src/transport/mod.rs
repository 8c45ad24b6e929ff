//! Sends messages between nodes: a trait with two implementations, TCP and memory.

use std::rc::Rc;

use bytes::Bytes;

use crate::wire::Malformed;

mod addresses;
pub mod memory;
pub mod tcp;

/// Concurrent attempts with staggered starts, for the addresses of a node.
pub mod race {
    pub use batchkv_retry::first_to_succeed;
}

/// The lane of a message; lanes do not block each other. Messages of one lane keep their order as long as a connection lasts.
/// An urgent message waits for at most one frame of the other lanes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Heartbeats, votes, replies.
    Urgent,
    /// Entries.
    Entries,
    /// Chunks of snapshots.
    Snapshot,
}

/// Receives a message from a node. An error closes the connection that the message arrived on.
pub(crate) type Deliver = Rc<dyn Fn(u64, Bytes) -> Result<(), Malformed>>;

/// A message was refused: the node is not connected and cannot be at the moment, or too many messages wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node cannot be reached at the moment")]
pub struct SendError;

/// Carries messages between the nodes of one cluster. It may lose, delay, repeat and reorder them. It never changes a
/// message, and never delivers one to another node id.
///
/// It runs on the consensus thread of its node.
pub trait Transport: 'static {
    /// Sets the receiver of arriving messages. Called once, before anything is sent.
    fn attach(&self, deliver: Deliver);

    /// Adds an address of a node, as host name or IP address. All learned addresses are tried, the newest first.
    fn learn(&self, node: u64, address: &str);

    /// Sets the address with which a node became a member of a group. It may be old, so it is tried last.
    fn recall(&self, node: u64, address: &str);

    /// Accepts a message for `to`, or refuses it at once. An accepted message may still be lost.
    fn send(&self, to: u64, lane: Lane, message: Bytes) -> Result<(), SendError>;

    /// Whether there is a connection with a node. It closes at once when the node's process ends, but not when the node is only
    /// silent.
    fn is_connected(&self, node: u64) -> bool;

    /// Closes all connections, and accepts no more messages.
    fn close(&self);
}
