//! Tests the directory's refusals, and its invariants after random commands.

use batchkv_cluster::Directory;
use batchkv_cluster::directory::{
    Command, CommandRefusal, CommandResult, ServerDescription, ServerRecord,
};
use batchkv_cluster::limits::{REPLICAS_MAX, SERVERS_MAX};
use batchkv_cluster::placement::ServerState;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::{
    Just, ProptestConfig, Strategy, any, prop_assert, prop_assert_eq, prop_oneof, proptest,
};
use std::collections::{BTreeMap, BTreeSet};

fn arrival(token: u128) -> ServerDescription {
    ServerDescription {
        token,
        address: format!("10.0.0.{token}:8081"),
        peer_address: format!("10.0.0.{token}:9081"),
        machine: token as u64,
    }
}

fn bootstrap(cluster: u128, token: u128) -> Command {
    Command::Bootstrap {
        cluster,
        partitions: 4,
        replicas: 3,
        server: arrival(token),
    }
}

fn join(token: u128) -> Command {
    Command::Join {
        cluster: None,
        server: arrival(token),
    }
}

fn set_state(server: u64, state: ServerState) -> Command {
    Command::SetState { server, state }
}

fn place(partition: u32, before: &[u64], after: &[u64]) -> Command {
    Command::Place {
        partition,
        before: before.into(),
        after: after.into(),
    }
}

fn remove(server: u64) -> Command {
    Command::Remove {
        server,
        accept_data_loss: false,
    }
}

fn drop(server: u64) -> Command {
    Command::Drop { server }
}

/// Cluster 7 of servers 1 to 3, all up, with tokens 11 to 13.
fn three_up() -> Directory {
    let mut directory = Directory::default();
    directory.apply(bootstrap(7, 11)).unwrap();
    for token in [12, 13] {
        directory.apply(join(token)).unwrap();
    }
    for id in 1..=3 {
        directory.apply(set_state(id, ServerState::Up)).unwrap();
    }
    directory
}

fn ids(directory: &Directory) -> Vec<u64> {
    directory.servers().iter().map(|server| server.id).collect()
}

#[test]
fn bootstrap_is_idempotent() {
    let mut directory = Directory::default();
    assert_eq!(
        directory.apply(join(12)),
        Err(CommandRefusal::NotBootstrapped)
    );
    let joined = |is_new| CommandResult::Joined {
        cluster: 7,
        server: 1,
        is_new,
    };
    assert_eq!(directory.apply(bootstrap(7, 11)), Ok(joined(true)));
    assert_eq!(directory.apply(bootstrap(7, 11)), Ok(joined(false)));
    let refused = Err(CommandRefusal::AlreadyBootstrapped { cluster: 7 });
    assert_eq!(directory.apply(bootstrap(8, 11)), refused);
    assert_eq!(directory.apply(bootstrap(7, 12)), refused);
    assert_eq!(directory.version(), 1);
    assert_eq!((directory.cluster(), directory.replicas()), (Some(7), 3));
}

#[test]
fn a_join_is_idempotent_and_a_restart_gets_a_new_id() {
    let mut directory = three_up();
    let expected = |server, is_new| {
        Ok(CommandResult::Joined {
            cluster: 7,
            server,
            is_new,
        })
    };
    assert_eq!(directory.apply(join(12)), expected(2, false));
    assert_eq!(directory.apply(join(99)), expected(4, true));
    directory.apply(remove(4)).unwrap();
    assert_eq!(directory.apply(join(99)), expected(5, true));
    assert_eq!(ids(&directory), [1, 2, 3, 4, 5]);
    // An index is not reused as long as a group may have the server as a member.
    assert_eq!(directory.server(5).unwrap().index, 4);
    directory.apply(drop(4)).unwrap();
    directory.apply(join(100)).unwrap();
    assert_eq!(directory.server(6).unwrap().index, 3);
}

#[test]
fn only_gone_servers_without_partitions_are_dropped() {
    let mut directory = three_up();
    directory.apply(place(0, &[], &[1, 2])).unwrap();
    let refused = Err(CommandRefusal::NotGone { server: 1 });
    assert_eq!(directory.apply(drop(1)), refused);
    directory.apply(remove(1)).unwrap();
    assert_eq!(directory.apply(drop(1)), Err(CommandRefusal::Changed));
    assert!(!directory.has_dropped(1));
    directory.apply(place(0, &[1, 2], &[3, 2])).unwrap();
    directory.apply(drop(1)).unwrap();
    assert_eq!(ids(&directory), [2, 3]);
    assert!(directory.has_dropped(1));
    assert!(!directory.has_dropped(4), "it is yet to come");
    let unknown = Err(CommandRefusal::UnknownServer { server: 1 });
    assert_eq!(directory.apply(drop(1)), unknown);
}

#[test]
fn servers_of_other_clusters_are_refused() {
    let mut directory = three_up();
    let with_data = |cluster| Command::Join {
        cluster: Some(cluster),
        server: arrival(50),
    };
    let refused = Err(CommandRefusal::OtherCluster { cluster: 7 });
    assert_eq!(directory.apply(with_data(8)), refused);
    assert!(directory.apply(with_data(7)).is_ok());
}

#[test]
fn a_placement_names_the_whole_of_what_it_replaces() {
    let mut directory = three_up();
    directory.apply(place(1, &[], &[1, 2])).unwrap();
    assert_eq!(
        directory.apply(place(1, &[1], &[1, 3])),
        Err(CommandRefusal::Changed)
    );
    directory.apply(place(1, &[1, 2], &[1, 3])).unwrap();
    assert_eq!(directory.partitions()[1].replicas, [1, 3]);
    let refusals = [
        (
            place(4, &[], &[1]),
            CommandRefusal::UnknownPartition { partition: 4 },
        ),
        (
            place(0, &[], &[1, 1]),
            CommandRefusal::NamedTwice { server: 1 },
        ),
        (
            place(0, &[], &[9]),
            CommandRefusal::UnknownServer { server: 9 },
        ),
        (place(0, &[], &[]), CommandRefusal::Replicas(0)),
    ];
    for (command, refusal) in refusals {
        assert_eq!(directory.apply(command), Err(refusal));
    }
    directory.apply(join(50)).unwrap();
    assert_eq!(
        directory.apply(place(0, &[], &[4])),
        Err(CommandRefusal::NotUp { server: 4 })
    );
}

#[test]
fn a_draining_server_gets_only_partitions_without_replicas() {
    let mut directory = three_up();
    directory.apply(place(0, &[], &[1, 2])).unwrap();
    let drain = set_state(2, ServerState::Draining);
    let too_few = CommandRefusal::TooFewOthers {
        others: 2,
        replicas: 3,
    };
    assert_eq!(directory.apply(drain.clone()), Err(too_few));
    let fewer = Command::SetReplicas { replicas: 2 };
    directory.apply(fewer).unwrap();
    directory.apply(drain).unwrap();
    directory.apply(place(1, &[], &[2])).unwrap();
    directory.apply(place(1, &[2], &[1])).unwrap();
    assert_eq!(
        directory.apply(place(1, &[1], &[2])),
        Err(CommandRefusal::NotUp { server: 2 })
    );
    directory.apply(place(0, &[1, 2], &[3, 2])).unwrap();
    directory.apply(set_state(2, ServerState::Up)).unwrap();
    let refused = directory.apply(set_state(2, ServerState::Joining));
    let expected = CommandRefusal::NotFromHere {
        before: ServerState::Up,
        after: ServerState::Joining,
    };
    assert_eq!(refused, Err(expected));

    directory.apply(place(0, &[3, 2], &[3, 1])).unwrap();
    let drain = set_state(2, ServerState::Draining);
    directory.apply(drain).unwrap();
    directory.apply(remove(2)).unwrap();
    assert!(directory.server(2).unwrap().has_drained);
    assert!(!directory.server(3).unwrap().has_drained);
}

#[test]
fn the_last_copy_is_removed_only_with_consent() {
    let mut directory = three_up();
    directory.apply(place(0, &[], &[1, 2])).unwrap();
    directory.apply(place(3, &[], &[1])).unwrap();
    assert_eq!(
        directory.apply(remove(1)),
        Err(CommandRefusal::LastCopy { partitions: 1 })
    );
    directory
        .apply(Command::Remove {
            server: 1,
            accept_data_loss: true,
        })
        .unwrap();
    assert_eq!(
        directory.apply(remove(2)),
        Err(CommandRefusal::LastCopy { partitions: 1 })
    );
    // The server remains in the directory until it is replaced.
    assert_eq!(directory.server(1).unwrap().state, ServerState::Gone);
    assert_eq!(directory.apply(remove(1)), Ok(CommandResult::Unchanged));
    directory.apply(place(0, &[1, 2], &[3, 2])).unwrap();
    directory
        .apply(Command::Reset {
            partition: 3,
            incarnation: 0,
            server: 2,
        })
        .unwrap();
    assert_eq!(directory.partitions()[3].incarnation, 1);
    let again = Command::Reset {
        partition: 3,
        incarnation: 0,
        server: 2,
    };
    assert_eq!(directory.apply(again), Err(CommandRefusal::Changed));
}

#[test]
fn numbers_and_addresses_have_limits_that_the_refusals_name() {
    let mut directory = Directory::default();
    let first = |partitions, replicas, address: &str| Command::Bootstrap {
        cluster: 7,
        partitions,
        replicas,
        server: ServerDescription {
            address: address.to_owned(),
            ..arrival(1)
        },
    };
    let long = "a".repeat(300);
    for (command, refusal) in [
        (first(12, 3, "a:1"), CommandRefusal::Partitions(12)),
        (first(0, 3, "a:1"), CommandRefusal::Partitions(0)),
        (first(16, 0, "a:1"), CommandRefusal::Replicas(0)),
        (
            first(16, REPLICAS_MAX + 1, "a:1"),
            CommandRefusal::Replicas(REPLICAS_MAX + 1),
        ),
        (first(16, 3, ""), CommandRefusal::Address(0)),
        (first(16, 3, &long), CommandRefusal::Address(300)),
    ] {
        assert_eq!(directory.apply(command), Err(refusal));
    }
    assert_eq!(
        CommandRefusal::Replicas(8).to_string(),
        "8 replicas: must be from 1 to 7"
    );
    directory.apply(first(16, 3, "a:1")).unwrap();
    for token in 2..=u128::from(SERVERS_MAX) {
        directory.apply(join(token)).unwrap();
    }
    assert_eq!(
        directory.apply(join(5000)),
        Err(CommandRefusal::TooManyServers)
    );
}

#[test]
fn a_recovered_directory_reuses_no_id_of_the_lost_majority() {
    let (before, mut lost) = (three_up(), three_up());
    let mut after = before.reincarnated();
    assert_eq!((before.incarnation(), after.incarnation()), (0, 1));
    assert!(after.version() > before.version());
    assert_eq!(after.servers(), before.servers());
    let joined = [&mut lost, &mut after].map(|directory| {
        directory.apply(join(14)).unwrap();
        *ids(directory).last().unwrap()
    });
    assert!(joined[0] < joined[1]);
    assert!(after.has_dropped(joined[0]));
}

#[test]
fn golden_bytes() {
    let command = join(3);
    let expected = [
        &[1, 1, 0, 3, 13][..],
        b"10.0.0.3:8081",
        &[13],
        b"10.0.0.3:9081",
        &[3],
    ]
    .concat();
    assert_eq!(command.encode(), expected);
    assert_eq!(Command::decode(&expected).unwrap(), command);

    assert_eq!(Directory::default().encode(), [2, 0]);
    let mut directory = Directory::default();
    directory.apply(bootstrap(7, 3)).unwrap();
    directory.apply(set_state(1, ServerState::Up)).unwrap();
    directory.apply(place(1, &[], &[1])).unwrap();
    let expected = [
        &[2, 1, 7, 0, 3, 3, 0, 2][..], // format, bootstrapped, cluster, incarnation, version, replicas, moves, next server
        &[1, 1, 0],                    // one server: id, index
        &expected[3..],
        &[1, 0],                                     // up, has not drained
        &[4, 0, 0, 0, 1, 1, 1, 0, 0, 0, 0, 0, 0, 0], // four partitions: replicas, founder, incarnation
    ]
    .concat();
    assert_eq!(directory.encode(), expected);
    assert_eq!(Directory::decode(&expected).unwrap(), directory);
}

#[test]
fn damaged_snapshots_are_refused_or_give_a_directory() {
    let mut directory = three_up();
    directory.apply(place(1, &[], &[1, 3])).unwrap();
    let snapshot = directory.encode();
    for end in 0..snapshot.len() {
        assert!(Directory::decode(&snapshot[..end]).is_err(), "cut at {end}");
    }
    for at in 0..snapshot.len() {
        for bit in 0..8 {
            let mut flipped = snapshot.clone();
            flipped[at] ^= 1 << bit;
            if let Ok(directory) = Directory::decode(&flipped) {
                assert_eq!(Directory::decode(&directory.encode()).unwrap(), directory);
            }
        }
    }
}

fn state() -> impl Strategy<Value = ServerState> {
    prop_oneof![
        1 => Just(ServerState::Joining),
        4 => Just(ServerState::Up),
        2 => Just(ServerState::Draining),
        1 => Just(ServerState::Gone),
    ]
}

fn command() -> impl Strategy<Value = Command> {
    let replicas = || vec(0..8u64, 0..4);
    prop_oneof![
        1 => (6..9u128, 0..12u128).prop_map(|(cluster, token)| bootstrap(cluster, token)),
        4 => (option::of(6..9u128), 0..12u128)
            .prop_map(|(cluster, token)| Command::Join { cluster, server: arrival(token) }),
        6 => (0..8u64, state()).prop_map(|(server, state)| set_state(server, state)),
        2 => (0..8u64, any::<bool>()).prop_map(|(server, accept_data_loss)| Command::Remove {
            server,
            accept_data_loss,
        }),
        2 => (0..8u64).prop_map(drop),
        1 => (0..9u32).prop_map(|replicas| Command::SetReplicas { replicas }),
        1 => any::<bool>().prop_map(|are_paused| Command::SetMoves { are_paused }),
        // Often the actual value of `before`: `check` fills it in.
        6 => (0..5u32, replicas()).prop_map(|(partition, after)| place(partition, &[], &after)),
        1 => (0..5u32, 0..2u64, 0..8u64).prop_map(|(partition, incarnation, server)| {
            Command::Reset { partition, incarnation, server }
        }),
    ]
}

/// Checks the invariants between a directory and its state after a command.
fn check_step(before: &Directory, after: &Directory, is_change: bool) {
    if is_change {
        assert_eq!(after.version(), before.version() + 1);
    } else {
        assert_eq!(after, before);
    }
    assert!(before.cluster().is_none() || before.cluster() == after.cluster());
    for (old, new) in before.partitions().iter().zip(after.partitions()) {
        assert!(new.incarnation >= old.incarnation);
    }
    for old in before.servers() {
        let new = after.server(old.id).map(|server| server.state);
        if old.state == ServerState::Gone {
            let is_back = new == Some(ServerState::Up) && !old.has_drained;
            assert!(is_back || matches!(new, None | Some(ServerState::Gone)));
        }
    }
    let indexes: BTreeSet<u32> = after.servers().iter().map(|server| server.index).collect();
    assert_eq!(indexes.len(), after.servers().len());
    for wanted in after.partitions() {
        let replicas: BTreeSet<u64> = wanted.replicas.iter().copied().collect();
        assert_eq!(replicas.len(), wanted.replicas.len());
        assert!(replicas.iter().all(|id| after.server(*id).is_some()));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn after_any_commands_the_directory_is_sound(commands in vec(command(), 1..80)) {
        let mut directory = Directory::default();
        let mut known: BTreeMap<u64, ServerRecord> = BTreeMap::new();
        for mut command in commands {
            if let Command::Place { partition, before, .. } = &mut command
                && let Some(wanted) = directory.partitions().get(*partition as usize)
            {
                before.clone_from(&wanted.replicas);
            }
            prop_assert_eq!(&Command::decode(&command.encode()).unwrap(), &command);

            let before = directory.clone();
            let mut elsewhere = Directory::decode(&directory.encode()).unwrap();
            let reply = directory.apply(command.clone());
            prop_assert_eq!(elsewhere.apply(command), reply);
            prop_assert_eq!(&elsewhere, &directory);
            let is_change = matches!(reply, Ok(CommandResult::Done | CommandResult::Joined { is_new: true, .. }));
            check_step(&before, &directory, is_change);
            for server in directory.servers() {
                let first = known.entry(server.id).or_insert_with(|| server.clone());
                prop_assert_eq!(&first.arrival, &server.arrival);
                prop_assert_eq!(first.index, server.index);
            }
            if let Ok(CommandResult::Joined { server, is_new: true, .. }) = reply {
                prop_assert!(before.server(server).is_none() && known.keys().all(|id| *id <= server));
            }
        }
    }
}

#[test]
fn a_server_that_comes_back_elsewhere_is_the_one_that_it_was() {
    let mut directory = Directory::default();
    directory.apply(bootstrap(1, 1)).unwrap();
    directory.apply(join(2)).unwrap();
    let moved = |address: &str| Command::SetAddresses {
        server: 2,
        address: address.to_owned(),
        peer_address: "kv2:18080".to_owned(),
        machine: 9,
    };
    let version = directory.version();
    assert_eq!(directory.apply(moved("kv2:8080")), Ok(CommandResult::Done));
    assert_eq!(
        directory.apply(moved("kv2:8080")),
        Ok(CommandResult::Unchanged)
    );
    assert_eq!(directory.version(), version + 1);
    let server = directory.server(2).unwrap();
    assert_eq!(server.arrival.address, "kv2:8080");
    assert!(server.has_moved() && !directory.server(1).unwrap().has_moved());
    assert_eq!(directory.apply(moved("")), Err(CommandRefusal::Address(0)));
    assert_eq!(Directory::decode(&directory.encode()), Ok(directory));
}
