//! The start of a member: restores its data, joins the cluster, starts its groups, and spawns its tasks.

use super::backup_snapshots::Snapshots;
use super::event_loop::EventLoop;
use super::identity::Identity;
use super::join::driver::Joiner;
use super::local_groups::LocalGroups;
use super::member_disks::MemberDisks;
use super::member_durability::MemberDurability;
use super::member_memory::MemberMemory;
use super::peer_liveness::PeerLiveness;
use super::restore::{EngineFactory, RestoredServer, RestoredStore};
use super::settings::NodeSettings;
use super::shared::NodeShared;
use super::start_error::StartError;
use super::{copy_options, directory_recovery, discovery, group_start, own_name, system};
use crate::cluster_clock::ClusterClock;
use crate::mutex::Mutex;
use crate::state_machines::{DirectoryMachine, ImportResources, ProposalContext, Workers};
use batchkv_consensus::{DiskState, GroupHandle, Node as Consensus, RecoveredJournal};
use batchkv_store::Exportable;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Received messages of other servers that may wait to be processed.
const MESSAGES_MAX: usize = 256;

/// Becomes a member. Returns its state, and the task of its event loop.
pub(super) async fn start<E: Exportable, P: ProposalContext>(
    settings: NodeSettings,
    engine: impl EngineFactory<E>,
) -> Result<(Arc<NodeShared<E, P>>, JoinHandle<()>), StartError> {
    let mut restored = restore(engine, &settings).await?;
    let joiner = Joiner::run(&settings, &mut restored).await?;
    let has_returned = restored.identity.is_some();
    let mut identity = joiner.identity(restored.identity);
    let durability = MemberDurability::new(identity.server, settings.durability_level());
    let eviction = settings.eviction_scope();
    let (access, notice) = (&settings.access, &settings.notice);
    let mut peers = PeerLiveness::default();
    peers.cofounders = joiner.cofounders;
    let has_met = Arc::clone(&peers.has_met_other_version);
    let consensus = system::start_consensus(&identity, settings.peers, access, notice, has_met)?;
    for (server, address) in &joiner.peers {
        consensus.learn(*server, address)?;
    }
    consensus.set_snapshot_rules(copy_options::rules(settings.move_bytes_per_second, notice))?;
    let (groups, disk_state) = recover(&consensus, restored.journal, &identity).await?;
    if let Some(max_bytes) = settings.max_memory_bytes {
        consensus.limit_logs(system::log_pool_bytes(max_bytes))?;
    }
    let (messages_sender, messages) = mpsc::channel(MESSAGES_MAX);
    consensus.receive_messages(messages_sender)?;
    let (machine, mut directory) = DirectoryMachine::new(restored.directory);
    let directory_receiver = machine.place();
    let directory_group = start_directory(&consensus, machine, &groups, &joiner).await?;
    let partitions = joiner.wait_for_directory(&mut directory).await?;
    let empty_store = || RestoredStore::new(&restored.new_engine, partitions as u32);
    let mut store = restored.store.unwrap_or_else(empty_store);
    let feature_level = directory.borrow().feature_level();
    if identity.partitions == 0 {
        identity.partitions = partitions as u32;
        consensus.save_metadata(identity.encode().into()).await?;
    }
    let replicas = store.take_replicas();
    let member_memory = Arc::new(MemberMemory::new(
        Arc::clone(&store.engine),
        partitions,
        settings.max_memory_bytes,
    ));
    let disk = settings.durability.is_some().then(|| disk_state.clone());
    let shared = Arc::new(NodeShared {
        id: identity.server,
        peer_address: settings.peer_address,
        access: settings.access,
        consensus,
        directory_group: Mutex::new(directory_group),
        directory,
        directory_receiver,
        identity: Mutex::new(identity),
        import_resources: Arc::new(ImportResources::new(
            Arc::clone(&member_memory.imports),
            settings.container,
            disk,
        )),
        member_memory,
        service: Arc::default(),
        clock: Arc::new(ClusterClock::new(feature_level)),
        wall_clock: system::WallClock::of(settings.machine),
        engine: store.engine,
        slots: store.slots,
        workers: Arc::new(Workers::start(settings.workers)?),
        groups: Arc::new(LocalGroups::new(partitions)),
        peers: Mutex::new(peers),
        started: Instant::now(),
        load: Mutex::default(),
        elections: Mutex::default(),
        owners: OnceLock::new(),
        dead_after: settings.dead_after,
        notice: settings.notice,
        is_ending: AtomicBool::new(false),
        is_leaving: AtomicBool::new(false),
        awaits_name: AtomicBool::new(false),
        disks: Arc::new(MemberDisks::new(disk_state)),
        durability: Mutex::new(durability),
        eviction,
        snapshots: Snapshots::new(settings.move_bytes_per_second),
        transferred: Mutex::default(),
        other_clusters: Mutex::default(),
        forward_limit: Mutex::default(),
        wake: Notify::new(),
        is_serving: watch::Sender::new(false),
        has_had_replica: AtomicBool::new(has_returned),
        is_ready: AtomicBool::new(false),
        ended: watch::Sender::new(None),
    });
    start_discovery(&shared, &joiner, has_returned);
    let bootstrapped = group_start::restart_groups(&shared, groups, replicas).await;
    let running = tokio::spawn(EventLoop::new(Arc::clone(&shared), bootstrapped).run(messages));
    Ok((shared, running))
}

/// Starts the tasks by which this member and the others find each other.
fn start_discovery<E: Exportable, P: ProposalContext>(
    shared: &Arc<NodeShared<E, P>>,
    joiner: &Joiner,
    has_returned: bool,
) {
    if has_returned {
        own_name::start(shared, joiner.joined.cluster, joiner.return_request());
    }
    discovery::start(shared, joiner.seeds.clone(), joiner.return_request());
}

/// Reads the server's data directory, if it has one.
async fn restore<E: Exportable, F: EngineFactory<E>>(
    engine: F,
    settings: &NodeSettings,
) -> Result<RestoredServer<E, F>, StartError> {
    match &settings.durability {
        Some(durability) => system::read(engine, durability.clone()).await,
        None => Ok(RestoredServer::empty(engine)),
    }
}

/// Continues with the server's journal, if it has one, and saves its identity. Returns its groups, each with whether it was
/// bootstrapped, and the state of the disk.
async fn recover(
    consensus: &Consensus,
    journal: Option<RecoveredJournal>,
    identity: &Identity,
) -> Result<(Vec<(u32, bool)>, Arc<DiskState>), StartError> {
    let mut recovered = Default::default();
    if let Some(journal) = journal {
        recovered = (journal.groups().collect(), journal.disk_state());
        consensus.recover(journal).await?;
    }
    consensus.save_metadata(identity.encode().into()).await?;
    Ok(recovered)
}

/// Starts the directory's group here, and creates the cluster if this server founds one.
async fn start_directory(
    consensus: &Consensus,
    machine: DirectoryMachine,
    groups: &[(u32, bool)],
    joiner: &Joiner,
) -> Result<GroupHandle<DirectoryMachine>, StartError> {
    let group = directory_recovery::directory_group(groups, joiner.joined.directory);
    let started = consensus.start_group(group, system::config(), move || machine);
    let group = started.await?;
    joiner.bootstrap(&group).await?;
    Ok(group)
}
