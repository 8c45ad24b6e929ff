//! Operations for a cluster, whose partitions change their leaders and lose them.
//!
//! ```text
//!  Batch -> parts of one partition each                                      exactly_once, execution, batch_split
//!             -> batches with writes gather in a wave                        wave_sender, outbox, waves, partition_silence
//!             -> the parts of a wave share groups                            shared_group
//!             -> GroupSender: sends a PartitionGroup until it is settled     group_sender, partition_group
//!                  -> a forwarded batch may have been withdrawn              remote_caller
//!                  -> number in the partition's client session               partition_session, client_session
//!                  -> request over a connection                              group_sender::request
//!                  <- what an answer means: settled, or sent again           retry_policy
//! ```
//!
//! The load driver has its own [`PartitionGroup`], which a
//! [`GroupSender`] sends over a [`ConnectionPool`](crate::net::connection_pool::ConnectionPool).

mod batch_split;
pub mod client_session;
mod exactly_once;
mod execution;
pub mod group_sender;
mod memory_need;
mod outbox;
pub mod partition_group;
mod partition_session;
mod partition_silence;
pub mod remote_caller;
pub mod retry_policy;
mod shared_group;
mod wave_sender;
pub mod waves;

pub(crate) use exactly_once::ExactlyOnce;
pub use group_sender::GroupSender;
pub use partition_group::PartitionGroup;

/// What a client did to get its answers, over its whole life.
///
/// ```no_run
/// # fn example(client: &batchkv_client::Client) {
/// let retries = client.retries();
/// println!("{} groups were sent again, {} to another server", retries.resent, retries.redirected);
/// # }
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Retries {
    /// Groups that were sent again, counted each time.
    pub resent: u64,
    /// Those of them that went to another server, which a refusal had named.
    pub redirected: u64,
}
