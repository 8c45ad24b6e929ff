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

mod admin;
mod backup;
mod bootstrap;
mod consistency_check;
mod copy_options;
mod directory_recovery;
mod directory_voters;
mod discovery;
mod drain;
mod election_rate;
mod event_loop;
pub mod events;
mod group_start;
pub mod identity;
mod join;
mod leader_transfer;
mod local_groups;
mod own_name;
pub mod peer_liveness;
mod prejoin_listener;
mod readiness;
pub mod reconcile;
mod restore;
mod start_error;
mod status;
#[cfg_attr(feature = "simulation", path = "system_simulation.rs")]
mod system;
mod unsafe_recovery;

pub use self::join::ask_members;
pub use self::local_groups::{LocalGroup, LocalGroups, LocalReplica, PartitionGroup};
pub use self::start_error::StartError;

use self::backup::Snapshots;
use self::bootstrap::{Introduction, bootstrap};
use self::election_rate::ElectionRate;
use self::event_loop::EventLoop;
use self::identity::Identity;
use self::peer_liveness::PeerLiveness;
use self::reconcile::ClusterView;
use self::restore::{RestoredServer, RestoredStore};
use crate::directory::Directory;
use crate::gossip::Load;
use crate::mutex::Mutex;
use crate::ownership;
use crate::state_machines::{
    DirectoryMachine, DirectoryReceiver, PartitionSlots, ProposalContext, Workers,
};
use batchkv_consensus::{GroupHandle, Node as Consensus, RecoveredJournal};
use batchkv_journal::Durability;
use batchkv_protocol::join::Intent;
use batchkv_protocol::partition_map::Ownership;
use batchkv_protocol::{JoinAnswer, JoinRequest, PartitionMap, ServerAddress};
use batchkv_security::AccessControl;
use batchkv_store::Exportable;
use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Received messages of other servers that may wait to be processed.
const MESSAGES_MAX: usize = 256;
/// Total time limit of a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// Settings of a server that is about to become a member.
pub struct NodeSettings {
    /// Address for clients, `host:port`. A name is not replaced by its IP address.
    pub address: String,
    /// Address for other servers, in the same form.
    pub peer_address: String,
    /// Listens for clients. Before the server is a member, it tells them so.
    pub clients: TcpListener,
    /// Listens for other servers.
    pub peers: TcpListener,
    /// Decides who may connect, and how this server connects to others.
    pub access: AccessControl,
    /// Equal for servers that fail together.
    pub machine: u64,
    /// How it becomes a member.
    pub entry: JoinMode,
    /// How long a server must be silent before its replicas are replaced.
    pub dead_after: Duration,
    /// Maximum rate at which this server copies partitions to others, in bytes a second; `None`: half of the free
    /// capacity.
    pub move_bytes_per_second: Option<u64>,
    /// Threads that apply entries.
    pub workers: usize,
    /// Durable storage of the server; `None`: the data is in memory only.
    pub durability: Option<Durability>,
    /// Called with messages for the operator.
    pub notice: Arc<dyn Fn(String) + Send + Sync>,
}

/// How a server becomes a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinMode {
    /// It creates a cluster.
    Bootstrap {
        /// Number of partitions, fixed for the cluster's life: a power of two.
        partitions: u32,
        /// Wanted replicas of each partition.
        replicas: u32,
    },
    /// It joins a cluster.
    Join {
        /// Client addresses of members, `host:port`; one reachable member is enough.
        seeds: Vec<String>,
    },
    /// It joins a cluster if a seed knows one. It creates one if every seed has answered that it knows none. Servers
    /// that are started in this way must name each other.
    BootstrapOrJoin {
        /// As for `Join`.
        seeds: Vec<String>,
        /// As for `Bootstrap`.
        partitions: u32,
        /// As for `Bootstrap`.
        replicas: u32,
    },
    /// It already is a member, according to its data directory.
    Rejoin,
}

/// Why a server is no longer a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EndReason {
    /// An operator drained it, and other servers hold all of its data.
    Drained,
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

/// A member of a cluster. `P` is the context that is attached to a proposal, see [`ProposalContext`].
pub struct Node<E: Exportable, P: ProposalContext> {
    shared: Arc<NodeShared<E, P>>,
    running: JoinHandle<()>,
}

/// State shared by the node's event loop and all holders of the node.
struct NodeShared<E: Exportable, P: ProposalContext> {
    id: u64,
    peer_address: String,
    access: AccessControl,
    consensus: Consensus,
    /// The group of the directory's present incarnation.
    directory_group: Mutex<GroupHandle<DirectoryMachine>>,
    directory: watch::Receiver<Arc<Directory>>,
    directory_place: DirectoryReceiver,
    /// As stored on disk, if the server is durable.
    identity: Mutex<Identity>,
    engine: Arc<E>,
    slots: Arc<PartitionSlots>,
    workers: Arc<Workers>,
    groups: Arc<LocalGroups<E, P>>,
    peers: Mutex<PeerLiveness>,
    /// Start of the clock that `ClusterView` uses.
    began: Instant,
    /// The server's own load, as reported by the server.
    load: Mutex<Load>,
    elections: Mutex<ElectionRate>,
    owners: OnceLock<Arc<dyn OwnershipListener>>,
    dead_after: Duration,
    notice: Arc<dyn Fn(String) + Send + Sync>,
    /// The server was asked to end. It still takes actions until it transfers leadership.
    is_ending: AtomicBool,
    /// The server transfers leadership, and takes no other action any more.
    is_leaving: AtomicBool,
    /// Clients may not find the server yet, see [`own_name`].
    awaits_name: AtomicBool,
    disk_is_full: Arc<AtomicBool>,
    /// Snapshots that operators read.
    snapshots: Snapshots,
    /// Partitions whose leadership an operator transferred away from this server, with the new leaders.
    transferred: Mutex<BTreeMap<u32, u64>>,
    /// Servers of other clusters, by the addresses where this one looked for its own.
    other_clusters: Mutex<BTreeMap<String, u128>>,
    /// Triggers an immediate reconciliation.
    wake: Notify,
    /// Whether the server can usefully answer any client.
    is_serving: watch::Sender<bool>,
    /// See [`Node::is_ready`].
    is_ready: AtomicBool,
    ended: watch::Sender<Option<EndReason>>,
}

impl<E: Exportable, P: ProposalContext> NodeShared<E, P> {
    fn directory_group(&self) -> GroupHandle<DirectoryMachine> {
        self.directory_group.lock().clone()
    }

    /// Whether the server is about to end, or clients may not find it yet.
    fn declines_leadership(&self) -> bool {
        self.is_ending.load(Ordering::Relaxed) || self.awaits_name.load(Ordering::Relaxed)
    }

    fn directory(&self) -> Arc<Directory> {
        Arc::clone(&self.directory.borrow())
    }

    /// This server's load.
    fn load(&self) -> Load {
        Load {
            elections: self.elections.lock().last_minute(),
            copies: self.groups.copies(),
            ..*self.load.lock()
        }
    }

    /// Changes the identity that the server loads at its next start. Returns when it is durable, if the server has a
    /// disk.
    async fn keep(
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

    /// The groups that run here.
    fn local(&self) -> BTreeMap<u32, LocalReplica> {
        let usage = self.engine.usage();
        let share = usage.memory_bytes as f64 / usage.records.max(1) as f64;
        self.groups.local(|partition| {
            let records = self.engine.records(self.slots.of(partition));
            (records as f64 * share) as u64
        })
    }

    /// Evaluates `look` on the current view, from outside the event loop.
    fn look<T>(&self, look: impl FnOnce(&ClusterView<'_>) -> T) -> T {
        let (directory, local) = (self.directory(), self.local());
        let directory_group = self.directory_group().status();
        look(&ClusterView {
            me: self.id,
            directory: &directory,
            peers: &self.peers.lock(),
            now: self.began.elapsed(),
            dead_after: self.dead_after,
            groups: &local,
            directory_group: &directory_group,
            bootstrapped: &BTreeSet::new(),
        })
    }
}

/// Continues with the journal that a server had, if it had one. Returns its groups, and whether each had members, and
/// the flag that tells whether the disk is full.
async fn recover(
    consensus: &Consensus,
    kept: Option<RecoveredJournal>,
) -> Result<(Vec<(u32, bool)>, Arc<AtomicBool>), StartError> {
    let Some(kept) = kept else {
        return Ok(Default::default());
    };
    let had = (kept.groups().collect(), kept.is_full());
    consensus.recover(kept).await?;
    Ok(had)
}

/// Starts the directory's group here, and creates the cluster if this server founds one.
async fn start_directory(
    consensus: &Consensus,
    machine: DirectoryMachine,
    had: &[(u32, bool)],
    introduced: &Introduction,
) -> Result<GroupHandle<DirectoryMachine>, StartError> {
    let group = directory_recovery::directory_group(had, introduced.directory);
    let started = consensus.start_group(group, system::config(), move || machine);
    let group = started.await?;
    bootstrap(&group, introduced).await?;
    Ok(group)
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
        let mut kept = match &settings.durability {
            Some(durability) => system::read(engine, durability.clone()).await?,
            None => RestoredServer::nothing(engine),
        };
        let introduced = bootstrap::enter(&settings, &mut kept).await?;
        let (access, notice) = (&settings.access, &settings.notice);
        let consensus = system::start_consensus(&introduced, settings.peers, access, notice)?;
        let rules = copy_options::rules(settings.move_bytes_per_second, &settings.notice);
        consensus.set_snapshot_rules(rules)?;
        let (had, disk_is_full) = recover(&consensus, kept.kept).await?;
        let has_returned = kept.identity.is_some();
        let mut identity = kept.identity.unwrap_or_else(|| introduced.identity());
        consensus.save_metadata(identity.encode().into()).await?;
        let (messages_sender, messages) = mpsc::channel(MESSAGES_MAX);
        consensus.receive_messages(messages_sender)?;
        let (machine, mut directory) = DirectoryMachine::new(kept.directory);
        let directory_place = machine.place();
        let directory_group = start_directory(&consensus, machine, &had, &introduced).await?;
        let partitions = introduced.partitions(&mut directory).await?;
        let (id, arrival) = (introduced.id, introduced.arrival);
        let mut store = kept
            .store
            .unwrap_or_else(|| RestoredStore::new(&kept.make, partitions as u32));
        if identity.partitions == 0 {
            identity.partitions = partitions as u32;
            consensus.save_metadata(identity.encode().into()).await?;
        }
        let replicas = store.take_replicas();
        let (cluster, server) = (identity.cluster, id);
        let me = arrival.request(Intent::Return { cluster, server });
        let shared = Arc::new(NodeShared {
            id,
            peer_address: arrival.peer_address,
            access: settings.access,
            consensus,
            directory_group: Mutex::new(directory_group),
            directory,
            directory_place,
            identity: Mutex::new(identity),
            engine: store.engine,
            slots: store.slots,
            workers: Arc::new(Workers::start(settings.workers)?),
            groups: Arc::new(LocalGroups::new(partitions)),
            peers: Mutex::default(),
            began: Instant::now(),
            load: Mutex::default(),
            elections: Mutex::default(),
            owners: OnceLock::new(),
            dead_after: settings.dead_after,
            notice: settings.notice,
            is_ending: AtomicBool::new(false),
            is_leaving: AtomicBool::new(false),
            awaits_name: AtomicBool::new(false),
            disk_is_full,
            snapshots: Snapshots::new(settings.move_bytes_per_second),
            transferred: Mutex::default(),
            other_clusters: Mutex::default(),
            wake: Notify::new(),
            is_serving: watch::Sender::new(false),
            is_ready: AtomicBool::new(false),
            ended: watch::Sender::new(None),
        });
        if has_returned {
            own_name::start(&shared, cluster, me.clone());
        }
        discovery::start(&shared, introduced.seeds, me);
        let bootstrapped = group_start::start_had(&shared, had, replicas).await;
        let running = tokio::spawn(EventLoop::new(Arc::clone(&shared), bootstrapped).run(messages));
        Ok(Self { shared, running })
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
        let _told_already = self.shared.owners.set(owners);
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

    /// Set while the server's disk is almost full.
    #[must_use]
    pub fn disk_is_full(&self) -> &Arc<AtomicBool> {
        &self.shared.disk_is_full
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
    /// until this server is asked to end.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.shared.is_ready.load(Ordering::Relaxed) && !self.shared.declines_leadership()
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
        bootstrap::answer(&self.shared, request).await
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
