//! The settings of a client.

use crate::net::connect::ConnectOptions;
use batchkv_protocol::Ack;
use std::num::NonZeroUsize;
use std::time::Duration;

/// Default of [`Options::deadline`].
pub const DEADLINE: Duration = Duration::from_secs(10);

/// How a [`Client`](crate::Client) connects. [`Client::builder`](crate::Client::builder) changes single settings.
///
/// ```
/// use batchkv_client::Options;
/// use std::time::Duration;
///
/// let options = Options {
///     deadline: Duration::from_secs(2),
///     ..Options::default()
/// };
/// assert_eq!(options.connections_per_server.get(), 1);
/// ```
#[derive(Debug, Clone)]
pub struct Options {
    /// How the client makes and keeps each connection. The client sets `maps` and `cluster` itself, and `client_id`
    /// if it is `None`.
    #[doc(hidden)]
    pub connect: ConnectOptions,
    /// Number of connections to each server; batches use them in turn. A server serves each connection on one of its
    /// threads, so more connections than server threads gain nothing. A member of a cluster gets twice as many: reads have
    /// their own, so they do not wait for writes.
    pub connections_per_server: NonZeroUsize,
    /// How long a batch may wait and retry, at most a year:
    /// - for a lost connection to be made again;
    /// - for the next owner of a partition, after a server refused a group because it no longer owns the partition;
    /// - in a cluster, for every group without a final answer, which the client resends until then. A large batch may take longer
    ///   as long as some of its groups are answered in this time.
    pub deadline: Duration,
    /// Which replicas of a cluster serve groups without writes. Servers outside a cluster have one copy of each record.
    pub reads: Reads,
    /// How many replicas of a cluster must have a write before the client gets its answer.
    pub ack: Ack,
}

impl Default for Options {
    /// One connection to each server, a timeout of 10 s, linearizable reads and writes acknowledged by a majority.
    fn default() -> Self {
        Self {
            connect: ConnectOptions::default(),
            connections_per_server: NonZeroUsize::MIN,
            deadline: DEADLINE,
            reads: Reads::default(),
            ack: Ack::default(),
        }
    }
}

/// From where gets of groups without writes may be read.
///
/// ```no_run
/// # async fn example() -> Result<(), batchkv_client::ConnectError> {
/// use batchkv_client::{Client, Reads};
///
/// let hosts = ["10.0.0.1:8080", "10.0.0.2:8080"];
/// let client = Client::builder().reads(Reads::Any).connect(&hosts).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Reads {
    /// From the leader, as of a moment between call and answer.
    #[default]
    Linearizable,
    /// From any replica, as of an earlier moment: never earlier than what this client has read or written of the
    /// partition before. How fresh it is stands in [`Answers::freshness`](crate::Answers::freshness).
    Any,
}
