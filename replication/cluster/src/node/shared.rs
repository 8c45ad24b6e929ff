//! The state of a running member, which its event loop, its tasks and the holders of the node share.

use super::backup_snapshots::Snapshots;
use super::cluster_view::ClusterView;
use super::election_rate::ElectionRate;
use super::forward_limit::ForwardLimit;
use super::identity::Identity;
use super::local_groups::LocalGroups;
use super::member_disks::MemberDisks;
use super::member_durability::MemberDurability;
use super::member_memory::MemberMemory;
use super::peer_liveness::PeerLiveness;
use super::service_facts::ServiceFacts;
use super::settings::Notice;
use super::system::WallClock;
use crate::cluster_clock::ClusterClock;
use crate::directory::Directory;
use crate::gossip::{Load, LocalReplica};
use crate::mutex::Mutex;
use crate::state_machines::{
    DirectoryMachine, DirectoryReceiver, ImportResources, PartitionSlots, ProposalContext, Workers,
};
use batchkv_consensus::{GroupHandle, Node as Consensus};
use batchkv_protocol::partition_map::Ownership;
use batchkv_protocol::{EvictionScope, ServerAddress};
use batchkv_security::AccessControl;
use batchkv_store::Exportable;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The reason given to a server that was presumed dead and replaced.
const REPLACED: &str = "the cluster took this server for dead while it was silent, and has replaced its replicas: \
                                   start it again, and it joins as a new server";

/// Why a server is no longer a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EndReason {
    /// An operator drained it, and other servers hold all of its data.
    Drained,
    /// The cluster has dropped it before it had a replica. No data is lost, so it may join again at once.
    DroppedWhileJoining,
    /// It can no longer be a member under its id, for this reason.
    Lost(String),
}

/// Receives the owners of partitions. The methods must not block.
pub trait OwnershipListener: Send + Sync {
    /// The known leaders of partitions. An epoch that is not higher than the known one changes nothing.
    fn offer(&self, contact: &[(u32, Ownership)]);
    /// The servers of the cluster have changed.
    fn servers(&self, servers: Vec<ServerAddress>);
}

/// State shared by the node's event loop and all holders of the node.
pub(super) struct NodeShared<E: Exportable, P: ProposalContext> {
    pub(super) id: u64,
    pub(super) peer_address: String,
    pub(super) access: AccessControl,
    pub(super) consensus: Consensus,
    /// The group of the directory's present incarnation.
    pub(super) directory_group: Mutex<GroupHandle<DirectoryMachine>>,
    pub(super) directory: watch::Receiver<Arc<Directory>>,
    pub(super) directory_receiver: DirectoryReceiver,
    /// As stored on disk, if the server is durable.
    pub(super) identity: Mutex<Identity>,
    pub(super) engine: Arc<E>,
    pub(super) member_memory: Arc<MemberMemory<E>>,
    pub(super) import_resources: Arc<ImportResources>,
    pub(super) service: Arc<ServiceFacts>,
    pub(super) clock: Arc<ClusterClock>,
    pub(super) wall_clock: WallClock,
    pub(super) slots: Arc<PartitionSlots>,
    pub(super) workers: Arc<Workers>,
    pub(super) groups: Arc<LocalGroups<E, P>>,
    pub(super) peers: Mutex<PeerLiveness>,
    /// Start of the clock that `ClusterView` uses.
    pub(super) started: Instant,
    /// The server's own load, as reported by the server.
    pub(super) load: Mutex<Load>,
    pub(super) elections: Mutex<ElectionRate>,
    pub(super) owners: OnceLock<Arc<dyn OwnershipListener>>,
    pub(super) dead_after: Duration,
    pub(super) notice: Notice,
    /// The server was asked to end. It still takes actions until it transfers leadership.
    pub(super) is_ending: AtomicBool,
    /// The server transfers leadership, and takes no other action any more.
    pub(super) is_leaving: AtomicBool,
    /// Clients may not find the server yet, see [`own_name`](super::own_name).
    pub(super) awaits_name: AtomicBool,
    pub(super) disks: Arc<MemberDisks>,
    pub(super) durability: Mutex<MemberDurability>,
    pub(super) eviction: EvictionScope,
    /// Snapshots that operators read.
    pub(super) snapshots: Snapshots,
    /// Partitions whose leadership an operator transferred away from this server, with the new leaders.
    pub(super) transferred: Mutex<BTreeMap<u32, u64>>,
    /// Servers of other clusters, by the addresses where this one looked for its own.
    pub(super) other_clusters: Mutex<BTreeMap<String, u128>>,
    pub(super) forward_limit: Mutex<ForwardLimit>,
    /// Triggers an immediate reconciliation.
    pub(super) wake: Notify,
    /// Whether the server can usefully answer any client.
    pub(super) is_serving: watch::Sender<bool>,
    /// Whether this process has returned with data, or has got some.
    pub(super) has_had_replica: AtomicBool,
    /// See [`Node::is_ready`].
    pub(super) is_ready: AtomicBool,
    pub(super) ended: watch::Sender<Option<EndReason>>,
}

impl<E: Exportable, P: ProposalContext> NodeShared<E, P> {
    pub(super) fn directory_group(&self) -> GroupHandle<DirectoryMachine> {
        self.directory_group.lock().clone()
    }

    pub(super) fn declines_leadership(&self) -> bool {
        self.declines_clients() || self.disks.is_full()
    }

    /// Whether the server steps aside, is about to end, or clients may not find it yet.
    pub(super) fn declines_clients(&self) -> bool {
        self.disks.steps_aside()
            || self.is_ending.load(Ordering::Relaxed)
            || self.awaits_name.load(Ordering::Relaxed)
    }

    pub(super) fn directory(&self) -> Arc<Directory> {
        Arc::clone(&self.directory.borrow())
    }

    /// Brings the limits of memory and disk up to date with the `local` replicas.
    pub(super) fn update_capacity(
        &self,
        directory: &Directory,
        local: &BTreeMap<u32, LocalReplica>,
        now: Duration,
    ) {
        self.member_memory.imports.settle(now);
        self.member_memory.update(directory, local, now);
        self.expect_checkpoint(local);
    }

    /// Tells the journal the disk space to keep for the next checkpoint, and for a snapshot of the largest `local` replica.
    /// A checkpoint logs the writes to a partition while it copies it. The snapshot's space also covers those.
    fn expect_checkpoint(&self, local: &BTreeMap<u32, LocalReplica>) {
        let record_bytes = self.member_memory.imports.record_bytes(&*self.engine);
        self.disks.own.expect_checkpoint(record_bytes);
        let largest_bytes = local.values().map(|replica| replica.bytes).max();
        self.disks
            .own
            .expect_snapshot(largest_bytes.unwrap_or(record_bytes));
    }

    /// This server's load.
    pub(super) fn load(&self) -> Load {
        Load {
            elections: self.elections.lock().last_minute(),
            copies: self.groups.copies(),
            ..*self.load.lock()
        }
    }

    /// Changes the identity that the server loads at its next start. Returns when it is durable, if the server has a
    /// disk.
    pub(super) async fn save_identity(
        &self,
        change: impl FnOnce(&mut Identity),
    ) -> Result<(), batchkv_consensus::StartError> {
        let message = {
            let mut identity = self.identity.lock();
            change(&mut identity);
            identity.encode()
        };
        self.consensus.save_metadata(message.into()).await
    }

    /// Updates `has_had_replica`. That must happen before a replica is deleted.
    pub(super) fn note_replicas(&self) {
        let has_replica = self
            .local_replicas()
            .values()
            .any(|it| it.status.applied > 0);
        self.has_had_replica
            .fetch_or(has_replica, Ordering::Relaxed);
    }

    /// The reason for the end of a server that the cluster has taken for dead.
    pub(super) fn replaced(&self) -> EndReason {
        self.note_replicas();
        if self.has_had_replica.load(Ordering::Relaxed) {
            EndReason::Lost(REPLACED.to_owned())
        } else {
            EndReason::DroppedWhileJoining
        }
    }

    /// Ends the membership for good: at its next start the server joins as a new one.
    pub(super) async fn end_membership(&self, reason: EndReason) {
        // If the disk has failed, this is not stored: the server is told the same at its next start.
        let _saved = self.save_identity(|me| me.is_replaced = true).await;
        self.ended.send_replace(Some(reason));
    }

    /// The groups that run here.
    pub(super) fn local_replicas(&self) -> BTreeMap<u32, LocalReplica> {
        let share = self.engine.live_bytes() as f64 / self.engine.usage().records.max(1) as f64;
        self.groups.local(|partition| {
            let records = self.engine.records(self.slots.of(partition));
            (records as f64 * share) as u64
        })
    }

    /// Calls `evaluate` with the current view, from outside the event loop.
    pub(super) fn with_view<T>(&self, evaluate: impl FnOnce(&ClusterView<'_>) -> T) -> T {
        let (directory, local) = (self.directory(), self.local_replicas());
        let directory_group = self.directory_group().status();
        evaluate(&ClusterView {
            me: self.id,
            directory: &directory,
            peers: &self.peers.lock(),
            now: self.started.elapsed(),
            dead_after: self.dead_after,
            groups: &local,
            directory_group: &directory_group,
            bootstrapped: &BTreeSet::new(),
        })
    }
}
