//! The cluster as a member's Redis port shows it to applications and to monitoring.

use std::sync::Arc;

use batchkv_protocol::availability::{AvailabilityView, RedisAddresses, Responder};
use batchkv_protocol::interruptions::Interruptions;
use batchkv_store::Keyspace;
use tokio::sync::watch;

use super::SendFuture;
use super::confirmed_replicas::ConfirmedReplicas;

/// It hides the engine's type, and the crates that a server without clusters lacks.
pub trait MemberApi: Send + Sync {
    /// Which members applications should use.
    fn availability(&self) -> watch::Receiver<AvailabilityView>;

    /// When this member last stood still or was isolated.
    fn interruptions(&self) -> Arc<Interruptions>;

    /// Tells the other members this one's Redis port.
    fn announce_redis(&self, addresses: RedisAddresses);

    /// A client has asked for the primary. From now on a member that stops serving dismisses its clients.
    fn note_failover_client(&self);

    /// The cluster's records: by `replicas` if they are all partitions, else by the leaders' last reports.
    fn keyspace(&self, replicas: &ConfirmedReplicas) -> Option<Keyspace>;

    /// The cluster's expired records so far, if all members report them.
    fn expired(&self) -> Option<u64>;

    /// The same for evicted records.
    fn evicted(&self) -> Option<u64>;

    /// The least number of followers that have a write when its leader acknowledges it.
    fn acknowledging_followers(&self) -> u64;

    /// The ids of the servers whose memory is full, as far as this member knows.
    fn full_servers(&self) -> Vec<u64>;

    /// The ids of the live servers whose disk is full, as far as this member knows.
    fn full_disks(&self) -> Vec<u64>;

    /// A sentence for each full memory or disk in the cluster: what is free, what is needed, and the cure.
    fn shortages(&self) -> Vec<String>;

    /// Such a sentence for each member that lacks the memory or the disk space for a snapshot.
    fn waiting_snapshots(&self) -> Vec<String>;

    /// Whether all members know the option that [limits](batchkv_protocol::GroupOptions::value_bytes_max) returned values.
    fn has_return_limits(&self) -> bool;

    /// Asks the other members that this one reaches. Returns the first answer, or `None` if none has one in time.
    fn ask_members(&self, question: Vec<u8>) -> SendFuture<'_, Option<Vec<u8>>>;

    /// Sets the function that answers their questions.
    fn answer_members(&self, responder: Responder);
}
