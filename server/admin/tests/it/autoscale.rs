//! Runs `batchkv-admin autoscale` against a small fake cluster. Stand-ins for external programs in PATH record their calls.

use crate::fake_server::serve;
use batchkv_protocol::control::FEATURE_CLUSTER;
use batchkv_protocol::operator::{
    ClusterStatus, GroupStatus, MachineUse, PartitionStatus, ServerState, ServerStatus,
};
use batchkv_protocol::{Control, OperatorAnswer, OperatorRequest};
use std::fs;
use std::io::{BufRead, BufReader, Lines};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Mutex;

/// Both programs write down their arguments, and change the number of pods as requested.
const PROGRAM: &str = r#"#!/bin/sh
cd "$(dirname "$0")"
echo "${0##*/} $*" >>calls
case "$*" in
*podIP*) echo 127.0.0.2 ;;
get*) cat servers ;;
*--replicas=*) echo "${*##*=}" >servers ;;
*) cat >>calls && echo 2 >servers ;;
esac
"#;

fn server(id: u64, address: &str, ops_per_sec: u64) -> ServerStatus {
    ServerStatus {
        id,
        index: id as u32,
        address: address.into(),
        peer_address: address.into(),
        machine: id,
        state: ServerState::Up,
        heard_millis: Some(0),
        ops_per_sec,
        refused_per_sec: 0,
        elections: 0,
        copies: 0,
        records: 1,
        bytes: 1,
        leads: 1,
        holds: 1,
        machine_use: MachineUse::default(),
    }
}

/// A directory with the programs, and a cluster with as many servers as its file `servers` says. A single server has a load for
/// two; two servers have none.
struct Stage {
    directory: PathBuf,
    address: String,
}

impl Stage {
    fn new(name: &str) -> Self {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        let _not_there = fs::remove_dir_all(&directory);
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("servers"), "1").unwrap();
        for program in ["kubectl", "ssh"] {
            let path = directory.join(program);
            fs::write(&path, PROGRAM).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (servers, itself) = (directory.join("servers"), address.clone());
        let drained = Mutex::new(None);
        serve(listener, FEATURE_CLUSTER, move |request| {
            let mut drained = drained.lock().unwrap();
            Control::OperatorAnswer(match request {
                OperatorRequest::Drain { server } => {
                    *drained = Some(server);
                    OperatorAnswer::Done
                }
                _ => {
                    let count = fs::read_to_string(&servers).unwrap();
                    let both = count.trim() == "2";
                    let mut seen = vec![server(1, &itself, if both { 0 } else { 2_000_000 })];
                    if both && *drained != Some(2) {
                        seen.push(server(2, "127.0.0.2:8080", 0));
                    }
                    OperatorAnswer::status(status(seen))
                }
            })
        });
        Self { directory, address }
    }

    fn scale(&self, words: &[&str]) -> Scaler {
        let path = std::env::var("PATH").unwrap();
        let mut child = Command::new(env!("CARGO_BIN_EXE_batchkv-admin"))
            .args([
                "--hosts",
                &self.address,
                "autoscale",
                "--min",
                "1",
                "--max",
                "3",
            ])
            .args([
                "--ops-per-server",
                "1M",
                "--grow-secs",
                "1",
                "--shrink-secs",
                "1",
            ])
            .args(["--cooldown-secs", "0"])
            .args(words)
            .env("PATH", format!("{}:{path}", self.directory.display()))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Scaler { child, lines }
    }

    fn calls(&self) -> String {
        fs::read_to_string(self.directory.join("calls")).unwrap_or_default()
    }
}

fn status(servers: Vec<ServerStatus>) -> ClusterStatus {
    ClusterStatus {
        cluster: 1,
        replicas: 1,
        servers,
        partitions: vec![PartitionStatus {
            incarnation: 1,
            bytes: 1,
            group: GroupStatus::default(),
        }],
        ..ClusterStatus::default()
    }
}

/// The running program; it is ended when this value is dropped.
struct Scaler {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Scaler {
    /// Waits for a line that contains `text`.
    fn says(&mut self, text: &str) -> String {
        let mut lines = self.lines.by_ref().map(Result::unwrap);
        lines.find(|line| line.contains(text)).expect(text)
    }
}

impl Drop for Scaler {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

#[test]
fn a_dry_run_says_what_it_would_do_and_why_and_does_nothing() {
    let stage = Stage::new("autoscale-dry");
    let mut scaler = stage.scale(&["--executor", "kubernetes:kv", "--dry-run"]);
    let said = scaler.says("2 wanted");
    assert_eq!(
        said,
        "1 server, 2000000 ops/s; 2 wanted: for 1 s operations kept at least 2.0 servers busy"
    );
    drop(scaler);
    assert_eq!(stage.calls(), "");
}

#[test]
#[ignore = "full tier"]
fn a_stateful_set_grows_and_loses_its_highest_ordinal_when_that_is_empty() {
    let stage = Stage::new("autoscale-kubernetes");
    let mut scaler = stage.scale(&["--executor", "kubernetes:kv"]);
    scaler.says("started pod kv-1");
    scaler.says("server 2 is empty, and ends");
    // The autoscaler reduces the set to one pod before it decides again.
    scaler.says("1 server, 2000000 ops/s");
    let expected = "\
kubectl get statefulset/kv -o jsonpath={.spec.replicas} {.spec.ordinals.start}
kubectl scale statefulset/kv --current-replicas=1 --replicas=2
kubectl get statefulset/kv -o jsonpath={.spec.replicas} {.spec.ordinals.start}
kubectl get pod/kv-1 -o jsonpath={.status.podIPs[*].ip}
kubectl scale statefulset/kv --current-replicas=2 --replicas=1
";
    assert!(stage.calls().starts_with(expected), "{}", stage.calls());
}

#[test]
fn a_server_is_started_on_the_first_free_host_of_a_file() {
    let stage = Stage::new("autoscale-ssh");
    let hosts = stage.directory.join("hosts");
    fs::write(&hosts, "127.0.0.1 # has one\nme@127.0.0.2:2222\n").unwrap();
    let executor = format!("ssh:{}", hosts.display());
    let more = ["--server-args", "--threads 2"];
    let mut scaler = stage.scale(&[&["--executor", &executor], &more[..]].concat());
    scaler.says("started a server at 127.0.0.2:8080 over ssh");
    scaler.says("server 2 is empty, and ends");
    let expected = format!(
        "ssh -o BatchMode=yes -p 2222 me@127.0.0.2 bash -s\ntype batchkv-server >/dev/null || exit\n\
         nohup batchkv-server --cluster --listen 127.0.0.2:8080 --join {} \
         --threads 2 </dev/null >batchkv-server.log 2>&1 &\n",
        stage.address
    );
    assert_eq!(stage.calls(), expected);
}
