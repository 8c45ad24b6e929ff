//! The depth of a client's load: the default, the bounds on it, and the wait for a deep queue.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::sleep;
use std::time::Duration;

use crate::harness::proxy::{is_answer, proxy};
use crate::harness::{Scratch, Server, client};
use batchkv_fakes::cluster::{Act, FakeCluster, PARTITIONS};

/// Without a bound this has 1,024 operations in flight for each server, and for each partition of a cluster.
const JOB: &str = "--records 2000 --batch-size 256 --tasks 4 --threads 2 --secs 1 --warmup-secs 0";

fn run(hosts: &str, words: &str) -> serde_json::Value {
    let scratch = Scratch::new("in-flight");
    let output = scratch.path().display();
    let (code, text, complaints) =
        client(&format!("--hosts {hosts} {JOB} {words} --output {output}"));
    assert_eq!(code, 0, "{words}: {text}{complaints}");
    let summary = scratch.summary("");
    assert!(summary["ops_per_sec"].as_f64().unwrap() > 0.0, "{text}");
    summary
}

fn in_flight(summary: &serde_json::Value) -> f64 {
    summary["in_progress_mean"].as_f64().unwrap()
}

#[test]
#[ignore = "full tier"]
fn the_bound_holds_for_several_servers() {
    let servers = [0, 1, 2].map(|index| Server::start(index, 3));
    let hosts = servers.each_ref().map(|it| it.address.as_str()).join(",");
    let summary = run(&hosts, "--in-flight 30 --window 2");
    assert_eq!(summary["flags"]["in-flight"], "30");
    assert!(in_flight(&summary) <= 30.0, "{summary}");
}

#[test]
fn the_bound_holds_for_a_cluster() {
    let world = FakeCluster::start(3, |_, _, _| Act::Serve);
    let summary = run(&world.addresses[0], "--in-flight 30 --workload A");
    assert!(in_flight(&summary) <= 30.0, "{summary}");
}

#[test]
#[ignore = "full tier"]
fn a_bound_or_a_rate_goes_to_a_cluster_from_few_tasks() {
    let world = FakeCluster::start(3, |_, _, _| Act::Serve);
    let server = Server::start(0, 1);
    let cluster = &world.addresses[0];
    for (host, flags, expected) in [
        (cluster, "--in-flight 1024", ["1", "1", "1024"]),
        (
            cluster,
            "--in-flight 9000 --batch-size 1 --operations 10000",
            ["1", "1", "1024"],
        ),
        (
            cluster,
            "--in-flight 70000 --threads 2 --operations 140000",
            ["2", "2", "1024"],
        ),
        (cluster, "--in-flight 1024 --threads 2", ["2", "2", "1024"]),
        (
            cluster,
            "--in-flight 1024 --threads 2 --tasks 4",
            ["4", "2", "1024"],
        ),
        (
            cluster,
            "--in-flight 1024 --threads 2 --window 1",
            ["128", "2", "1"],
        ),
        (
            &server.address,
            "--in-flight 1024 --threads 2",
            ["128", "2", "1"],
        ),
        (cluster, "--rate 1e5 --threads 2", ["2", "2", "64"]),
        (
            cluster,
            "--rate 1e5 --threads 2 --connections 3",
            ["3", "2", "43"],
        ),
        (
            cluster,
            "--rate 1e5 --threads 2 --in-flight 8",
            ["2", "2", "64"],
        ),
        (
            cluster,
            "--rate 1e5 --threads 2 --tasks 4",
            ["4", "2", "32"],
        ),
        (&server.address, "--rate 1e5 --threads 2", ["2", "2", "64"]),
        (
            &server.address,
            "--rate 1e5 --threads 2 --linger 1",
            ["128", "2", "1"],
        ),
    ] {
        let scratch = Scratch::new("in-flight");
        let output = scratch.path().display();
        // The fake answers a group in one frame, also the survey's long ones.
        let job = "--records 2000 --batch-size 64 --operations 3000 --value-bytes 32";
        let (code, text, complaints) =
            client(&format!("--hosts {host} {job} {flags} --output {output}"));
        assert_eq!(code, 0, "{flags}: {text}{complaints}");
        let summary = scratch.summary("");
        let found = ["tasks", "threads", "window"].map(|name| &summary["flags"][name]);
        assert_eq!(found, expected, "{flags}");
        assert_eq!(text.contains("in waves"), expected[2] == "1024", "{text}");
        let has_cluster_load = summary["flags"]["cluster-load"] == "true";
        assert_eq!(
            has_cluster_load,
            host == cluster && expected[2] != "1",
            "{flags}"
        );
    }
}

#[test]
fn full_requests_of_reads_take_no_writes_out_of_their_wave() {
    let write_groups = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&write_groups);
    let world = FakeCluster::start(3, move |_, _, options| {
        counted.fetch_add(options.sequence.is_some().into(), Ordering::Relaxed);
        Act::Serve
    });
    let groups_of = |operations| {
        // The reads fill several requests in each partition, and the writes none.
        let job = "--records 100 --chooser uniform --batch-size 100 --in-flight 1000 --no-verify";
        let host = &world.addresses[0];
        let (code, text, complaints) = client(&format!(
            "--hosts {host} {job} --warmup-secs 0 --operations {operations}"
        ));
        assert_eq!(code, 0, "{text}{complaints}");
        write_groups.swap(0, Ordering::Relaxed)
    };
    // Both runs also load the records.
    assert!(groups_of(1000) <= groups_of(1) + PARTITIONS);
}

#[test]
fn a_bound_of_one_leaves_one_task_and_carries_a_read_modify_write() {
    let server = Server::start(0, 1);
    let summary = run(&server.address, "--in-flight 1 --workload F");
    assert_eq!(summary["flags"]["tasks"], "1");
    assert!(in_flight(&summary) <= 1.0, "{summary}");
}

#[test]
fn an_open_loop_sends_its_arrivals_within_the_bound() {
    let server = Server::start(0, 1);
    // No batch fills or waits long enough in this run, so only the bound makes the client send.
    let summary = run(&server.address, "--in-flight 4 --rate 200 --linger 60000");
    assert_eq!(summary["offered"]["dropped"], 0, "{summary}");
}

#[test]
fn the_courses_flags_bound_a_client_of_several_servers() {
    let servers = [0, 1, 2].map(|index| Server::start(index, 3));
    let hosts = servers.each_ref().map(|it| it.address.as_str()).join(",");
    let summary = run(&hosts, "-numClients 4 -batchSize 64");
    assert!(in_flight(&summary) <= 256.0, "{summary}");
}

#[test]
fn the_default_load_is_deeper_for_a_cluster() {
    let read_groups = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&read_groups);
    let world = FakeCluster::start(3, move |_, _, options| {
        let is_read = options.sequence.is_none() && !options.opens;
        counted.fetch_add(is_read.into(), Ordering::Relaxed);
        Act::Serve
    });
    let server = Server::start(0, 1);
    for (host, tasks) in [(&server.address, 8), (&world.addresses[0], 32)] {
        let job = "--threads 2 --records 1 --workload C --operations 64";
        let (code, text, complaints) = client(&format!("--hosts {host} {job}"));
        assert_eq!(code, 0, "{text}{complaints}");
        assert!(
            text.contains(&format!("default load: {tasks} tasks")),
            "{text}"
        );
    }
    // Each task sends its share of the gets as one group.
    assert!(read_groups.load(Ordering::Relaxed) >= 32);
}

/// The queue has 100 answers, which take 10 s: twice as long as the client waits for a silent server.
#[test]
#[ignore = "full tier"]
fn a_client_waits_while_a_slow_link_delivers_its_answers() {
    let server = Server::start(0, 1);
    let slow = proxy(&server.address, |frame, mut to| {
        if is_answer(&frame) {
            sleep(Duration::from_millis(100));
        }
        to.write_all(&frame)
    });
    let summary = run(
        &slow,
        "--tasks 100 --threads 1 --connections 1 --workload C --secs 3",
    );
    assert_eq!(summary["unknown_ops"], 0);
}
