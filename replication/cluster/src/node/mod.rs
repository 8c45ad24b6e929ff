//! A server as a member of its cluster: connects the directory, the groups, placement and gossip.
//!
//! ```text
//!  the directory ----> wanted state        --.
//!  gossip -----------> remote leaders      --+--> actions: start, bootstrap or stop a group; the next membership change of a
//!  local groups -----> actual state        --'             group led here; a change of the directory, by its leader
//!                           |
//!                           '----> ownership: each partition's leader, for the server's map and its clients
//! ```
//!
//! [`reconcile`] decides on the actions, and is a pure function. [`peer_liveness`] stores the gossip received from
//! other servers. [`Node`] has the clock, the threads and the connections.
//!
//! | job | modules |
//! |---|---|
//! | become a member | `start`, `settings`, `restore`, `join`, `own_name` |
//! | find and add other servers | `discovery`, `forward_limit`, `admission`, `member_durability` |
//! | decide, without I/O | `cluster_view`, [`reconcile`], `directory_voters`, `readiness`, `unsafe_recovery` |
//! | act | `event_loop`, `group_start`, `directory_recovery`, on the state in `shared` |
//! | admit puts and snapshots | `member_memory`, `member_disks`, `voter_lags`, `catch_up` |
//! | bound remembered outcomes | `outcome_release` |
//! | agree on time and features | `announcer`, `member_clocks`, `update_gate` |
//! | serve Redis' Sentinel mode and `INFO` | `service_reporter`, `availability`, `service_facts`, `questions` |
//! | answer operators | `admin`, `status`, `backup`, `consistency_check` |
//! | stop | `drain`, `leader_transfer` |

mod admin;
mod admission;
mod announcer;
mod availability;
mod backup;
mod backup_snapshots;
mod catch_up;
mod cluster_view;
mod consistency_check;
mod copy_options;
mod directory_recovery;
mod directory_voters;
mod discovery;
mod drain;
mod election_rate;
mod event_loop;
pub mod events;
mod forward_limit;
mod group_start;
pub mod identity;
mod join;
mod leader_transfer;
mod local_groups;
mod member_clocks;
mod member_disks;
mod member_durability;
mod member_logins;
mod member_memory;
mod outcome_release;
mod own_name;
pub mod peer_liveness;
mod questions;
mod readiness;
pub mod reconcile;
mod restore;
mod service_facts;
mod service_reporter;
mod settings;
mod shared;
mod start;
mod start_error;
mod status;
#[cfg_attr(feature = "simulation", path = "system_simulation.rs")]
mod system;
mod unsafe_recovery;
mod update_gate;
mod voter_lags;

pub use self::consistency_check::COUNT_ONLY;
pub use self::join::requests::ask_members;
pub use self::local_groups::{LocalGroup, LocalGroups, PartitionGroup};
pub use self::member_disks::MemberDisks;
pub use self::member_memory::MemberMemory;
pub use self::service_facts::ServiceFacts;
pub use self::settings::{JoinMode, NodeSettings};
pub use self::shared::{EndReason, OwnershipListener};
pub use self::start_error::StartError;
pub use crate::cluster_clock::ClusterClock;
pub use crate::gossip::LocalReplica;

use self::shared::NodeShared;
use crate::gossip::Load;
use crate::ownership;
use crate::state_machines::{PartitionSlots, ProposalContext};
use batchkv_consensus::ReadPoller;
use batchkv_protocol::join::Intent;
use batchkv_protocol::{JoinAnswer, JoinRequest, PartitionMap, ServerAddress};
use batchkv_store::Exportable;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::task::JoinHandle;

/// A member of a cluster. `P` is the context that is attached to a proposal, see [`ProposalContext`].
pub struct Node<E: Exportable, P: ProposalContext> {
    shared: Arc<NodeShared<E, P>>,
    running: JoinHandle<()>,
    is_durable: bool,
}

impl<E: Exportable, P: ProposalContext> Node<E, P> {
    /// Becomes a member, however long that takes, and then runs as a task of the current runtime. `engine` creates the
    /// store for the given number of partitions. Only the node may write to the store.
    ///
    /// # Errors
    /// When the server can never become a member.
    pub async fn start(
        settings: NodeSettings,
        engine: impl Fn(u32) -> E + Send + 'static,
    ) -> Result<Self, StartError> {
        let is_durable = settings.durability.is_some();
        let (shared, running) = start::start(settings, engine).await?;
        Ok(Self {
            shared,
            running,
            is_durable,
        })
    }

    /// Whether the server has a data directory.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        self.is_durable
    }

    /// The server's node id; it may have another one after a restart.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.shared.id
    }

    /// The number of this server in partition maps, and the map that the directory wants.
    ///
    /// # Errors
    /// When the directory no longer knows this server.
    pub fn first_map(&self) -> Result<(u32, PartitionMap), StartError> {
        let directory = self.shared.directory();
        let server = directory.server(self.shared.id);
        let lost = || StartError::Directory("it has dropped this server".to_owned());
        let index = server.ok_or_else(lost)?.index;
        Ok((index, ownership::wanted(&directory).ok_or_else(lost)?))
    }

    /// The addresses of the cluster's servers.
    #[must_use]
    pub fn servers(&self) -> Vec<ServerAddress> {
        ownership::addresses(&self.shared.directory())
    }

    /// Registers `owners`, which from now on receives the owners of partitions. Call it once.
    pub fn set_ownership_listener(&self, owners: Arc<dyn OwnershipListener>) {
        let _already_set = self.shared.owners.set(owners);
        self.shared.wake.notify_one();
    }

    /// Sets the server's load, which gossip reports to other servers.
    pub fn set_load(&self, load: Load) {
        *self.shared.load.lock() = load;
    }

    /// The store.
    #[must_use]
    pub fn engine(&self) -> &Arc<E> {
        &self.shared.engine
    }

    /// The location of each partition in the store.
    #[must_use]
    pub fn slots(&self) -> &Arc<PartitionSlots> {
        &self.shared.slots
    }

    /// The free space on the members' disks.
    #[must_use]
    pub fn disks(&self) -> &Arc<MemberDisks> {
        &self.shared.disks
    }

    /// The ids of the live servers whose disks are full, as far as this server knows.
    #[must_use]
    pub fn full_disks(&self) -> Vec<u64> {
        Vec::from_iter(self.shared.disks.full_servers(self.shared.id))
    }

    /// The cluster's id.
    #[must_use]
    pub fn cluster(&self) -> u128 {
        self.shared.identity.lock().cluster
    }

    /// The time for deadlines.
    #[must_use]
    pub fn clock(&self) -> &Arc<ClusterClock> {
        &self.shared.clock
    }

    /// The partition of each snapshot that this member has begun to receive.
    #[cfg(feature = "simulation")]
    #[must_use]
    pub fn snapshot_partitions(&self) -> Vec<u32> {
        self.shared
            .import_resources
            .snapshot_partitions
            .lock()
            .clone()
    }

    /// The memory that puts may still take.
    #[must_use]
    pub fn member_memory(&self) -> &Arc<MemberMemory<E>> {
        &self.shared.member_memory
    }

    /// The facts for a Redis port.
    #[must_use]
    pub fn service(&self) -> &Arc<ServiceFacts> {
        &self.shared.service
    }

    /// The ids of the servers whose memory is full, as far as this server knows.
    #[must_use]
    pub fn full_servers(&self) -> Vec<u64> {
        self.shared.member_memory.full_servers(self.shared.id)
    }

    /// Gets read indexes for many partitions at once.
    #[must_use]
    pub fn poller(&self) -> ReadPoller {
        self.shared.consensus.poller().clone()
    }

    /// The groups that run here.
    #[must_use]
    pub fn groups(&self) -> &Arc<LocalGroups<E, P>> {
        &self.shared.groups
    }

    /// Completes once the server can usefully answer any client: every partition has a known leader.
    pub async fn ready(&self) {
        let mut is_serving = self.shared.is_serving.subscribe();
        let _never_dropped = is_serving.wait_for(|is_serving| *is_serving).await;
    }

    /// Whether the server has caught up with all partitions that it holds since its start, or has received their
    /// copies, and its name leads to it. Another server may then be stopped. It stays true, whatever happens to others,
    /// until this server is asked to end, or steps aside with a full disk.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.shared.is_ready.load(Ordering::Relaxed) && !self.shared.declines_clients()
    }

    /// Completes when the server is no longer a member; returns the reason.
    pub async fn ended(&self) -> EndReason {
        let mut ended = self.shared.ended.subscribe();
        loop {
            if let Some(ended) = ended.borrow_and_update().clone() {
                return ended;
            }
            // The sender lives as long as the server.
            let _changed = ended.changed().await;
        }
    }

    /// Adds a new server to the cluster, or tells it which server can.
    pub async fn join(&self, request: JoinRequest) -> JoinAnswer {
        // A member of another cluster may ask here because this server has taken over a former peer's address.
        // That member must hear that this is another cluster, not that its users differ from ours.
        let own_cluster = self.shared.directory().cluster();
        let is_foreign = matches!(request.intent, Intent::Return { cluster, .. } if Some(cluster) != own_cluster);
        let own_logins = member_logins::policy(&self.shared.access);
        if !is_foreign && let Some(refusal) = member_logins::refusal(own_logins, request.logins) {
            return refusal;
        }
        match request.intent {
            Intent::Join | Intent::Found => admission::answer(&self.shared, request).await,
            Intent::Return { cluster, server } => {
                discovery::answer(&self.shared, (cluster, server), &request).await
            }
        }
    }
}

impl<E: Exportable, P: ProposalContext> Drop for Node<E, P> {
    fn drop(&mut self) {
        self.running.abort();
    }
}

impl<E: Exportable, P: ProposalContext> std::fmt::Debug for Node<E, P> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "server {}", self.shared.id)
    }
}
