//! Tests the recovery of a partition that lost its majority: when it is allowed, from which server, and that all
//! servers reach the same incarnation, even those that were only partitioned from the network.

use batchkv_cluster::Directory;
use batchkv_cluster::directory::{Command, ServerDescription};
use batchkv_cluster::gossip::{GossipMessage, LeaderReport};
use batchkv_cluster::node::LocalReplica;
use batchkv_cluster::node::peer_liveness::PeerLiveness;
use batchkv_cluster::node::reconcile::{Action, ClusterView};
use batchkv_cluster::placement::ServerState;
use batchkv_consensus::{Role, Status};
use proptest::prelude::{ProptestConfig, any, prop_assert_eq, proptest};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::simulated_group::Group;

const REPLICAS: usize = 3;
const SERVERS: u64 = 6;
const BEAT: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
struct Server {
    peers: PeerLiveness,
    /// The incarnation of the partition that runs on this server.
    runs: Option<u64>,
    bootstrapped: BTreeSet<(u32, u64)>,
}

/// One partition on the first three of six servers.
struct TestCluster {
    now: Duration,
    directory: Directory,
    /// By incarnation.
    groups: BTreeMap<u64, Group>,
    alive: BTreeMap<u64, Server>,
    /// Servers that can only communicate with each other.
    island: BTreeSet<u64>,
}

impl TestCluster {
    fn new() -> Self {
        let mut directory = Directory::default();
        let arrival = |id: u64| ServerDescription {
            token: id.into(),
            address: format!("a:{id}"),
            peer_address: format!("p:{id}"),
            machine: id,
        };
        let bootstrap = Command::Bootstrap {
            cluster: 7,
            partitions: 1,
            replicas: REPLICAS as u32,
            server: arrival(1),
        };
        directory.apply(bootstrap).unwrap();
        for server in 1..=SERVERS {
            let join = Command::Join {
                cluster: None,
                server: arrival(server),
            };
            directory.apply(join).unwrap();
            let state = ServerState::Up;
            directory
                .apply(Command::SetState { server, state })
                .unwrap();
        }
        let place = Command::Place {
            partition: 0,
            before: Vec::new(),
            after: vec![1, 2, 3],
        };
        directory.apply(place).unwrap();
        let mut group = Group::default();
        (1..=3).for_each(|id| group.found(id));
        let mut world = Self {
            now: Duration::ZERO,
            directory,
            groups: BTreeMap::from([(0, group)]),
            alive: (1..=SERVERS).map(|id| (id, Server::default())).collect(),
            island: BTreeSet::new(),
        };
        (1..=3).for_each(|id| world.alive.get_mut(&id).unwrap().runs = Some(0));
        world.alive.get_mut(&1).unwrap().bootstrapped.insert((0, 0));
        world.heartbeat(u64::MAX);
        world
    }

    fn hears(&self, one: u64, other: u64) -> bool {
        self.island.contains(&one) == self.island.contains(&other)
    }

    /// Elects a leader among the connected voters that have a majority. The view of a former leader does not matter
    /// here.
    fn elect(&mut self) {
        for group in self.groups.values_mut() {
            let is_there = |id: &u64| self.alive.contains_key(id) && !self.island.contains(id);
            let there = group.voters.iter().filter(|id| is_there(id)).count();
            let cut_off = group.voters.iter().filter(|id| self.island.contains(id));
            let is_led = |count: usize| 2 * count > group.voters.len();
            let voters: BTreeSet<u64> = match (is_led(there), is_led(cut_off.clone().count())) {
                (true, _) => group.voters.iter().copied().filter(is_there).collect(),
                (_, true) => cut_off.copied().collect(),
                _ => BTreeSet::new(),
            };
            if group.leader.is_none_or(|leader| !voters.contains(&leader)) {
                group.leader = { voters.iter() }
                    .find(|id| group.caught_up.contains(id))
                    .copied();
                group.term += 1;
                group.last += 1;
            }
        }
    }

    fn local(&self, at: u64) -> BTreeMap<u32, LocalReplica> {
        let Some(incarnation) = self.alive[&at].runs else {
            return BTreeMap::new();
        };
        let group = self.groups.get(&incarnation);
        let local = LocalReplica {
            incarnation,
            bytes: 0,
            status: group.map(|group| group.status(at)).unwrap_or_default(),
        };
        BTreeMap::from([(0, local)])
    }

    /// Delivers the heartbeats of the servers selected by the bits of `who`, to all servers that can hear them.
    fn heartbeat(&mut self, who: u64) {
        let message = |id: &u64| {
            let leader_reports = self.local(*id).into_iter();
            let leader_reports =
                leader_reports.filter_map(|(partition, local)| LeaderReport::of(partition, &local));
            let message = GossipMessage {
                leader_reports: leader_reports.collect(),
                ..GossipMessage::default()
            };
            (*id, message)
        };
        let message: Vec<(u64, GossipMessage)> = self.alive.keys().map(message).collect();
        let island = self.island.clone();
        for (id, server) in &mut self.alive {
            server.peers.track_servers(&self.directory, self.now);
            let is_alive = |from: u64| {
                from != *id && island.contains(&from) == island.contains(id) && who >> from & 1 == 1
            };
            for (from, message) in message.iter().filter(|(from, _)| is_alive(*from)) {
                server.peers.receive(*from, message.clone(), self.now);
            }
        }
    }

    fn look<T>(&self, at: u64, look: impl FnOnce(&ClusterView<'_>) -> T) -> T {
        let (local, server) = (self.local(at), &self.alive[&at]);
        let mut directory_group = Status::default();
        if at == SERVERS {
            directory_group.role = Role::Leader;
        }
        look(&ClusterView {
            me: at,
            directory: &self.directory,
            peers: &server.peers,
            now: self.now,
            dead_after: Duration::from_secs(5),
            groups: &local,
            directory_group: &directory_group,
            bootstrapped: &server.bootstrapped,
        })
    }

    /// Executes the first action that is due on a server, if there is any.
    fn reconcile(&mut self, at: u64) {
        let actions = self
            .look(at, |cluster_view| cluster_view.actions())
            .into_iter();
        let Some(action) =
            { actions }.find(|action| !matches!(action, Action::ChangeDirectoryMembers(_)))
        else {
            return;
        };
        let present = self.directory.partitions()[0].incarnation;
        let server = self.alive.get_mut(&at).unwrap();
        match action {
            Action::Start(0) => assert_eq!(server.runs.replace(present), None),
            Action::ForceNewGroup(0) => {
                assert!(server.bootstrapped.insert((0, present)));
                server.runs = Some(present);
                let mut group = Group::default();
                group.found(at);
                assert!(self.groups.insert(present, group).is_none(), "begun twice");
            }
            Action::Stop(0) => {
                let stopped = server.runs.take().unwrap();
                let group = self.groups.get(&stopped);
                let is_member = group.is_some_and(|group| group.voters.contains(&at));
                let successor = self.groups.get(&present);
                assert!(
                    !is_member || successor.is_some_and(|group| group.leader.is_some()),
                    "server {at} deletes what may be all that is left"
                );
            }
            Action::ChangeMembers(step) => {
                let group = self.groups.get_mut(&present).unwrap();
                group.take(at, step, &self.alive);
            }
            Action::Propose(command) => drop(self.directory.apply(command)),
            other => panic!("{other:?}"),
        }
    }

    /// All live servers hear each other again, and execute their actions.
    fn settle(&mut self) {
        self.island.clear();
        for _ in 0..150 {
            self.now += BEAT;
            self.elect();
            self.heartbeat(u64::MAX);
            let ids: Vec<u64> = self.alive.keys().copied().collect();
            let present = self.directory.partitions()[0].incarnation;
            let runs = { self.alive.iter() }.filter(|(_, server)| server.runs == Some(present));
            let runs: Vec<u64> = runs.map(|(id, _)| *id).collect();
            if let Some(group) = self.groups.get_mut(&present) {
                group.catch_up(runs.into_iter());
            }
            for id in ids {
                self.reconcile(id);
            }
        }
    }
}

/// Whether recovery must be allowed, computed from the complete state of the cluster.
fn is_allowed(world: &TestCluster, asked: u64, from: u64) -> bool {
    let is_alive = |id: &u64| world.alive.contains_key(id) && world.hears(asked, *id);
    let left: Vec<u64> = (1..=3).filter(is_alive).collect();
    left.len() < 2 && is_alive(&from) && (left.is_empty() || left.contains(&from))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    #[ignore = "full tier"]
    fn a_lost_partition_is_recovered_by_one_server_and_all_follow(
        killed in any::<u8>(),
        cut_off in any::<u8>(),
        (asked, from) in (4..=SERVERS, 1..=SERVERS),
        heartbeats in proptest::collection::vec((any::<u64>(), 1..=SERVERS), 0..60),
    ) {
        let mut world = TestCluster::new();
        world.alive.retain(|id, _| *id > 3 || killed >> id & 1 == 0);
        world.island = { world.alive.keys() }.copied().filter(|id| *id <= 3 && cut_off >> id & 1 == 1).collect();
        for _ in 0..20 {
            world.now += BEAT;
            world.elect();
            world.heartbeat(u64::MAX);
        }
        let refused = world.look(asked, |cluster_view| cluster_view.reset(0, from, false));
        prop_assert_eq!(refused.ok(), None);
        let reset = world.look(asked, |cluster_view| cluster_view.reset(0, from, true));
        prop_assert_eq!(reset.is_ok(), is_allowed(&world, asked, from), "{:?}", reset);
        let incarnation = u64::from(reset.is_ok());
        if let Ok(reset) = reset {
            world.directory.apply(reset).unwrap();
        }

        for (contact, at) in heartbeats {
            world.now += BEAT;
            world.elect();
            world.heartbeat(contact | 1 << at);
            if world.alive.contains_key(&at) && !world.island.contains(&at) {
                world.reconcile(at);
            }
        }
        world.settle();
        let present = world.directory.partitions()[0].incarnation;
        prop_assert_eq!(present, incarnation);
        let group = &world.groups[&present];
        let can_go_on = group.leader.is_some();
        prop_assert_eq!(can_go_on, incarnation == 1 || (1..=3).filter(|id| world.alive.contains_key(id)).count() > 1);
        if can_go_on {
            let runs = world.alive.iter().filter(|(_, server)| server.runs.is_some());
            let runs: BTreeSet<u64> = runs.map(|(id, _)| *id).collect();
            prop_assert_eq!(&runs, &group.voters);
            prop_assert_eq!(runs.len(), REPLICAS);
        }
    }
}
