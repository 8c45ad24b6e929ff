//! The event loop of a member: receives gossip, sends heartbeats, and executes the actions that `reconcile` computes.

use super::announcer::Announcer;
use super::catch_up::CatchUpMonitor;
use super::cluster_view::ClusterView;
use super::events::Events;
use super::member_disks::DiskDecisions;
use super::reconcile::{Action, DirectoryChange};
use super::service_reporter::ServiceReporter;
use super::shared::{EndReason, NodeShared};
use super::{directory_recovery, group_start, leader_transfer};
use crate::announcement::Announcement;
use crate::controller::MembershipStep;
use crate::directory::{Command, Directory, ServerRecord};
use crate::gossip::{GossipMessage, LeaderReport, LocalReplica};
use crate::incarnation;
use crate::mutex::Mutex;
use crate::ownership;
use crate::placement::ServerState;
use crate::service_report::ServiceReport;
use crate::state_machines::ProposalContext;
use batchkv_consensus::{ChangeError, GroupHandle, Role, StartError, StateMachine, Status};
use batchkv_journal::notice;
use batchkv_protocol::partition_map::Ownership;
#[cfg(feature = "simulation")]
use batchkv_simulation::mutant::{self, Mutant};
use batchkv_store::Exportable;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// Interval between heartbeats, and between reconciliations.
const HEARTBEAT_TIME: Duration = Duration::from_millis(100);
/// A server that was inactive for this long was suspended. It cannot tell which servers were silent meanwhile.
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// Timeout of one membership change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Represents the directory's group in the set of busy groups.
const DIRECTORY: u32 = u32::MAX;

/// The event loop of a member.
pub(super) struct EventLoop<E: Exportable, P: ProposalContext> {
    shared: Arc<NodeShared<E, P>>,
    last_reconciled: Duration,
    announcer: Announcer<E, P>,
    reporter: ServiceReporter<E, P>,
    catch_up: CatchUpMonitor,
    /// The version of the directory whose servers were last published.
    published_version: u64,
    /// Groups that an action is already running for.
    busy: Arc<Mutex<BTreeSet<u32>>>,
    /// Groups that this server has created, with their incarnations; it never creates them again.
    bootstrapped: BTreeSet<(u32, u64)>,
    /// Whether the server joined without data, as its first look at the directory shows.
    has_joined: Option<bool>,
    events: Events,
}

impl<E: Exportable, P: ProposalContext> EventLoop<E, P> {
    /// `bootstrapped`: groups that existed before this start, as in the field.
    pub(super) fn new(shared: Arc<NodeShared<E, P>>, bootstrapped: BTreeSet<(u32, u64)>) -> Self {
        Self {
            announcer: Announcer::new(Arc::clone(&shared)),
            reporter: ServiceReporter::new(Arc::clone(&shared)),
            catch_up: CatchUpMonitor::default(),
            shared,
            last_reconciled: Duration::ZERO,
            published_version: 0,
            busy: Arc::default(),
            bootstrapped,
            has_joined: None,
            events: Events::default(),
        }
    }

    pub(super) async fn run(mut self, mut messages: mpsc::Receiver<(u64, Bytes)>) {
        let mut heartbeat = interval(HEARTBEAT_TIME);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let shared = Arc::clone(&self.shared);
        let mut directory = shared.directory.clone();
        let mut fault = pin!(shared.consensus.disk_fault());
        loop {
            tokio::select! {
                biased;
                fault = &mut fault => return self.fail(disk_fault_reason(fault)),
                message = messages.recv() => match message {
                    Some((from, message)) => self.receive(from, &message),
                    None => return self.fail("consensus has ended".to_owned()),
                },
                _ = heartbeat.tick() => {
                    self.reconcile();
                    self.send_heartbeats();
                }
                () = shared.wake.notified() => {
                    self.reconcile();
                    self.send_heartbeats();
                }
                changed = directory.changed() => match changed {
                    Ok(()) => self.reconcile(),
                    Err(_) => {
                        // A disk failure ends the directory's group as well.
                        let fault = timeout(HEARTBEAT_TIME, &mut fault).await;
                        let ended = |_| "the directory's group has ended".to_owned();
                        return self.fail(fault.map_or_else(ended, disk_fault_reason));
                    }
                },
                () = shared.service.asked.notified() => {}
            }
            let outgoing = shared.service.questions.lock().take_messages(self.now());
            for (to, message) in outgoing {
                let _ended = shared.consensus.send_message(to, message);
            }
        }
    }

    fn now(&self) -> Duration {
        self.shared.started.elapsed()
    }

    fn fail(&self, reason: String) {
        self.shared
            .ended
            .send_replace(Some(EndReason::Lost(reason)));
    }

    /// This server is no longer a member. At its next start it must join as a new one.
    fn end(&self) {
        let shared = Arc::clone(&self.shared);
        let directory = shared.directory();
        let me = directory.server(shared.id);
        let ended = match me.is_some_and(|me| me.has_drained) {
            true => EndReason::Drained,
            false => shared.replaced(),
        };
        tokio::spawn(async move { shared.end_membership(ended).await });
    }

    fn receive(&mut self, from: u64, message: &[u8]) {
        let shared = &self.shared;
        if let Some(announcement) = Announcement::decode(message) {
            self.reporter.receive(from, ServiceReport::after(message));
            return self.announcer.receive(from, announcement);
        }
        if shared.service.questions.lock().receive(from, message) {
            return;
        }
        let Ok(message) = GossipMessage::decode(message) else {
            // The sender runs another version of the program. It is alive, and still leads its groups.
            return shared.peers.lock().hear_noise(from, self.now());
        };
        if message.are_dropped {
            if message.drops_member_of(self.directory_incarnation()) {
                self.end();
            }
            return;
        }
        if self.directory_incarnation() < message.directory_incarnation {
            self.follow(message.directory_incarnation);
        }
        match shared.directory().has_dropped(from) {
            true => self.notify_dropped_server(from),
            false => shared.peers.lock().receive(from, message, self.now()),
        }
    }

    /// The directory's incarnation that this server follows.
    fn directory_incarnation(&self) -> u64 {
        let group = self.shared.directory_group().group();
        incarnation::of_directory(group).unwrap_or(0)
    }

    /// Switches to a later incarnation of the directory.
    fn follow(&self, incarnation: u64) {
        if let Some(busy) = BusyGroup::begin(&self.busy, DIRECTORY) {
            let shared = Arc::clone(&self.shared);
            tokio::spawn(async move {
                if let Err(error) = directory_recovery::follow(&shared, incarnation).await {
                    notice!(
                        ERROR,
                        shared.notice,
                        "the directory was recreated, but this server cannot follow it: {error}"
                    );
                }
                drop(busy);
            });
        }
    }

    fn notify_dropped_server(&self, server: u64) {
        #[cfg(feature = "simulation")]
        if mutant::is(Mutant::DroppedInSilence) {
            return;
        }
        let message = GossipMessage {
            are_dropped: true,
            directory: self.shared.directory().version(),
            directory_incarnation: self.directory_incarnation(),
            ..GossipMessage::default()
        };
        // If consensus has ended, the loop ends too.
        let _ended = self
            .shared
            .consensus
            .send_message(server, message.encode().into());
    }

    /// Evaluates the current state, and starts the actions that are due.
    fn reconcile(&mut self) {
        let shared = Arc::clone(&self.shared);
        let (directory, now) = (shared.directory(), self.now());
        let pause = now.saturating_sub(self.last_reconciled);
        self.last_reconciled = now;
        let local = shared.local_replicas();
        shared.update_capacity(&directory, &local, now);
        self.announcer.set_clock(&directory, &local);
        let enabling = self.announcer.enable_updates(&directory);
        let directory_group = shared.directory_group().status();
        let groups = local
            .iter()
            .map(|(partition, local)| (*partition, &local.status));
        let led = { groups.chain([(DIRECTORY, &directory_group)]) }
            .filter(|(_, status)| status.role == Role::Leader);
        shared
            .elections
            .lock()
            .record(now, led.map(|(group, status)| (group, status.term)));
        let mut peers = shared.peers.lock();
        if pause > PAUSE_MIN {
            peers.ignore_pause(pause);
        }
        peers.track_servers(&directory, now);
        let cluster_view = ClusterView {
            me: shared.id,
            directory: &directory,
            peers: &peers,
            now,
            dead_after: shared.dead_after,
            groups: &local,
            directory_group: &directory_group,
            bootstrapped: &self.bootstrapped,
        };
        let (owners, may_serve) = (owners(&cluster_view), cluster_view.may_serve());
        let (actions, is_replaced) = (cluster_view.actions(), cluster_view.is_replaced());
        let has_joined = *self.has_joined.get_or_insert_with(|| {
            let me = directory.server(shared.id);
            me.is_some_and(|me| me.state == ServerState::Joining)
        });
        if !shared.is_ready.load(Ordering::Relaxed) && cluster_view.is_ready(has_joined) {
            shared.is_ready.store(true, Ordering::Relaxed);
        }
        let events = self.events.since_last_look(&cluster_view);
        let DiskDecisions {
            dispensable,
            shrunk,
        } = shared.disks.update(&cluster_view);
        self.reporter.own.waiting_snapshot = self.catch_up.update(&shared, &cluster_view, shrunk);
        self.reporter.update(&cluster_view);
        drop(peers);
        for event in events {
            if event.is_fault {
                notice!(WARN, shared.notice, "{}", event.text);
            } else {
                notice!(INFO, shared.notice, "{}", event.text);
            }
        }
        self.publish_ownership(&directory, &owners, may_serve);
        if shared.is_leaving.load(Ordering::Relaxed) {
            return;
        }
        if is_replaced || directory.has_dropped(shared.id) {
            return self.end();
        }
        let enabling = enabling.filter(|_| directory_group.role == Role::Leader);
        let handovers = dispensable
            .into_iter()
            .filter_map(|partition| leader_transfer::handover(&shared, partition));
        for action in handovers
            .chain(enabling.map(Action::Propose))
            .chain(actions)
        {
            self.begin(action, &directory, &local);
        }
    }

    /// Publishes the owners of partitions, and the servers' addresses if they have changed.
    fn publish_ownership(
        &mut self,
        directory: &Directory,
        owners: &[(u32, Ownership)],
        may_serve: bool,
    ) {
        let Some(listener) = self.shared.owners.get() else {
            return;
        };
        if directory.version() > self.published_version {
            self.published_version = directory.version();
            listener.servers(ownership::addresses(directory));
        }
        listener.offer(owners);
        let known: BTreeSet<u32> = owners.iter().map(|(partition, _)| *partition).collect();
        let server = directory.server(self.shared.id);
        let is_up = server.is_some_and(|server| server.state == ServerState::Up);
        let is_led = is_up && may_serve && known.len() == directory.partitions().len();
        // If the other servers are not running yet, their operator may wait for this one before starting them.
        if is_led || self.shared.is_ready.load(Ordering::Relaxed) {
            self.shared
                .is_serving
                .send_if_modified(|is_serving| !std::mem::replace(is_serving, true));
        }
    }

    /// Sends this server's state to all other servers.
    fn send_heartbeats(&self) {
        let announcement = [
            self.announcer.announcement().encode(),
            self.reporter.own.encode(),
        ];
        let announcement = Bytes::from(announcement.concat());
        let shared = &self.shared;
        let directory = shared.directory();
        let local = shared.local_replicas();
        let led = |(partition, local): (&u32, &LocalReplica)| LeaderReport::of(*partition, local);
        let is_stopped = |(_, local): &(&u32, &LocalReplica)| local.status.role == Role::Stopped;
        let message = GossipMessage {
            directory: directory.version(),
            directory_incarnation: self.directory_incarnation(),
            load: shared.load(),
            declines_leadership: shared.declines_leadership(),
            leader_reports: local.iter().filter_map(led).collect(),
            stopped: { local.iter() }
                .filter(is_stopped)
                .map(|(partition, _)| *partition)
                .collect(),
            transferred: self.transferred(),
            are_dropped: false,
        };
        let message = Bytes::from(message.encode());
        let peers = shared.peers.lock();
        let is_receiver = |other: &&ServerRecord| {
            let is_there = other.state != ServerState::Gone || peers.is_alive(other.id, self.now());
            other.id != shared.id && is_there
        };
        for other in directory.servers().iter().filter(is_receiver) {
            // If consensus has ended, the loop ends too.
            let _ended = shared
                .consensus
                .learn(other.id, &other.arrival.peer_address);
            for message in [&message, &announcement] {
                let _ended = shared.consensus.send_message(other.id, message.clone());
            }
        }
    }

    /// Partitions whose leadership an operator transferred away from this server, unless a third server leads them now.
    fn transferred(&self) -> Vec<(u32, u64)> {
        if self.shared.transferred.lock().is_empty() {
            return Vec::new();
        }
        let leaders = self.shared.with_view(|cluster_view| {
            let known = cluster_view.known_leaders().into_iter();
            known
                .map(|known| known.map(|known| known.leader))
                .collect::<Vec<_>>()
        });
        let mut transferred = self.shared.transferred.lock();
        transferred.retain(|partition, to| {
            let leader = leaders.get(*partition as usize).copied().flatten();
            leader.is_none_or(|leader| leader == *to || leader == self.shared.id)
        });
        { transferred.iter() }
            .map(|(partition, to)| (*partition, *to))
            .collect()
    }

    /// Starts an action, unless another one is running for the same group.
    fn begin(
        &mut self,
        action: Action,
        directory: &Arc<Directory>,
        local: &BTreeMap<u32, LocalReplica>,
    ) {
        let group = match &action {
            Action::Start(partition)
            | Action::Bootstrap(partition)
            | Action::ForceNewGroup(partition)
            | Action::Stop(partition) => *partition,
            Action::ChangeMembers(step) => step.partition(),
            Action::Propose(_) | Action::ChangeDirectoryMembers(_) => DIRECTORY,
        };
        let Some(busy) = BusyGroup::begin(&self.busy, group) else {
            return;
        };
        if let Action::Bootstrap(partition) | Action::ForceNewGroup(partition) = action {
            let wanted = &directory.partitions()[partition as usize];
            self.bootstrapped.insert((partition, wanted.incarnation));
        }
        let shared = Arc::clone(&self.shared);
        let (directory, local) = (Arc::clone(directory), local.get(&group).cloned());
        tokio::spawn(async move {
            let status = local.unwrap_or_default().status;
            execute(&shared, action, &directory, &status).await;
            drop(busy);
        });
    }
}

fn disk_fault_reason(fault: Result<String, StartError>) -> String {
    match fault {
        Ok(fault) => format!("its disk has failed: {fault}"),
        Err(_) => "consensus has ended".to_owned(),
    }
}

/// Marks a group as busy, so that its other actions wait.
struct BusyGroup(Arc<Mutex<BTreeSet<u32>>>, u32);

impl BusyGroup {
    fn begin(all: &Arc<Mutex<BTreeSet<u32>>>, group: u32) -> Option<Self> {
        let mut groups = all.lock();
        groups.insert(group).then(|| Self(Arc::clone(all), group))
    }
}

impl Drop for BusyGroup {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}

/// The owners of partitions, from the leaders' reports and from the leaders that the local members follow.
fn owners(cluster_view: &ClusterView<'_>) -> Vec<(u32, Ownership)> {
    let directory = cluster_view.directory;
    let reported = (0..).zip(cluster_view.known_leaders());
    let reported = reported.filter_map(|(partition, known)| {
        let known = known?;
        let known = ownership::ownership(directory, partition, known.leader, known.led.term)?;
        Some((partition, known))
    });
    let followed = { cluster_view.groups.iter() }.filter(|(partition, local)| {
        let wanted = directory.partitions().get(**partition as usize);
        wanted.is_some_and(|wanted| wanted.incarnation == local.incarnation)
    });
    let followed = followed.filter_map(|(partition, local)| {
        let leader = local.status.leader?;
        let known = ownership::ownership(directory, *partition, leader, local.status.term)?;
        Some((*partition, known))
    });
    reported.chain(followed).collect()
}

async fn execute<E: Exportable, P: ProposalContext>(
    shared: &Arc<NodeShared<E, P>>,
    action: Action,
    directory: &Directory,
    status: &Status,
) {
    let present = |partition: u32| {
        let wanted = directory.partitions().get(partition as usize);
        wanted.map_or(0, |wanted| wanted.incarnation)
    };
    match action {
        Action::Start(partition) => group_start::start(shared, partition, present(partition)).await,
        Action::ForceNewGroup(partition) => {
            group_start::force_new_group(shared, partition, present(partition)).await
        }
        Action::Bootstrap(partition) => report(
            shared,
            group_start::bootstrap(shared, directory, partition).await,
        ),
        Action::Stop(partition) => stop(shared, partition).await,
        Action::ChangeMembers(step) => {
            if let Some(group) = shared.groups.of(step.partition()) {
                report(
                    shared,
                    change_members(&group, step, directory, status).await,
                );
            }
        }
        Action::Propose(command) => propose(shared, &command).await,
        Action::ChangeDirectoryMembers(change) => {
            let group = &shared.directory_group();
            let changed = match change {
                DirectoryChange::Add { server, address } => {
                    group.add_learner(server, &address, CHANGE_TIMEOUT).await
                }
                DirectoryChange::Vote(voters) => group.set_voters(voters, CHANGE_TIMEOUT).await,
                DirectoryChange::Remove(server) => {
                    group.remove_learner(server, CHANGE_TIMEOUT).await
                }
                DirectoryChange::Lead(server) => group.transfer(server, CHANGE_TIMEOUT).await,
            };
            report(shared, changed);
        }
    }
}

/// Reports a change that is refused or takes too long. Failed changes are retried by later reconciliations, if they are still needed.
fn report<E: Exportable, P: ProposalContext>(
    shared: &NodeShared<E, P>,
    changed: Result<(), ChangeError>,
) {
    match changed {
        Err(ChangeError::NotAllowed(reason)) => notice!(
            WARN,
            shared.notice,
            "a change of a group's members is not allowed: {reason}"
        ),
        Err(ChangeError::TimedOut) => notice!(
            WARN,
            shared.notice,
            "a change of a group's members or leader has timed out, and is repeated; `batchkv-admin status` shows the replicas that lag"
        ),
        _ => {}
    }
}

async fn stop<E: Exportable, P: ProposalContext>(shared: &Arc<NodeShared<E, P>>, partition: u32) {
    let Some(incarnation) = shared.groups.with(partition, |running| running.incarnation) else {
        return;
    };
    shared.note_replicas();
    shared.groups.set(partition, None);
    if let Err(error) = shared
        .save_identity(|me| me.leave(partition, incarnation))
        .await
    {
        return notice!(
            ERROR,
            shared.notice,
            "partition {partition} stays on the disk: {error}"
        );
    }
    let group = incarnation::group(partition, incarnation);
    if shared.consensus.stop_group(group).await.is_ok() {
        let (engine, slot) = (Arc::clone(&shared.engine), shared.slots.of(partition));
        // This runs after the entries that the worker still had to apply.
        let _ended = shared
            .workers
            .run(partition, move || engine.clear(slot))
            .await;
    }
}

async fn propose<E: Exportable, P: ProposalContext>(
    shared: &Arc<NodeShared<E, P>>,
    command: &Command,
) {
    let proposed = shared
        .directory_group()
        .propose(command.encode().into(), ());
    if let Ok(Err(refusal)) = proposed.await {
        notice!(
            WARN,
            shared.notice,
            "the directory refuses {command:?}: {refusal}"
        );
    }
}

/// Executes the next membership change of a group that this server leads; `status` is the group's.
async fn change_members<S: StateMachine>(
    group: &GroupHandle<S>,
    step: MembershipStep,
    directory: &Directory,
    status: &Status,
) -> Result<(), ChangeError> {
    let mut voters: BTreeSet<u64> = status.voters().collect();
    match step {
        MembershipStep::AddLearner { server, .. } => {
            let Some(server) = directory.server(server) else {
                return Ok(());
            };
            let address = &server.arrival.peer_address;
            group.add_learner(server.id, address, CHANGE_TIMEOUT).await
        }
        MembershipStep::Promote {
            server, instead_of, ..
        } => {
            voters.insert(server);
            instead_of.map(|leaving| voters.remove(&leaving));
            group.set_voters(voters, CHANGE_TIMEOUT).await
        }
        MembershipStep::RemoveVoter { server, .. } => {
            voters.remove(&server);
            group.set_voters(voters, CHANGE_TIMEOUT).await
        }
        MembershipStep::RemoveLearner { server, .. } => {
            group.remove_learner(server, CHANGE_TIMEOUT).await
        }
        MembershipStep::Lead { to, .. } => group.transfer(to, CHANGE_TIMEOUT).await,
    }
}
