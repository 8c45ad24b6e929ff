use std::collections::HashSet;

use batchkv_workload::{Identity, Inserts, Kind, Options, Phase, Stream, WorkerPosition};

use super::*;
use crate::command::verify::expected;

const BATCH_SIZE: usize = 8192;

fn spec(chooser: &str, theta: f64, records: u64, keys: &str) -> Spec {
    Spec::new(Options {
        chooser: Some(chooser.parse().unwrap()),
        key_style: keys.parse().unwrap(),
        theta,
        records,
        ..Options::default()
    })
    .unwrap()
}

fn dealt(spec: &Spec, dedup_batch_size: Option<usize>, request: &str) -> PartitionMap {
    deal(spec, dedup_batch_size, deal_request(request).unwrap())
}

/// The highest load over the mean.
fn imbalance(loads: &[f64]) -> f64 {
    loads.iter().copied().fold(0.0, f64::max) * loads.len() as f64 / loads.iter().sum::<f64>()
}

#[test]
#[ignore = "full tier"]
fn the_load_is_even_for_any_chooser_keys_and_number_of_servers() {
    for (chooser, theta, keys, servers) in [
        ("zipf", 0.99, "decimal", 4),
        ("zipf", 0.99, "user", 8),
        ("zipf", 0.6, "decimal", 5),
        ("zipf", 1.2, "user", 3),
        ("ycsb", 0.99, "decimal", 7),
        ("hotspot:0.001:0.9", 0.99, "decimal", 6),
    ] {
        let spec = spec(chooser, theta, 100_000, keys);
        let map = dealt(&spec, None, &servers.to_string());
        let found = imbalance(&expected(&spec, &map, servers).unwrap());
        assert!(found < 1.01, "{chooser} {theta} {keys} {servers}: {found}");
    }
}

#[test]
fn a_key_that_is_hotter_than_a_servers_share_gets_a_server_almost_to_itself() {
    let spec = spec("zipf", 2.0, 1000, "decimal");
    let shares = expected(&spec, &dealt(&spec, None, "4"), 4).unwrap();
    // The hottest key has 6 / pi^2 of the operations.
    assert!(imbalance(&shares) / 4.0 < 0.612, "{shares:?}");
}

#[test]
fn every_server_owns_a_partition_even_without_load() {
    let spec = spec("zipf", 0.99, 1, "decimal");
    for request in ["5", "5:8", "16:16", "1"] {
        let map = dealt(&spec, Some(BATCH_SIZE), request);
        let owners: HashSet<u32> = map.partitions().iter().map(|it| it.owner).collect();
        assert_eq!(owners.len() as u32, deal_request(request).unwrap().servers);
    }
}

#[test]
fn an_even_or_changing_load_keeps_p_mod_n() {
    let modulo = PartitionMap::fixed(4, 4).unwrap();
    let uniform = spec("uniform", 0.99, 1_000_000, "decimal");
    assert_eq!(dealt(&uniform, None, "4"), modulo);
    let workload = "D".parse().unwrap();
    let latest = Spec::new(Options {
        workload,
        ..Options::default()
    });
    assert_eq!(dealt(&latest.unwrap(), None, "4"), modulo);
}

/// The values that each server sends for a stream of operations, if a request gets each value once.
fn values_sent(spec: &Spec, map: &PartitionMap) -> Vec<f64> {
    let identity = Identity {
        seed: 1,
        client: 0,
        task: 0,
        phase: Phase::Run,
    };
    let mut stream = Stream::new(spec, identity);
    let mut inserts = Inserts::new(spec.records(), WorkerPosition::new(0, 1, 0, 1).unwrap());
    let mut requests = vec![(0, HashSet::new()); map.servers() as usize];
    let mut values = vec![0.0; requests.len()];
    for _ in 0..3_000_000 {
        let operation = stream.next(&mut inserts);
        let key = spec.keys().key(operation.record);
        let owner = map.partitions()[map.partition_of(key.as_bytes()) as usize].owner as usize;
        let (operations, sent) = &mut requests[owner];
        match operation.kind {
            Kind::Read => values[owner] += f64::from(u8::from(sent.insert(operation.record))),
            _ => drop(sent.remove(&operation.record)),
        }
        *operations += 1;
        if *operations % BATCH_SIZE == 0 {
            sent.clear();
        }
    }
    values
}

#[test]
#[ignore = "full tier"]
fn with_repeated_values_the_bytes_are_even() {
    let spec = spec("zipf", 0.99, 200_000, "decimal");
    let [by_bytes, by_operations] = [Some(BATCH_SIZE), None]
        .map(|dedup| imbalance(&values_sent(&spec, &dealt(&spec, dedup, "8"))));
    assert!(by_bytes < 1.03, "{by_bytes}");
    assert!(by_operations > by_bytes + 0.02, "{by_operations}");
}

#[test]
fn partitions_are_dealt_by_the_keys_with_their_prefix() {
    let plain = spec("zipf", 0.99, 2_000, "decimal");
    let prefixed = Spec::new(Options {
        records: 2_000,
        key_style: plain.key_style(),
        key_prefix: "bench:".parse().ok(),
        ..Options::default()
    })
    .unwrap();
    let [own, other] = [&prefixed, &plain]
        .map(|it| imbalance(&expected(&prefixed, &dealt(it, None, "4:64"), 4).unwrap()));
    assert!(own < 1.01 && other > 1.05, "{own} {other}");
}

#[test]
fn impossible_requests_are_refused() {
    for typed in ["", "0", "1025", "4:", "4:2", "4:12", "4:8192", "4:8:8", "x"] {
        assert!(deal_request(typed).is_err(), "{typed}");
    }
}
