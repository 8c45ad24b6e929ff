//! `--in-flight` bounds a client's operations, whatever the number of servers and partitions.

use crate::fake_cluster::{Act, FakeCluster};
use crate::harness::{Scratch, Server, client};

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
