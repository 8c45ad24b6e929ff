//! Simulates the decisions of whole clusters, without threads. Heartbeats are lost for up to some seconds, and servers
//! die, join and drain. Some servers are heard by no other server and presumed dead. In the end, every partition must
//! be in its place.

use batchkv_cluster::Directory;
use batchkv_cluster::controller::MembershipStep;
use batchkv_cluster::directory::{Command, CommandResult, ServerDescription};
use batchkv_cluster::gossip::{GossipMessage, LeaderReport};
use batchkv_cluster::node::LocalReplica;
use batchkv_cluster::node::peer_liveness::PeerLiveness;
use batchkv_cluster::node::reconcile::{Action, ClusterView, DirectoryChange};
use batchkv_cluster::placement::ServerState;
use batchkv_consensus::Role;
use proptest::prelude::{ProptestConfig, proptest};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

mod event;

use crate::simulated_group::Group;
use event::{Event, event, event_or_silence};

const PARTITIONS: u32 = 4;
const BEAT: Duration = Duration::from_millis(100);
const DEAD_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
struct Server {
    peers: PeerLiveness,
    runs: BTreeSet<u32>,
    bootstrapped: BTreeSet<(u32, u64)>,
    directory: Directory,
}

/// Lets `calm` servers join before the first event.
fn check(replicas: u32, calm: usize, events: &[Event]) {
    let mut world = TestCluster::new(replicas);
    for _ in 0..calm {
        world.join();
        world.settle();
    }
    for event in events {
        world.event(event);
    }
    world.settle();
}

struct TestCluster {
    now: Duration,
    directory: Directory,
    directory_group: Group,
    groups: BTreeMap<u32, Group>,
    alive: BTreeMap<u64, Server>,
    muted: BTreeSet<u64>,
    joined: u64,
    /// Whether all servers hear each other.
    is_settling: bool,
}

impl TestCluster {
    fn new(replicas: u32) -> Self {
        let mut world = Self {
            now: Duration::ZERO,
            directory: Directory::default(),
            directory_group: Group::default(),
            groups: BTreeMap::new(),
            alive: BTreeMap::new(),
            muted: BTreeSet::new(),
            joined: 0,
            is_settling: false,
        };
        let server = world.arrival();
        let bootstrap = Command::Bootstrap {
            cluster: 7,
            partitions: PARTITIONS,
            replicas,
            server,
        };
        world.directory.apply(bootstrap).unwrap();
        world.alive.insert(1, Server::default());
        world.directory_group.found(1);
        world
    }

    fn arrival(&mut self) -> ServerDescription {
        self.joined += 1;
        ServerDescription {
            token: self.joined.into(),
            address: format!("a:{}", self.joined),
            peer_address: format!("a:{}", self.joined),
            machine: self.joined,
        }
    }

    fn event(&mut self, event: &Event) {
        let pick = |at: usize| *self.alive.keys().nth(at % self.alive.len()).unwrap();
        match *event {
            Event::Reconcile(at, done) => {
                self.reconcile(pick(at), done);
            }
            Event::Beat(from, to) => self.heartbeat(pick(from), to),
            Event::Learn(who) => self.learn(who),
            Event::CatchUp => self.catch_up(),
            Event::Pass(millis) => {
                // All other live servers are heard, so none of them is silent long enough to be presumed dead.
                self.heartbeat_all();
                self.now += Duration::from_millis(millis);
            }
            Event::Kill(which) => self.kill(pick(which)),
            Event::Stop(at, which) => self.stop(pick(at), which),
            Event::Mute(which) => {
                self.muted.insert(pick(which));
            }
            Event::Unmute => self.muted.clear(),
            Event::Drain(which) => self.set_state(pick(which), ServerState::Draining),
            Event::Undrain(which) => self.set_state(pick(which), ServerState::Up),
            Event::Join if self.alive.len() < 6 => self.join(),
            Event::Join => {}
        }
    }

    fn all_groups(&mut self) -> impl Iterator<Item = &mut Group> {
        self.groups.values_mut().chain([&mut self.directory_group])
    }

    fn catch_up(&mut self) {
        self.directory_group.catch_up(self.alive.keys().copied());
        for (partition, group) in &mut self.groups {
            let runs = self
                .alive
                .iter()
                .filter(|(_, it)| it.runs.contains(partition));
            group.catch_up(runs.map(|(id, _)| *id));
        }
    }

    /// Kills a server, unless a group would lose the majority that has its data.
    fn kill(&mut self, server: u64) {
        let killed = self.alive.remove(&server).unwrap();
        let alive = std::mem::take(&mut self.alive);
        let is_fatal =
            alive.is_empty() || self.all_groups().any(|group| !group.has_majority(&alive));
        // A server that creates a group is its only member for a moment, and must not die during that time.
        let bootstraps = |wanted: &batchkv_cluster::directory::PartitionTarget| {
            wanted.bootstrap_server == server
        };
        let unfounded = self
            .directory
            .partitions()
            .iter()
            .filter(|wanted| bootstraps(wanted))
            .count();
        let bootstrapped = self
            .groups
            .values()
            .filter(|group| !group.voters.is_empty())
            .count();
        self.alive = alive;
        if is_fatal || (unfounded > 0 && bootstrapped < PARTITIONS as usize) {
            self.alive.insert(server, killed);
            return;
        }
        self.elect(server as usize);
    }

    fn stop(&mut self, server: u64, which: usize) {
        let runs = &self.alive[&server].runs;
        let partition = runs.iter().nth(which % runs.len().max(1));
        if let Some(group) = partition.and_then(|partition| self.groups.get_mut(partition)) {
            group.stop(server, &self.alive);
            self.elect(which);
        }
    }

    fn elect(&mut self, draw: usize) {
        let alive = std::mem::take(&mut self.alive);
        self.all_groups()
            .for_each(|group| group.elect(&alive, draw));
        self.alive = alive;
    }

    fn join(&mut self) {
        let server = self.arrival();
        let join = Command::Join {
            cluster: None,
            server,
        };
        let CommandResult::Joined { server, .. } = self.directory.apply(join).unwrap() else {
            panic!("not joined");
        };
        self.alive.insert(server, Server::default());
    }

    /// Changes a server's state; the directory refuses an impossible change.
    fn set_state(&mut self, server: u64, state: ServerState) {
        let _refused = self.directory.apply(Command::SetState { server, state });
    }

    fn learn(&mut self, who: u64) {
        let members = &self.directory_group;
        for (id, server) in &mut self.alive {
            let is_member = members.voters.contains(id) || members.learners.contains(id);
            if is_member && who >> (id % 64) & 1 == 1 {
                server.directory = self.directory.clone();
            }
        }
    }

    fn local(&self, at: u64) -> BTreeMap<u32, LocalReplica> {
        let runs = self.alive[&at].runs.iter();
        let local = |partition: &u32| {
            let group = self.groups.get(partition);
            let local = LocalReplica {
                status: group.map(|group| group.status(at)).unwrap_or_default(),
                ..LocalReplica::default()
            };
            (*partition, local)
        };
        runs.map(local).collect()
    }

    fn heartbeat(&mut self, from: u64, to: u64) {
        if self.muted.contains(&from) || !self.alive.contains_key(&from) {
            return;
        }
        let local = self.local(from);
        let leader_reports =
            { local.iter() }.filter_map(|(partition, local)| LeaderReport::of(*partition, local));
        let stopped = { local.iter() }.filter(|(_, local)| local.status.role == Role::Stopped);
        let message = GossipMessage {
            leader_reports: leader_reports.collect(),
            stopped: stopped.map(|(partition, _)| *partition).collect(),
            ..GossipMessage::default()
        };
        let mut is_dropped = false;
        for (id, server) in &mut self.alive {
            if *id != from && to >> (id % 64) & 1 == 1 {
                is_dropped |= server.directory.has_dropped(from);
                server.peers.receive(from, message.clone(), self.now);
            }
        }
        if is_dropped {
            self.end(from);
        }
    }

    /// A server ends by itself, because it was declared gone.
    fn end(&mut self, server: u64) {
        self.check_that_it_is_out(server);
        assert!(self.alive.remove(&server).is_some());
        self.elect(server as usize);
    }

    fn check_that_it_is_out(&self, server: u64) {
        let has_it = |group: &Group| group.voters.contains(&server);
        assert!(!self.groups.values().any(has_it), "{server}");
    }

    fn heartbeat_all(&mut self) {
        let ids: Vec<u64> = self.alive.keys().copied().collect();
        ids.iter().for_each(|id| self.heartbeat(*id, u64::MAX));
    }

    /// Runs one server's reconciliation. `done` selects the actions that are executed. Returns whether there were any.
    fn reconcile(&mut self, at: u64, done: u64) -> bool {
        let local = self.local(at);
        let directory_group = self.directory_group.status(at);
        let server = self.alive.get_mut(&at).unwrap();
        if server.directory.cluster().is_none() {
            return false;
        }
        server.peers.track_servers(&server.directory, self.now);
        let cluster_view = ClusterView {
            me: at,
            directory: &server.directory,
            peers: &server.peers,
            now: self.now,
            dead_after: DEAD_AFTER,
            groups: &local,
            directory_group: &directory_group,
            bootstrapped: &server.bootstrapped,
        };
        if cluster_view.is_replaced() || server.directory.has_dropped(at) {
            self.end(at);
            return true;
        }
        let actions = cluster_view.actions();
        let is_busy = !actions.is_empty();
        let mut touched = BTreeSet::new();
        for (number, action) in actions.into_iter().enumerate() {
            if done >> (number % 64) & 1 == 1 && touched.insert(group_of(&action)) {
                self.carry_out(at, action);
            }
        }
        is_busy
    }

    fn carry_out(&mut self, at: u64, action: Action) {
        match action {
            Action::Start(partition) => {
                assert!(self.alive.get_mut(&at).unwrap().runs.insert(partition));
            }
            Action::Bootstrap(partition) => {
                let group = self.groups.entry(partition).or_default();
                assert!(group.voters.is_empty(), "{partition} is founded twice");
                group.found(at);
                let server = self.alive.get_mut(&at).unwrap();
                assert!(server.bootstrapped.insert((partition, 0)));
            }
            Action::ForceNewGroup(partition) => {
                panic!("nobody has partition {partition} begun anew")
            }
            Action::Stop(partition) => {
                let group = self.groups.get_mut(&partition).unwrap();
                // The group's leader may not know yet that the replica has stopped, and may have made it a member
                // again.
                let is_out = !group.voters.contains(&at) && !group.learners.contains(&at);
                assert!(group.stopped.remove(&at) || is_out);
                self.alive.get_mut(&at).unwrap().runs.remove(&partition);
            }
            Action::ChangeMembers(step) => self.take(at, step),
            Action::Propose(command) => {
                // The directory may refuse a command that is based on a stale view.
                let is_applied = self.directory.apply(command.clone()).is_ok();
                if let (Command::Drop { server }, true) = (command, is_applied) {
                    self.check_that_it_is_out(server);
                }
            }
            Action::ChangeDirectoryMembers(change) => self.change_directory(at, change),
        }
    }

    fn take(&mut self, at: u64, step: MembershipStep) {
        let group = self.groups.get_mut(&step.partition()).unwrap();
        if let (MembershipStep::AddLearner { server, .. }, true) = (step, self.is_settling) {
            // The learner would be removed again, and this could repeat forever.
            assert!(!group.stopped.contains(&server), "{server} has stopped");
        }
        group.take(at, step, &self.alive);
        self.elect(0);
    }

    fn change_directory(&mut self, at: u64, change: DirectoryChange) {
        let group = &mut self.directory_group;
        match change {
            DirectoryChange::Add { server, address } => {
                let known = self.directory.server(server);
                assert!(known.is_none_or(|known| known.arrival.peer_address == address));
                group.learners.insert(server);
                group.caught_up.remove(&server);
            }
            DirectoryChange::Vote(voters) => {
                // There may be fewer voters only if some of the old ones are gone or drain, according to the leader's
                // directory.
                let known = &self.alive[&at].directory;
                let state = |id: &u64| known.server(*id).map(|server| server.state);
                let left: Vec<_> = group.voters.difference(&voters).map(state).collect();
                let stays = |state: &Option<ServerState>| {
                    matches!(state, Some(ServerState::Up | ServerState::Joining))
                };
                let are_as_many = voters.len() >= group.voters.len();
                assert!(are_as_many || !left.iter().any(stays));
                assert!(voters.iter().all(|id| group.caught_up.contains(id)));
                group.learners.retain(|id| !voters.contains(id));
                group.voters = voters;
            }
            DirectoryChange::Remove(server) => assert!(group.learners.remove(&server)),
            DirectoryChange::Lead(to) => group.lead(to, &self.alive),
        }
        self.elect(0);
    }

    /// From now on, no message is lost and no server fails.
    fn settle(&mut self) {
        self.muted.clear();
        self.is_settling = true;
        for _ in 0..1500 {
            self.now += BEAT;
            self.elect(0);
            self.catch_up();
            self.learn(u64::MAX);
            let ids: Vec<u64> = self.alive.keys().copied().collect();
            self.heartbeat_all();
            let mut is_busy =
                |id: &&u64| self.alive.contains_key(id) && self.reconcile(**id, u64::MAX);
            let busy_servers = ids.iter().filter(|id| is_busy(id)).count();
            if busy_servers == 0 && self.is_calm() {
                self.is_settling = false;
                return self.check_settled();
            }
        }
        panic!("it does not end: {:?} {:?}", self.groups, self.directory);
    }

    /// Whether no server is about to be presumed dead.
    fn is_calm(&self) -> bool {
        let silence = |server: &Server, id| server.peers.silence(id, self.now).unwrap_or_default();
        let dead = |id: &u64| !self.alive.contains_key(id);
        let servers = self.directory.servers().iter();
        let dead: Vec<u64> = servers.map(|server| server.id).filter(dead).collect();
        let mut all = self.alive.values();
        all.all(|server| dead.iter().all(|id| silence(server, *id) > 2 * DEAD_AFTER))
    }

    fn check_settled(&self) {
        let replicas = self.directory.replicas() as usize;
        let is_alive = |id: &&u64| self.alive.contains_key(id);
        let is_up = |id: &&u64| {
            let server = self.directory.server(**id);
            server.is_some_and(|server| server.state == ServerState::Up)
        };
        let up = self.alive.keys().filter(is_up).count();
        // If too few servers live to replace the dead ones, those keep their places, and no other server has to get
        // them.
        let keeps_place = |id: &u64| {
            let server = self.directory.server(*id);
            let is_up = server.is_some_and(|server| server.state == ServerState::Up);
            is_up && !self.alive.contains_key(id)
        };
        for (partition, group) in &self.groups {
            let alive = group.voters.iter().filter(is_alive).count();
            let wanted = &self.directory.partitions()[*partition as usize].replicas;
            let kept = wanted.iter().filter(|id| keeps_place(id)).count();
            let all = (&self.groups, &self.directory);
            let most = replicas.min(self.alive.len());
            let least = replicas.min(up).min(replicas - kept);
            assert!((least..=most).contains(&alive), "{group:?} of {all:?}");
            assert!(group.learners.is_empty());
            assert!(alive < replicas || group.voters.len() == replicas);
        }
        for (id, server) in &self.alive {
            let state = self.directory.server(*id).map(|server| server.state);
            // A gone server continues to run only while it is needed.
            let is_needed =
                up < replicas || !self.directory_group.voters.iter().all(|it| is_alive(&it));
            let is_gone = state == Some(ServerState::Gone);
            let is_kept = state == Some(ServerState::Draining) && up < replicas;
            assert!(
                state == Some(ServerState::Up) || is_gone && is_needed || is_kept,
                "{id}: {state:?}"
            );
            let mut holds = self.groups.clone();
            holds.retain(|_, group| group.voters.contains(id));
            let holds: BTreeSet<u32> = holds.into_keys().collect();
            assert_eq!(server.runs, holds, "server {id} runs what it holds");
        }
        let servers = self.directory.servers().iter();
        // Dead servers keep their votes as long as they cannot be replaced.
        let group = &self.directory_group;
        let votes = |id: &u64| group.voters.contains(id);
        let staying = servers.filter(|it| it.state == ServerState::Up);
        let staying = staying.map(|it| it.id);
        let staying: Vec<u64> = staying.filter(|id| is_alive(&id) || votes(id)).collect();
        let voters = staying.iter().copied().filter(votes).count();
        assert!(voters >= staying.len().min(3), "{group:?} of {staying:?}");
        assert_eq!(self.groups.len(), PARTITIONS as usize);
    }
}

fn group_of(action: &Action) -> u32 {
    match action {
        Action::Start(partition)
        | Action::Bootstrap(partition)
        | Action::ForceNewGroup(partition)
        | Action::Stop(partition) => *partition,
        Action::ChangeMembers(step) => step.partition(),
        Action::Propose(_) | Action::ChangeDirectoryMembers(_) => u32::MAX,
    }
}

/// Servers die and new ones join at other addresses, repeatedly, even if more replicas are wanted than there are
/// servers.
#[test]
fn a_dead_server_gives_its_place_to_its_successor() {
    for replicas in 3..6 {
        let mut world = TestCluster::new(replicas);
        for _ in 0..2 {
            world.settle();
            world.join();
        }
        for _ in 0..4 {
            world.settle();
            let oldest = *world.alive.keys().next().unwrap();
            world.kill(oldest);
            let is_dead = !world.alive.contains_key(&oldest);
            assert!(is_dead, "it was needed: {:?}", world.groups);
            world.settle();
            world.join();
            world.settle();
            let alive: BTreeSet<u64> = world.alive.keys().copied().collect();
            for group in world.all_groups() {
                assert_eq!(group.voters, alive, "of {replicas} wanted replicas");
            }
        }
    }
}

/// A server that is silent for a while is declared gone if others can replace it, and accepted again when it is heard.
#[test]
fn a_server_that_was_only_silent_is_taken_back() {
    let mut world = TestCluster::new(3);
    for _ in 0..3 {
        world.settle();
        world.join();
    }
    world.settle();
    let state = |world: &TestCluster| world.directory.server(2).map(|server| server.state);
    world.muted.insert(2);
    while state(&world) != Some(ServerState::Gone) {
        world.now += BEAT;
        world.learn(u64::MAX);
        world.heartbeat_all();
        let ids: Vec<u64> = world.alive.keys().copied().filter(|id| *id != 2).collect();
        for id in ids {
            world.reconcile(id, u64::MAX);
        }
    }
    world.settle();
    assert_eq!(state(&world), Some(ServerState::Up));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    #[ignore = "full tier"]
    fn under_any_message_loss_groups_bootstrap_once_and_become_whole(
        replicas in 1..6_u32,
        events in proptest::collection::vec(event(), 0..400),
    ) {
        check(replicas, 0, &events);
    }

    #[test]
    #[ignore = "full tier"]
    fn a_live_server_declared_dead_ends_once_it_is_replaced(
        replicas in 2..4_u32,
        events in proptest::collection::vec(event_or_silence(), 0..300),
    ) {
        check(replicas, 4, &events);
    }
}
