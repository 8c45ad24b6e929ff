//! `--operations` ends a run by count, and YCSB's property files define runs.

use std::fs;

use crate::harness::{Scratch, Server, client};
use batchkv_fakes::cluster::{Act, FakeCluster};

/// Runs a client, and checks that its files have exactly `operations`, at the rate of the time that they took.
fn run(hosts: &str, words: &str, operations: u64) -> serde_json::Value {
    let scratch = Scratch::new("counted");
    let output = scratch.path().display();
    let (code, text, complaints) = client(&format!(
        "--hosts {hosts} --threads 2 {words} --output {output}"
    ));
    assert_eq!(code, 0, "{words}: {text}{complaints}");
    let table = fs::read_to_string(scratch.path().join("throughput.csv")).unwrap();
    let ops = |row: &str| row.split(',').nth(2).unwrap().parse::<u64>().unwrap();
    assert_eq!(
        table.lines().skip(1).map(ops).sum::<u64>(),
        operations,
        "{words}: {text}"
    );
    let summary = scratch.summary("");
    let [rate, secs] = ["ops_per_sec", "measured_secs"].map(|name| summary[name].as_f64().unwrap());
    assert_eq!((rate * secs).round(), operations as f64, "{words}: {text}");
    assert_eq!(secs.ceil(), (table.lines().count() - 1) as f64, "{text}");
    summary
}

#[test]
#[ignore = "full tier"]
fn the_count_is_exact_for_each_pacing() {
    for (words, operations) in [
        ("", 1),
        ("--workload F --batch-size 7 --tasks 5", 1003),
        ("--workload D --warmup-secs 1 --batch-size 16", 1003),
        ("--in-flight 3", 101),
        ("--rate 1000 --arrivals poisson", 301),
    ] {
        let server = Server::start(0, 1);
        run(
            &server.address,
            &format!("--records 500 --operations {operations} {words}"),
            operations,
        );
    }
}

#[test]
fn the_count_is_exact_for_a_cluster() {
    let world = FakeCluster::start(3, |_, _, _| Act::Serve);
    run(
        &world.addresses[0],
        "--records 500 --workload A --operations 777",
        777,
    );
}

#[test]
fn a_property_file_in_utf_16_defines_the_run() {
    let (server, scratch) = (Server::start(0, 1), Scratch::new("properties"));
    let text = "\u{FEFF}# caf\u{E9}\r\nrecordcount 300 \r\noperationcount=5\r\n";
    let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::create_dir_all(scratch.path()).unwrap();
    let file = scratch.path().join("workload");
    fs::write(&file, bytes).unwrap();
    let summary = run(
        &server.address,
        &format!("-p operationcount=200 -P {}", file.display()),
        200,
    );
    assert_eq!(summary["workload"]["records"], "300");
    assert_eq!(summary["workload"]["key_style"], "user");
}
