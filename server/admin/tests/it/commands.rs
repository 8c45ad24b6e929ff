//! Runs the program against small fake servers, which answer as each test tells them to.

use crate::fake_server::serve;
use batchkv_journal::{Disk, Options, Replay, open};
use batchkv_protocol::control::FEATURE_CLUSTER;
use batchkv_protocol::operator::{
    ClusterStatus, Digest, GroupStatus, MachineUse, MemberRole, MemberStatus, PartitionStatus,
    ServerState, ServerStatus,
};
use batchkv_protocol::{Control, ErrorFrame, OperatorAnswer, OperatorRequest};
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// An address without a listener: the system assigns this port to no program.
const NOBODY: &str = "127.0.0.1:1";

/// Starts a server with these features, which answers operators by `answer`; returns its address.
pub(crate) fn start(
    features: u64,
    answer: impl Fn(OperatorRequest) -> Control + Send + Sync + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    serve(listener, features, answer);
    address
}

fn admin(words: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_batchkv-admin"));
    command.args(words).output().unwrap()
}

/// The program's output after success.
fn printed(words: &[&str]) -> String {
    let output = admin(words);
    let complaint = String::from_utf8(output.stderr).unwrap();
    assert!(
        output.status.success() && complaint.is_empty(),
        "{complaint}"
    );
    String::from_utf8(output.stdout).unwrap()
}

/// The program's error message, with this exit code.
pub(crate) fn complaint(words: &[&str], code: i32) -> String {
    let output = admin(words);
    let complaint = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(code), "{complaint}");
    assert!(output.stdout.is_empty());
    complaint
}

fn group(leader: Option<u64>, behind: Option<u64>) -> GroupStatus {
    let member = |id, role, behind| MemberStatus { id, role, behind };
    GroupStatus {
        leader,
        term: 7,
        members: vec![
            member(1, MemberRole::Voter, Some(0)),
            member(12, MemberRole::Learner, behind),
        ],
    }
}

pub(crate) fn status() -> ClusterStatus {
    let server = |id, address: &str, state, heard_millis| ServerStatus {
        id,
        index: id as u32,
        address: address.into(),
        peer_address: "127.0.0.1:9001".into(),
        machine: 5,
        state,
        heard_millis,
        ops_per_sec: 5_000_000,
        refused_per_sec: 0,
        elections: 1,
        copies: id as u32 / 12,
        records: 10_000,
        bytes: 3 << 20,
        leads: 2,
        holds: 2,
        machine_use: MachineUse::default(),
    };
    let partition = |leader, behind| PartitionStatus {
        incarnation: 1,
        bytes: 5 << 19,
        group: group(leader, behind),
    };
    ClusterStatus {
        cluster: 0xABC,
        replicas: 2,
        missing: 1,
        moves_paused: false,
        directory: group(Some(1), None),
        servers: vec![
            server(1, NOBODY, ServerState::Up, Some(12)),
            server(12, "127.0.0.1:18082", ServerState::Joining, Some(3400)),
        ],
        partitions: vec![partition(Some(1), Some(120)), partition(None, None)],
    }
}

/// A cluster of one server that shows `status`, and accepts every request.
fn cluster() -> String {
    start(FEATURE_CLUSTER, |request| {
        Control::OperatorAnswer(match request {
            OperatorRequest::Status => OperatorAnswer::status(status()),
            OperatorRequest::Transfer { partition: 1, .. } => OperatorAnswer::Refused {
                reason: "server 12 has no vote".into(),
            },
            _ => OperatorAnswer::Done,
        })
    })
}

#[test]
fn a_status_for_people() {
    let shown = printed(&["--hosts", &cluster(), "status"]);
    let expected = "\
cluster 00000000000000000000000000000abc: 2 replicas of each of 2 partitions, 1 partition without a leader, 1 replica \
missing, 1 server silent
now: 1 partition being copied, 2 elections in the last minute

directory: leader 1, term 7, members 1, 12 learner
version: no answer from server 1, 12

server  address          state    heard        ops/s  records  MiB  leads  holds
     1  127.0.0.1:1      up       now        5000000    10000  3.0      2      2
    12  127.0.0.1:18082  joining  3.4 s ago  5000000    10000  3.0      2      2

partition  leader  term  MiB  members (entries behind)
        0  1          7  2.5  1, 12 learner (120)
        1  none       7  2.5  1, 12 learner
";
    assert_eq!(shown, expected);
}

#[test]
fn a_status_says_what_to_do_about_a_majority_that_is_lost() {
    let mut lost = status();
    lost.partitions[1].group.members.remove(0);
    lost.partitions[1].group.members[0].role = MemberRole::Voter;
    let cluster = start(FEATURE_CLUSTER, move |_| {
        Control::OperatorAnswer(OperatorAnswer::status(lost.clone()))
    });
    let shown = printed(&["--hosts", &cluster, "status"]);
    let told = "majority lost: 1. Restart or reconnect the missing servers; if their data is gone, `reset-partition 1 --from \
                SERVER --accept-data-loss` continues with the data of the remaining servers\n";
    assert!(shown.contains(told), "{shown}");
}

/// A cluster of three servers without faults.
fn whole() -> ClusterStatus {
    let mut whole = status();
    let member = whole.directory.members[0];
    let group = GroupStatus {
        leader: Some(1),
        term: 7,
        members: (1..=3).map(|id| MemberStatus { id, ..member }).collect(),
    };
    let server = whole.servers[0].clone();
    let servers = (1..=3).map(|id| ServerStatus {
        id,
        ..server.clone()
    });
    whole.servers = servers.collect();
    whole.replicas = 5;
    whole.partitions.truncate(1);
    whole.partitions[0].group = group.clone();
    whole.directory = group;
    whole
}

#[test]
fn whoever_waits_for_a_whole_cluster_is_told_what_it_lacks() {
    let mut gone = whole();
    gone.servers[2].state = ServerState::Gone;
    gone.servers[2].heard_millis = None;
    type Case = (&'static str, fn(&mut ClusterStatus));
    let cases: [Case; 8] = [
        (
            "server 2 at 127.0.0.1:1 is catching up by snapshots",
            |it| {
                it.servers[1].copies = 1;
            },
        ),
        ("server 2 at 127.0.0.1:1 is silent", |it| {
            it.servers[1].heard_millis = Some(2000);
        }),
        ("server 3 at 127.0.0.1:1 is joining", |it| {
            it.servers[2].state = ServerState::Joining;
        }),
        ("the directory has 1 of 3 voters", |it| {
            it.directory.members.truncate(1);
        }),
        ("partition 0 has no leader", |it| {
            it.partitions[0].group.leader = None;
        }),
        ("partition 0 has 2 of 3 replicas", |it| {
            it.partitions[0].group.members[2].role = MemberRole::Learner;
        }),
        (
            "partition 0 has a replica on server 2 that lacks entries",
            |it| {
                it.partitions[0].group.members[1].behind = Some(5000);
            },
        ),
        ("partition 0 waits for server 9, which is silent", |it| {
            it.partitions[0].group.members[1].id = 9;
        }),
    ];
    assert_eq!(whole().unrest(), None);
    for (reason, change) in cases {
        let mut changed = whole();
        change(&mut changed);
        assert_eq!(changed.unrest().as_deref(), Some(reason));
    }
    let waits = "partition 0 waits for server 3, which is silent";
    assert_eq!(gone.unrest().as_deref(), Some(waits));
}

#[test]
#[ignore = "full tier"]
fn a_status_waits_until_the_next_server_may_be_stopped() {
    let looks = AtomicUsize::new(0);
    let cluster = start(FEATURE_CLUSTER, move |_| {
        // The cluster looks healthy for a moment, as after a kill that no server has noticed yet.
        let is_whole = !(2..6).contains(&looks.fetch_add(1, Ordering::Relaxed));
        let mut seen = whole();
        seen.partitions[0].group.leader = is_whole.then_some(1);
        Control::OperatorAnswer(OperatorAnswer::status(seen))
    });
    let hosts = [NOBODY, &cluster].join(",");
    let began = std::time::Instant::now();
    assert!(printed(&["--hosts", &hosts, "status", "--wait", "60"]).starts_with("cluster "));
    assert!(began.elapsed().as_millis() > 2500, "it had to look again");
    let never = start(FEATURE_CLUSTER, |_| {
        Control::OperatorAnswer(OperatorAnswer::status(status()))
    });
    let said = complaint(&["--hosts", &never, "status", "--wait", "1"], 1);
    assert!(
        said.contains("after 1 s: server 12 at 127.0.0.1:18082 is silent"),
        "{said}"
    );
}

#[test]
fn a_status_for_programs() {
    let shown = printed(&["status", "--json", "--hosts", &cluster()]);
    let shown: serde_json::Value = serde_json::from_str(&shown).unwrap();
    assert_eq!(shown["cluster"], "00000000000000000000000000000abc");
    assert_eq!(shown["missing_replicas"], 1);
    assert_eq!(shown["servers"][1]["id"], 12);
    assert_eq!(shown["servers"][1]["state"], "joining");
    assert_eq!(shown["servers"][1]["heard_millis"], 3400);
    assert_eq!(shown["partitions"][0]["members"][1]["behind_entries"], 120);
    assert_eq!(shown["partitions"][1]["number"], 1);
    assert!(shown["partitions"][1]["leader"].is_null());
    assert_eq!(shown["directory"]["members"][1]["voter"], false);
}

#[test]
fn leadership_is_transferred_by_the_leader_that_is_asked() {
    let leader = cluster();
    let named = leader.clone();
    let other = start(FEATURE_CLUSTER, move |request| {
        Control::OperatorAnswer(match request {
            OperatorRequest::Status => OperatorAnswer::status(status()),
            _ => OperatorAnswer::NotHere {
                address: named.clone(),
            },
        })
    });
    let said = printed(&["--hosts", &other, "transfer", "0", "12"]);
    assert_eq!(said, "server 12 leads partition 0\n");
    let said = printed(&["--hosts", &other, "transfer", "0", "127.0.0.1:18082"]);
    assert_eq!(said, "server 12 leads partition 0\n");
    let said = complaint(&["--hosts", &other, "transfer", "1", "12"], 1);
    assert!(
        said.contains(&leader) && said.contains("refuses: server 12 has no vote"),
        "{said}"
    );
    let said = complaint(&["--hosts", &other, "transfer", "0", "9"], 1);
    assert!(said.contains("no server 9: there are 1, 12"), "{said}");
}

#[test]
fn redirects_between_servers_are_bounded() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let itself = listener.local_addr().unwrap().to_string();
    let names = |address: String| {
        move |request| {
            Control::OperatorAnswer(match request {
                OperatorRequest::Status => OperatorAnswer::status(status()),
                _ => OperatorAnswer::NotHere {
                    address: address.clone(),
                },
            })
        }
    };
    serve(listener, FEATURE_CLUSTER, names(itself.clone()));
    let said = complaint(&["--hosts", &itself, "transfer", "0", "1"], 1);
    assert!(said.contains("leaders are changing, try again"), "{said}");

    let deserted = start(FEATURE_CLUSTER, names(NOBODY.into()));
    let said = complaint(&["--hosts", &deserted, "transfer", "0", "1"], 1);
    assert!(
        said.contains(&format!(
            "redirects to the server at {NOBODY}, which does not answer"
        )),
        "{said}"
    );
}

#[test]
fn a_drain_is_followed_until_the_server_is_empty() {
    let (drains, looks) = (AtomicBool::new(false), AtomicUsize::new(0));
    let cluster = start(FEATURE_CLUSTER, move |request| {
        let mut seen = status();
        match request {
            OperatorRequest::Drain { server: 12 } => drains.store(true, Ordering::Relaxed),
            OperatorRequest::Status if !drains.load(Ordering::Relaxed) => {}
            OperatorRequest::Status => match looks.fetch_add(1, Ordering::Relaxed) {
                0 => seen.servers[1].state = ServerState::Draining,
                _ => seen.servers.truncate(1),
            },
            _ => return Control::OperatorAnswer(OperatorAnswer::Done),
        }
        Control::OperatorAnswer(match request {
            OperatorRequest::Status => OperatorAnswer::status(seen),
            _ => OperatorAnswer::Done,
        })
    });
    let output = admin(&["--hosts", &cluster, "drain", "12"]);
    let said = String::from_utf8(output.stdout).unwrap();
    assert_eq!(said, "server 12 is empty, and ends\n");
    // One server is up, but the cluster should have two replicas.
    let progress = String::from_utf8(output.stderr).unwrap();
    let expected =
        "server 12: 2 partitions to move, 5.0 of 5.0 MiB; it waits for 1 further server\n";
    assert_eq!(progress, expected);
}

/// A server of one partition with `replicas` copies, each on a server with the same address. `digest` returns the digest for the
/// nth request.
fn replicated(
    replicas: u64,
    digest: impl Fn(usize) -> Option<Digest> + Send + Sync + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let itself = listener.local_addr().unwrap().to_string();
    let mut seen = status();
    let server = ServerStatus {
        address: itself.clone(),
        ..seen.servers[0].clone()
    };
    let member = seen.directory.members[0];
    seen.partitions.truncate(1);
    seen.partitions[0].group.members = (1..=replicas)
        .map(|id| MemberStatus { id, ..member })
        .collect();
    seen.servers = (1..=replicas)
        .map(|id| ServerStatus {
            id,
            ..server.clone()
        })
        .collect();
    let asked = AtomicUsize::new(0);
    serve(listener, FEATURE_CLUSTER, move |request| {
        Control::OperatorAnswer(match request {
            OperatorRequest::Status => OperatorAnswer::status(seen.clone()),
            OperatorRequest::Mark { partition: 0 } => OperatorAnswer::Marked { entry: 9 },
            OperatorRequest::DigestAt {
                partition: 0,
                entry: 9,
            } => match digest(asked.fetch_add(1, Ordering::Relaxed)) {
                Some(digest) => OperatorAnswer::Digest(digest),
                None => OperatorAnswer::Refused {
                    reason: "it was copied".into(),
                },
            },
            other => panic!("{other:?}"),
        })
    });
    itself
}

#[test]
fn verify_names_replicas_that_differ() {
    let digest = |records| Digest {
        applied: 9,
        records,
        content: 5,
        state: 6,
    };
    // The first request comes during a copy.
    let same = replicated(3, move |asked| (asked != 1).then_some(digest(4)));
    let said = printed(&["--hosts", &same, "verify"]);
    assert_eq!(
        said,
        "all replicas are the same: 3 replicas of 1 partition, 4 records\n"
    );
    let differ = replicated(2, move |asked| Some(digest(4 + asked as u64)));
    let said = complaint(&["--hosts", &differ, "verify"], 1);
    assert!(
        said.contains("partition 0: replicas differ at entry 9: server 1 has 4 records (")
            && said.contains("server 2 has 5 records ("),
        "{said}"
    );
    let never = replicated(2, |_| None);
    let said = complaint(&["--hosts", &never, "verify", "--patience-secs", "1"], 1);
    assert!(
        said.contains("partition 0 is not compared") && said.contains("it was copied"),
        "{said}"
    );
}

#[test]
fn commands_wait_for_an_election() {
    let asked = AtomicUsize::new(0);
    let cluster = start(FEATURE_CLUSTER, move |_| {
        Control::OperatorAnswer(match asked.fetch_add(1, Ordering::Relaxed) {
            0 => OperatorAnswer::Refused {
                reason: "the directory has no leader at the moment".into(),
            },
            _ => OperatorAnswer::Done,
        })
    });
    let said = printed(&["--hosts", &cluster, "pause-moves"]);
    assert!(said.contains("until `resume-moves`"), "{said}");
}

#[test]
fn commands_are_sent_by_name() {
    let asked = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&asked);
    let cluster = start(FEATURE_CLUSTER, move |request| {
        Control::OperatorAnswer(match request {
            OperatorRequest::Status => OperatorAnswer::status(status()),
            other => {
                seen.lock().unwrap().push(other);
                OperatorAnswer::Done
            }
        })
    });
    let (server, accept_data_loss) = (12, true);
    for (words, order) in [
        ("undrain 12", OperatorRequest::Undrain { server }),
        (
            "remove 127.0.0.1:18082 --accept-data-loss",
            OperatorRequest::Remove {
                server,
                accept_data_loss,
            },
        ),
        (
            "set replicas 3",
            OperatorRequest::SetReplicas { replicas: 3 },
        ),
        (
            "reset-partition 1 --from 12 --accept-data-loss",
            OperatorRequest::ResetPartition {
                partition: 1,
                from: server,
                accept_data_loss,
            },
        ),
        (
            "recover-directory --accept-data-loss",
            OperatorRequest::RecoverDirectory { accept_data_loss },
        ),
        ("pause-moves", OperatorRequest::PauseMoves),
        ("resume-moves", OperatorRequest::ResumeMoves),
    ] {
        let words: Vec<&str> = words.split(' ').collect();
        printed(&[&["--hosts", &cluster], &words[..]].concat());
        assert_eq!(asked.lock().unwrap().pop(), Some(order));
    }
    assert!(complaint(&["set", "replicas", "8"], 2).contains("from 1 to 7"));
}

#[test]
fn a_reset_goes_on_after_a_refusal_and_names_the_partitions_that_it_has_restarted() {
    let cluster = start(FEATURE_CLUSTER, |request| {
        Control::OperatorAnswer(match request {
            OperatorRequest::Status => OperatorAnswer::status(status()),
            OperatorRequest::ResetPartition { partition: 1, .. } => OperatorAnswer::Refused {
                reason: "partition 1 has a leader".to_owned(),
            },
            _ => OperatorAnswer::Done,
        })
    });
    let line = format!("--hosts {cluster} reset-partition 0 1 2 --from 12 --accept-data-loss");
    let said = complaint(&Vec::from_iter(line.split(' ')), 1);
    assert!(said.contains("partition 1 has a leader"), "{said}");
    assert!(said.contains("only partitions 0, 2 restarted"), "{said}");
}

#[test]
fn a_server_outside_a_cluster_differs_from_an_unreachable_one() {
    let outside = start(0, |_| Control::CountersRequest);
    let said = complaint(&["--hosts", &outside, "pause-moves"], 1);
    assert!(
        said.contains("is in no cluster") && said.contains(&outside),
        "{said}"
    );
    // The health check of a container asks for the status, whatever runs there.
    let said = printed(&["--hosts", &outside, "status"]);
    assert!(said.contains("serves clients"), "{said}");
    complaint(&["--hosts", &outside, "status", "--json"], 1);

    let said = complaint(&["--hosts", NOBODY, "status"], 1);
    assert!(
        said.contains(&format!("no batchkv server at {NOBODY}")),
        "{said}"
    );

    // The program asks the first host that is a member.
    let hosts = [NOBODY, &outside, &cluster()].join(",");
    assert!(printed(&["--hosts", &hosts, "status"]).starts_with("cluster "));

    let error = start(FEATURE_CLUSTER, |_| {
        Control::Error(ErrorFrame {
            text: "full".into(),
        })
    });
    let said = complaint(&["--hosts", &error, "status"], 1);
    assert!(said.contains("says: full"), "{said}");
}

pub(crate) struct Empty;

impl Replay for Empty {
    fn block(&mut self, _body: &[u8]) -> Result<(), String> {
        Err("it is new".to_owned())
    }

    fn record(&mut self, _sequence: u64, _body: &[u8]) -> Result<(), String> {
        Err("it is new".to_owned())
    }
}

#[test]
fn check_data_names_damage_in_a_directory() {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("check-data");
    if directory.exists() {
        fs::remove_dir_all(&directory).unwrap();
    }
    let words = ["check-data", directory.to_str().unwrap()];
    assert!(complaint(&words, 1).contains("no server keeps its records there"));
    assert!(!directory.exists());
    let options = Options {
        store: [5; 16],
        segment_bytes: 4096,
        zeros_bytes: 0,
    };
    let disk = Disk::take(&directory).unwrap();
    let (mut journal, _) = open(disk, options, &mut Empty).unwrap();
    let mut tail = journal.tail();
    for number in 0..3_u8 {
        let value = [number; 42];
        let row = batchkv_journal::LogRow::plain(b"k", Some(&value));
        tail.append(0, |body| (0..2).for_each(|_| row.write(body)));
    }
    journal.sync(&tail).unwrap();
    assert!(complaint(&words, 1).contains("a server uses it"));
    drop(journal);
    let said = printed(&words);
    assert!(
        said.contains(
            ": 6 writes in the log, 0.0 MiB of log and checkpoint: all checksums match\n"
        ),
        "{said}"
    );
    let log = directory.join("journal-00000000000000000001.log");
    let mut bytes = fs::read(&log).unwrap();
    bytes[200] ^= 1;
    fs::write(&log, bytes).unwrap();
    let said = complaint(&words, 1);
    assert!(
        said.contains("journal-00000000000000000001.log, byte 164:"),
        "{said}"
    );
}

#[test]
fn wrong_usage_is_named() {
    let said = complaint(&["transfer", "5000", "1"], 2);
    assert!(said.contains("from 0 to 4095"), "{said}");
    assert!(complaint(&["look"], 2).contains("look"));
}
