//! What a [`GroupSender`](super::GroupSender) sends: a group of operations on one partition, and what it needs.

use crate::api::options::Reads;
use crate::wire::pipelined_request::PipelinedRequest;
use batchkv_protocol::interruptions::CallerState;
use batchkv_protocol::{Ack, Answer};
use std::time::Duration;

/// A request that is one group of a cluster's partition. A [`GroupSender`](super::GroupSender) sends it until it is settled.
///
/// The methods of [`PipelinedRequest`] are called as for a single connection, with these differences:
/// - The operations are written once for each time that the group is sent, after [`begin_group`](Self::begin_group).
///   [`written`](PipelinedRequest::written) is called for the first time only.
/// - Each operation is answered once. Refusals that pass are no answers.
/// - [`ended`](PipelinedRequest::ended) is called when the group is settled, or when its deadline has passed.
///   [`LostRequest::sent`](crate::wire::pipelined_request::LostRequest::sent) then tells how many operations may take effect.
pub trait PartitionGroup: PipelinedRequest + Sized {
    /// Whether the sender remembers lost connections, so that a program which measures can account for all of them.
    const REMEMBERS_CONNECTIONS: bool = false;

    /// What the group needs. The sender asks once, before it sends the group first.
    fn requirements(&self) -> GroupRequirements;

    /// The group is written next, at this epoch of its partition. `is_resent`: it was written before, and must have the same
    /// operations.
    fn begin_group(&mut self, epoch: u64, is_resent: bool);

    /// The group is about to be sent.
    fn sent_over(&mut self, _sending: Sending) {}

    /// The cluster has refused the operations from `first` on until the deadline, the last time with this refusal. Or it has
    /// refused to open their session. They certainly did not take effect.
    fn refused(&mut self, first: usize, refusal: Answer<'static>);

    /// Whether anybody waits for the answers. If nobody does, a group that has not been sent is not sent.
    fn is_wanted(&self) -> bool {
        true
    }

    /// The group is sent or resent only while its callers are connected.
    fn caller_state(&self) -> CallerState {
        CallerState::Connected
    }
}

/// What a group needs.
#[derive(Debug, Clone, Copy)]
pub struct GroupRequirements {
    /// The partition of all its operations.
    pub partition: u32,
    /// Whether it changes anything.
    pub writes: bool,
    /// Whether values come with versions.
    pub versions: bool,
    /// Which replicas may answer, if it does not write.
    pub reads: Reads,
    /// How many replicas must have its writes.
    pub ack: Ack,
    /// The longest value that each operation may return. It excludes [`Reads::Any`].
    pub value_bytes_max: Option<u32>,
    /// Upper bound on the bytes of its operations.
    pub bytes_max: usize,
    /// How long the sender tries.
    pub deadline: Duration,
    /// Groups with the same index use the same connections to a server, as long as they are up: one to write, and one to read.
    pub connection_index: usize,
}

/// One of the times that a group is sent.
#[derive(Debug, Clone, Copy)]
pub struct Sending {
    /// The number of the connection among
    /// [`GroupSender::connections`](super::GroupSender::connections), if the sender remembers them; else 0.
    pub connection: usize,
    /// The server's number.
    pub server: u32,
    /// Whether the group was sent before.
    pub is_resent: bool,
    /// Whether a refusal named this server.
    pub is_redirected: bool,
}
