//! Tests a server's decisions on its own view: whether it is ready, whether it may end, and which events it reports.

use batchkv_cluster::Directory;
use batchkv_cluster::directory::{Command, ServerDescription};
use batchkv_cluster::gossip::{GossipMessage, LeaderReport, MemberProgress};
use batchkv_cluster::node::LocalReplica;
use batchkv_cluster::node::events::Events;
use batchkv_cluster::node::peer_liveness::PeerLiveness;
use batchkv_cluster::node::reconcile::{Action, ClusterView};
use batchkv_cluster::placement::ServerState;
use batchkv_consensus::{MemberStatus, Role, Status};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

const LAST: u64 = 1000;
const ME: u64 = 3;

/// The view of server 3. All three servers hold the only partition; server 1 leads it, and the directory.
struct Sight {
    directory: Directory,
    peers: PeerLiveness,
    here: LocalReplica,
    directory_group: Status,
}

impl Sight {
    fn new() -> Self {
        let mut sight = Self::unplaced();
        let place = Command::Place {
            partition: 0,
            before: vec![],
            after: vec![1, 2, 3],
        };
        sight.directory.apply(place).unwrap();
        sight
    }

    fn unplaced() -> Self {
        let arrival = |id: u64| ServerDescription {
            token: id.into(),
            address: format!("a:{id}"),
            peer_address: format!("p:{id}"),
            machine: id,
        };
        let mut directory = Directory::default();
        let mut apply = |command| directory.apply(command).unwrap();
        apply(Command::Bootstrap {
            cluster: 7,
            partitions: 1,
            replicas: 3,
            server: arrival(1),
        });
        for id in 2..=3 {
            apply(Command::Join {
                cluster: None,
                server: arrival(id),
            });
        }
        for server in 1..=3 {
            let state = ServerState::Up;
            apply(Command::SetState { server, state });
        }
        let member = |id| MemberStatus {
            id,
            address: "a:1".into(),
            voter: true,
            matched: None,
        };
        let mut status = Status::default();
        (status.role, status.leader) = (Role::Follower, Some(1));
        (status.last, status.applied) = (LAST, LAST);
        status.members = (1..=3).map(member).collect();
        let mut peers = PeerLiveness::default();
        peers.track_servers(&directory, Duration::ZERO);
        Self {
            directory,
            peers,
            here: LocalReplica {
                status: status.clone(),
                ..LocalReplica::default()
            },
            directory_group: status,
        }
    }

    /// Server 1 or 2 sends gossip about its groups, and whether it is about to end.
    fn hear(&mut self, from: u64, declines_leadership: bool, now: u64) {
        let member = |server| MemberProgress {
            server,
            votes: true,
            behind: Some(0),
        };
        let led = LeaderReport {
            last: LAST,
            members: (1..=3).map(member).collect(),
            ..LeaderReport::default()
        };
        let message = GossipMessage {
            declines_leadership,
            leader_reports: if from == 1 { vec![led] } else { vec![] },
            ..GossipMessage::default()
        };
        self.peers.receive(from, message, Duration::from_secs(now));
    }

    fn look<T>(&self, now: u64, look: impl FnOnce(&ClusterView<'_>) -> T) -> T {
        look(&ClusterView {
            me: ME,
            directory: &self.directory,
            peers: &self.peers,
            now: Duration::from_secs(now),
            dead_after: Duration::from_secs(5),
            groups: &BTreeMap::from([(0, self.here.clone())]),
            directory_group: &self.directory_group,
            bootstrapped: &BTreeSet::new(),
        })
    }

    fn is_ready(&self, now: u64, has_joined: bool) -> bool {
        self.look(now, |cluster_view| cluster_view.is_ready(has_joined))
    }
}

#[test]
fn a_server_is_ready_when_it_has_applied_what_its_leaders_have() {
    let mut sight = Sight::new();
    sight.hear(1, false, 1);
    sight.here.status.applied = LAST / 2;
    assert!(!sight.is_ready(1, false));
    sight.here.status.applied = LAST;
    assert!(sight.is_ready(1, false));
}

#[test]
fn a_server_that_nobody_else_has_joined_yet_is_ready_after_a_while() {
    let sight = Sight::new();
    assert!(!sight.is_ready(9, false));
    assert!(sight.is_ready(11, false));
}

#[test]
fn a_server_that_meets_another_version_is_ready_only_with_a_majority() {
    let mut sight = Sight::new();
    (sight.peers.has_met_other_version).store(true, Ordering::Relaxed);
    assert!(!sight.is_ready(1000, false));
    sight.hear(1, false, 1000);
    assert!(sight.is_ready(1000, false));
}

#[test]
fn a_server_that_joined_waits_until_the_dead_are_replaced() {
    let mut sight = Sight::new();
    sight.hear(1, false, 1);
    // Server 2 died earlier.
    assert!(!sight.is_ready(1, true));
    sight.hear(2, false, 2);
    assert!(sight.is_ready(2, true));
}

#[test]
fn a_server_waits_with_its_end_for_one_that_may_come_back() {
    let mut sight = Sight::new();
    let needed = |sight: &Sight| sight.look(1, |cluster_view| cluster_view.is_needed_for());
    assert_eq!(needed(&sight), None, "nobody is left to serve anything");
    sight.hear(1, false, 1);
    assert_eq!(needed(&sight).as_deref(), Some("partition 0"));
    sight.hear(2, false, 1);
    assert_eq!(needed(&sight), None, "two of three serve on");
    sight.hear(2, true, 1);
    assert_eq!(needed(&sight).as_deref(), Some("partition 0"));
    sight.hear(1, true, 1);
    assert_eq!(needed(&sight), None, "the whole cluster ends");
}

#[test]
fn a_founder_places_a_partition_on_all_that_answered_or_waits_for_them() {
    let placed = |cofounders, now| {
        let mut sight = Sight::unplaced();
        sight.peers.cofounders = cofounders;
        (sight.directory_group.role, sight.directory_group.leader) = (Role::Leader, Some(ME));
        // The others have been silent for two seconds, as on a busy machine.
        for other in [1, 2] {
            let at = Duration::from_secs(now - 2);
            sight.peers.receive(other, GossipMessage::default(), at);
        }
        let actions = sight.look(now, |cluster_view| cluster_view.actions());
        actions.into_iter().find_map(|action| match action {
            Action::Propose(Command::Place { after, .. }) => Some((after[0], after.len())),
            _ => None,
        })
    };
    assert_eq!(placed(0, 2), Some((ME, 1)));
    assert_eq!(placed(2, 2), Some((ME, 3)));
    assert_eq!(placed(3, 2), None, "a fourth server has answered, too");
    assert_eq!(placed(3, 31), Some((ME, 3)), "it has died");
}

#[test]
fn each_event_is_said_once() {
    let (mut sight, mut events) = (Sight::new(), Events::default());
    sight.hear(1, false, 1);
    sight.hear(2, false, 1);
    let mut look = |sight: &Sight, now| sight.look(now, |cluster_view| events.look(cluster_view));
    assert!(look(&sight, 1).is_empty());
    sight.hear(1, false, 4);
    assert_eq!(look(&sight, 4), ["server 2 (a:2) does not answer"]);
    assert!(look(&sight, 4).is_empty());
    let remove = Command::Remove {
        server: 2,
        accept_data_loss: false,
    };
    sight.directory.apply(remove).unwrap();
    let dead = "server 2 (a:2) is declared dead: other servers replace it";
    assert_eq!(look(&sight, 4), [dead]);
    sight.here.status.role = Role::Leader;
    assert!(look(&sight, 4).is_empty(), "more elections may follow");
    let elected = "this server was elected leader of partition 0";
    assert_eq!(look(&sight, 5), [elected]);
}
