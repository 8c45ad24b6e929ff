//! Tests of operators' requests and answers.

use super::encoded;
use crate::frames::control_body;
use batchkv_protocol::limits::{ADDRESS_BYTES_MAX, MEMBERS_MAX, PARTITIONS_MAX, SERVERS_MAX};
use batchkv_protocol::operator::{
    Digest, GroupStatus, MachineUse, MemberRole, MemberStatus, OtherCluster, PartitionStatus,
    ServerState, ServerStatus,
};
use batchkv_protocol::{ClusterStatus, Control, Malformed, OperatorAnswer, OperatorRequest, frame};

fn server(id: u64) -> ServerStatus {
    ServerStatus {
        id,
        index: 3,
        address: "127.0.0.1:8081".into(),
        peer_address: "127.0.0.1:9081".into(),
        machine: u64::MAX,
        state: ServerState::Draining,
        heard_millis: Some(251),
        ops_per_sec: 5_000_000,
        refused_per_sec: 300,
        elections: 2,
        copies: 1,
        records: 1 << 20,
        bytes: 1 << 33,
        leads: 5,
        holds: 16,
        machine_use: MachineUse {
            cpu_percent: 71,
            memory_percent: 72,
            link_percent: 73,
        },
    }
}

fn cluster() -> ClusterStatus {
    let member = |id, role, behind| MemberStatus { id, role, behind };
    let members = vec![
        member(1, MemberRole::Voter, Some(0)),
        member(300, MemberRole::Learner, None),
    ];
    let group = GroupStatus {
        leader: Some(1),
        term: 7,
        members,
    };
    ClusterStatus {
        cluster: u128::MAX / 3,
        replicas: 3,
        missing: 1,
        moves_paused: true,
        directory: group.clone(),
        servers: vec![server(1)],
        partitions: vec![PartitionStatus {
            bytes: 9,
            incarnation: 1,
            group,
        }],
    }
}

pub(crate) fn operator_frames() -> [Control; 23] {
    [
        Control::OperatorRequest(OperatorRequest::Status),
        Control::OperatorRequest(OperatorRequest::Transfer {
            partition: 300,
            to: 1 << 40,
        }),
        Control::OperatorRequest(OperatorRequest::Drain { server: 3 }),
        Control::OperatorRequest(OperatorRequest::Remove {
            server: 3,
            accept_data_loss: true,
        }),
        Control::OperatorRequest(OperatorRequest::SetReplicas { replicas: 2 }),
        Control::OperatorRequest(OperatorRequest::Rebalance),
        Control::OperatorRequest(OperatorRequest::ResetPartition {
            partition: 300,
            from: 3,
            accept_data_loss: true,
        }),
        Control::OperatorRequest(OperatorRequest::RecoverDirectory {
            accept_data_loss: true,
        }),
        Control::OperatorAnswer(OperatorAnswer::status(cluster())),
        Control::OperatorAnswer(OperatorAnswer::Done),
        Control::OperatorAnswer(OperatorAnswer::Refused {
            reason: "no".into(),
        }),
        Control::OperatorAnswer(OperatorAnswer::NotHere {
            address: "a:1".into(),
        }),
        Control::OperatorRequest(OperatorRequest::Mark { partition: 300 }),
        Control::OperatorRequest(OperatorRequest::DigestAt {
            partition: 300,
            entry: 1 << 40,
        }),
        Control::OperatorAnswer(OperatorAnswer::Marked { entry: 1 << 40 }),
        Control::OperatorRequest(OperatorRequest::Snapshot { partition: 300 }),
        Control::OperatorRequest(OperatorRequest::NextChunk { snapshot: 1 << 40 }),
        Control::OperatorRequest(OperatorRequest::OtherClusters),
        Control::OperatorAnswer(OperatorAnswer::OtherClusters(vec![OtherCluster {
            address: "kv1:8080".into(),
            cluster: u128::MAX / 3,
        }])),
        Control::OperatorRequest(OperatorRequest::RaiseVersions {
            partition: 300,
            version: 1 << 40,
        }),
        Control::OperatorAnswer(OperatorAnswer::Snapshot { snapshot: 7 }),
        Control::OperatorAnswer(OperatorAnswer::Chunk {
            crc: 9,
            bytes: vec![1, 2, 3],
        }),
        Control::OperatorAnswer(OperatorAnswer::Digest(Digest {
            applied: 1 << 40,
            records: 7,
            content: u64::MAX,
            state: 9,
        })),
    ]
}

#[test]
fn operators_frames() {
    let group = || (Some(1_u64), 7_u64, members());
    let members_of = group();
    let server = (
        (
            1_u64,
            3_u32,
            "127.0.0.1:8081",
            "127.0.0.1:9081",
            u64::MAX,
            2_u8,
        ),
        (
            Some(251_u64),
            5_000_000_u64,
            300_u64,
            2_u32,
            1_u32,
            1_u64 << 20,
            1_u64 << 33,
            5_u32,
            16_u32,
            [71_u8, 72, 73],
        ),
    );
    let status = (
        (15_u8, 0_u8, u128::MAX / 3, 3_u32, 1_u32, true),
        members_of,
        vec![server],
        vec![(1_u64, 9_u64, group())],
    );
    let expected = [
        encoded((14_u8, 0_u8)),
        encoded((14_u8, 1_u8, 300_u32, 1_u64 << 40)),
        encoded((14_u8, 2_u8, 3_u64)),
        encoded((14_u8, 4_u8, 3_u64, true)),
        encoded((14_u8, 5_u8, 2_u32)),
        encoded((14_u8, 8_u8)),
        encoded((14_u8, 11_u8, 300_u32, 3_u64, true)),
        encoded((14_u8, 12_u8, true)),
        encoded(status),
        encoded((15_u8, 1_u8)),
        encoded((15_u8, 2_u8, "no")),
        encoded((15_u8, 3_u8, "a:1")),
        encoded((14_u8, 9_u8, 300_u32)),
        encoded((14_u8, 10_u8, 300_u32, 1_u64 << 40)),
        encoded((15_u8, 4_u8, 1_u64 << 40)),
        encoded((14_u8, 13_u8, 300_u32)),
        encoded((14_u8, 14_u8, 1_u64 << 40)),
        encoded((14_u8, 16_u8)),
        encoded((15_u8, 8_u8, vec![("kv1:8080", u128::MAX / 3)])),
        encoded((14_u8, 15_u8, 300_u32, 1_u64 << 40)),
        encoded((15_u8, 6_u8, 7_u64)),
        encoded((15_u8, 7_u8, 9_u32, vec![1_u8, 2, 3])),
        encoded((15_u8, 5_u8, 1_u64 << 40, 7_u64, u64::MAX, 9_u64)),
    ];
    for (control, expected) in operator_frames().iter().zip(expected) {
        assert_eq!(control_body(control), expected, "{control:?}");
        assert_eq!(frame::kind(&expected), Ok(frame::Kind::Control));
        assert_eq!(Control::decode(&expected).as_ref(), Ok(control));
    }
}

fn members() -> Vec<(u64, u8, Option<u64>)> {
    vec![(1, 0, Some(0)), (300, 1, None)]
}

#[test]
fn a_status_that_cannot_be_is_refused() {
    let forge = |change: fn(&mut ClusterStatus)| {
        let mut forged = cluster();
        change(&mut forged);
        let answer = OperatorAnswer::Status(forged);
        Control::decode(&control_body(&Control::OperatorAnswer(answer)))
    };
    assert!(forge(|_| ()).is_ok());
    let every_server = |status: &mut ClusterStatus| {
        let members = &mut status.directory.members;
        *members = vec![members[0]; SERVERS_MAX as usize];
    };
    assert!(forge(every_server).is_ok(), "all are the directory's");
    let faults: [fn(&mut ClusterStatus); 7] = [
        |status| status.servers = vec![server(1); SERVERS_MAX as usize + 1],
        |status| status.servers[0].index = SERVERS_MAX,
        |status| status.servers[0].address.clear(),
        |status| status.servers[0].peer_address = "a".repeat(ADDRESS_BYTES_MAX + 1),
        |status| status.partitions = vec![PartitionStatus::default(); PARTITIONS_MAX as usize + 1],
        |status| {
            let members = &mut status.directory.members;
            *members = vec![members[0]; SERVERS_MAX as usize + 1];
        },
        |status| {
            let members = &mut status.partitions[0].group.members;
            *members = vec![members[0]; MEMBERS_MAX + 1];
        },
    ];
    for fault in faults {
        assert_eq!(forge(fault), Err(Malformed::Control));
    }
    let long = OperatorAnswer::Refused {
        reason: "a".repeat(513),
    };
    let long = control_body(&Control::OperatorAnswer(long));
    assert_eq!(Control::decode(&long), Err(Malformed::Control));
}

#[test]
fn a_status_too_large_for_a_frame_is_told_as_such() {
    let mut large = cluster();
    large.partitions = vec![large.partitions[0].clone(); PARTITIONS_MAX as usize];
    let whole = OperatorAnswer::status(large.clone());
    let read = Control::decode(&control_body(&Control::OperatorAnswer(whole.clone())));
    assert!(
        read == Ok(Control::OperatorAnswer(whole)),
        "a large one is read"
    );
    large.servers = vec![
        ServerStatus {
            address: "a".repeat(ADDRESS_BYTES_MAX),
            peer_address: "a".repeat(ADDRESS_BYTES_MAX),
            ..server(u64::MAX)
        };
        SERVERS_MAX as usize
    ];
    for partition in &mut large.partitions {
        let member = partition.group.members[1];
        partition.group.members = vec![
            MemberStatus {
                behind: Some(u64::MAX),
                ..member
            };
            MEMBERS_MAX
        ];
    }
    let OperatorAnswer::Refused { reason } = OperatorAnswer::status(large) else {
        panic!("it does not fit");
    };
    assert!(
        reason.contains("1024 servers and 4096 partitions"),
        "{reason}"
    );
}

#[test]
fn a_majority_is_lost_where_half_of_the_voters_or_fewer_can_vote() {
    let heard = |id, heard_millis| ServerStatus {
        id,
        heard_millis,
        ..server(1)
    };
    let status = ClusterStatus {
        servers: vec![heard(1, Some(0)), heard(2, Some(2000)), heard(3, Some(9))],
        ..cluster()
    };
    let group = |leader, members: &[(u64, MemberRole)]| GroupStatus {
        leader,
        term: 7,
        members: members
            .iter()
            .map(|&(id, role)| MemberStatus {
                id,
                role,
                behind: None,
            })
            .collect(),
    };
    let (voter, learner, stopped) = (MemberRole::Voter, MemberRole::Learner, MemberRole::Stopped);
    for (leader, members, is_lost) in [
        (None, vec![(1, voter), (2, voter), (3, voter)], false),
        (None, vec![(1, voter), (2, voter), (9, voter)], true),
        (None, vec![(1, voter), (2, voter), (3, stopped)], true),
        (None, vec![(1, voter), (2, voter), (3, learner)], true),
        (Some(1), vec![(1, voter), (2, voter)], false),
        (None, vec![(1, voter)], false),
    ] {
        let group = group(leader, &members);
        assert_eq!(status.has_lost_majority(&group), is_lost, "{group:?}");
    }
}
