//! Tests the ownership maps that clients get, and the gossip between servers.

use batchkv_cluster::Directory;
use batchkv_cluster::directory::{Command, ServerDescription};
use batchkv_cluster::gossip::{GossipMessage, LeaderReport, Load, MemberProgress};
use batchkv_cluster::limits::CAUGHT_UP_ENTRIES;
use batchkv_cluster::node::LocalReplica;
use batchkv_cluster::node::peer_liveness::PeerLiveness;
use batchkv_cluster::ownership::{addresses, epoch, ownership, term, wanted};
use batchkv_cluster::placement::ServerState;
use batchkv_consensus::{MemberStatus, Role};
use batchkv_protocol::OwnershipTable;
use batchkv_protocol::limits::{EPOCH_MAX, PARTITIONS_MAX};
use batchkv_protocol::operator::MachineUse;
use batchkv_protocol::partition_map::Ownership;
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, any, proptest};
use std::time::Duration;

fn arrival(token: u128) -> ServerDescription {
    ServerDescription {
        token,
        address: format!("host{token}:8081"),
        peer_address: format!("host{token}:9081"),
        machine: 1,
    }
}

/// Servers 1 to 3 with indices 0 to 2; partition 1 should be on servers 3 and 2.
fn directory() -> Directory {
    let mut directory = Directory::default();
    let first = Command::Bootstrap {
        cluster: 7,
        partitions: 2,
        replicas: 2,
        server: arrival(1),
    };
    directory.apply(first).unwrap();
    for token in [2, 3] {
        let join = Command::Join {
            cluster: None,
            server: arrival(token),
        };
        directory.apply(join).unwrap();
    }
    for server in 1..=3 {
        let state = ServerState::Up;
        directory
            .apply(Command::SetState { server, state })
            .unwrap();
    }
    place(&mut directory, &[], &[3, 2]);
    directory
}

fn place(directory: &mut Directory, before: &[u64], after: &[u64]) {
    let place = Command::Place {
        partition: 1,
        before: before.into(),
        after: after.into(),
    };
    directory.apply(place).unwrap();
}

fn remove(directory: &mut Directory, server: u64) {
    let remove = Command::Remove {
        server,
        accept_data_loss: false,
    };
    directory.apply(remove).unwrap();
}

#[test]
fn an_incarnation_is_above_all_terms_of_the_one_before() {
    assert_eq!(epoch(0, 5), 5);
    assert_eq!(epoch(2, 3), (2 << 40) + 3);
    assert_eq!(term(epoch(2, 3)), 3);
    assert!(epoch(1, u64::MAX) < epoch(2, 0));
    assert_eq!(epoch(u64::MAX, u64::MAX), EPOCH_MAX);
}

#[test]
fn ownership_starts_as_planned_and_follows_the_leaders() {
    let mut directory = directory();
    assert_eq!(wanted(&Directory::default()), None);
    let live = OwnershipTable::new(&wanted(&directory).unwrap());
    assert_eq!(live.ownership(1), Some(Ownership { owner: 2, epoch: 0 }));

    let second = ownership(&directory, 1, 2, 4).unwrap();
    assert!(live.offer(1, second));
    assert_eq!(live.ownership(1), Some(Ownership { owner: 1, epoch: 4 }));
    assert!(!live.offer(1, ownership(&directory, 1, 3, 3).unwrap()));

    let reset = Command::Reset {
        partition: 1,
        incarnation: 0,
        server: 3,
    };
    directory.apply(reset).unwrap();
    assert!(live.offer(1, ownership(&directory, 1, 3, 1).unwrap()));
    assert!(!live.offer(1, second));
    assert_eq!(ownership(&directory, 1, 9, 1), None);
    assert_eq!(ownership(&directory, 2, 1, 1), None);
}

#[test]
fn a_gone_server_owns_nothing_and_is_known_until_dropped() {
    let mut directory = directory();
    remove(&mut directory, 3);
    let owned = Ownership { owner: 2, epoch: 8 };
    assert_eq!(ownership(&directory, 1, 3, 8), Some(owned));
    let owners = wanted(&directory).unwrap();
    assert_eq!(owners.ownership(1).unwrap().owner, 1);

    let ids = |directory: &Directory| {
        let addresses = addresses(directory);
        addresses.iter().map(|server| server.id).collect::<Vec<_>>()
    };
    assert_eq!(ids(&directory), [0, 1, 2]);
    place(&mut directory, &[3, 2], &[1, 2]);
    directory.apply(Command::Drop { server: 3 }).unwrap();
    assert_eq!(ownership(&directory, 1, 3, 8), None);
    assert_eq!(ids(&directory), [0, 1]);
    assert_eq!(addresses(&directory)[1].address, "host2:8081");
}

fn message() -> GossipMessage {
    GossipMessage {
        directory: 12,
        directory_incarnation: 1,
        load: Load {
            operations_per_second: 1,
            refused_per_second: 4,
            records: 2,
            memory_bytes: 300,
            elections: 5,
            copies: 6,
            machine_use: MachineUse {
                cpu_percent: 7,
                memory_percent: 8,
                link_percent: 9,
            },
        },
        declines_leadership: true,
        leader_reports: vec![LeaderReport {
            partition: 5,
            incarnation: 1,
            term: 7,
            last: 9,
            bytes: 6,
            changing: true,
            is_alone: false,
            members: vec![MemberProgress {
                server: 3,
                votes: true,
                behind: Some(4),
            }],
        }],
        stopped: vec![8],
        transferred: vec![(2, 3)],
        are_dropped: true,
    }
}

#[test]
fn golden_bytes() {
    let bytes = [
        3, 12, 1, 1, 4, 2, 251, 44, 1, 5, 6, 7, 8, 9, 1, 1, 5, 1, 7, 9, 6, 1, 0, 1, 3, 1, 1, 4, 1,
        8, 1, 2, 3, 1,
    ];
    assert_eq!(message().encode(), bytes);
    assert_eq!(GossipMessage::decode(&bytes), Ok(message()));
}

#[test]
fn only_who_knows_the_present_directory_can_drop_a_server() {
    let message = |are_dropped, directory_incarnation| GossipMessage {
        are_dropped,
        directory_incarnation,
        ..GossipMessage::default()
    };
    assert!(message(true, 2).drops_member_of(2) && message(true, 3).drops_member_of(2));
    assert!(!message(true, 1).drops_member_of(2) && !message(false, 3).drops_member_of(2));
}

#[test]
fn what_is_not_understood_shows_that_its_sender_lives_and_leaves_its_last_report() {
    let secs = Duration::from_secs;
    let mut peers = PeerLiveness::default();
    peers.track_servers(&directory(), secs(0));
    peers.receive(1, message(), secs(1));
    peers.hear_noise(1, secs(9));
    peers.hear_noise(2, secs(9));
    assert!(peers.is_alive(1, secs(10)) && peers.is_alive(2, secs(10)));
    assert_eq!(peers.message(1), Some(&message()));
}

#[test]
fn malformed_gossip_is_refused() {
    let led = |partition| LeaderReport {
        partition,
        ..LeaderReport::default()
    };
    for leader_reports in [
        vec![led(1), led(1)],
        vec![led(2), led(1)],
        vec![led(PARTITIONS_MAX)],
    ] {
        let message = GossipMessage {
            leader_reports,
            ..GossipMessage::default()
        };
        assert!(
            GossipMessage::decode(&message.encode()).is_err(),
            "{message:?}"
        );
    }
    let bytes = message().encode();
    for length in 0..bytes.len() {
        assert!(GossipMessage::decode(&bytes[..length]).is_err(), "{length}");
    }
}

#[test]
fn only_a_leader_reports_its_group() {
    let mut local = LocalReplica::default();
    assert_eq!(LeaderReport::of(3, &local), None);
    let status = &mut local.status;
    status.role = Role::Leader;
    status.term = 4;
    status.last = 100;
    let member = |id, voter, matched| MemberStatus {
        id,
        address: "a:1".into(),
        voter,
        matched,
    };
    status.members = [
        member(1, true, Some(100)),
        member(2, true, Some(90)),
        member(4, false, Some(100 - CAUGHT_UP_ENTRIES - 1)),
        member(5, false, Some(100 - CAUGHT_UP_ENTRIES)),
        member(6, false, None),
    ]
    .into();
    let led = LeaderReport::of(3, &local).unwrap();
    assert_eq!(led.member(2).unwrap().behind, Some(10));
    assert!(led.is_without(3) && !led.is_without(4));
    local.status.changing = true;
    assert!(!LeaderReport::of(3, &local).unwrap().is_without(3));
    let group = led.group(1);
    assert_eq!((group.leader, group.voters), (Some(1), vec![1, 2]));
    let learners: Vec<_> = group
        .learners
        .iter()
        .map(|learner| (learner.server, learner.is_caught_up))
        .collect();
    assert_eq!(learners, [(4, false), (5, true), (6, false)]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn no_noise_panics(bytes in vec(any::<u8>(), 0..60)) {
        let _refused = GossipMessage::decode(&bytes);
        let _refused = GossipMessage::decode(&[&[1], &bytes[..]].concat());
    }
}
