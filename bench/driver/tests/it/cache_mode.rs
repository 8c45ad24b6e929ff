//! `--cache` on servers that keep, forget or falsify records.

use serde_json::Value;

use crate::harness::{Lie, Scratch, Server, client, measure_with_two, reasons};
use crate::updates::{counted, measured};

fn count(summary: &Value, name: &str) -> u64 {
    summary["counts"][name].as_u64().unwrap()
}

#[test]
#[ignore = "full tier"]
fn a_record_is_missed_until_its_put_arrives() {
    let servers = [0, 1].map(|index| Server::start(index, 2));
    let hosts = format!("{},{}", servers[0].address, servers[1].address);
    let run = "--cache --workload C --tasks 1 --operations 500";
    for (words, misses) in [
        ("--records 10 --in-flight 1", 10),
        ("--records 10 --in-flight 1", 0),
        (
            "--records 1 --in-flight 25 --key-prefix b --value-bytes 999",
            25,
        ),
    ] {
        let summary = measured(&hosts, &format!("{run} {words}"), 0);
        let counts = ["reads", "updates", "fills"].map(|name| count(&summary, name));
        assert_eq!(counts, [500, 0, misses]);
        assert_eq!(summary["hit_rate"], (500 - misses) as f64 / 500.0);
    }
}

#[test]
#[ignore = "full tier"]
fn a_cache_may_forget_but_must_not_return_old_values() {
    for words in [
        "--rate 40000",
        "--mix read=0.8,update=0.1,delete=0.1",
        "--records 100000000000",
    ] {
        let words = format!("--cache --tasks 4 --batch-size 32 --operations 4000 {words}");
        let summary = measured(&Server::lying(Lie::LosesKeys).address, &words, 0);
        assert_eq!(count(&summary, "fills"), count(&summary, "misses"));
        assert!(reasons(&summary, "not-loaded").is_empty());
    }
    let server = Server::lying(Lie::DropsOverwrites);
    let summary = counted(&server.address, "--cache --workload A", 1);
    assert_eq!(reasons(&summary, "wrong-values").len(), 1);
}

#[test]
#[ignore = "full tier"]
fn the_hit_rate_is_that_of_all_clients() {
    let scratch = Scratch::new("cache");
    measure_with_two(&Server::lying(Lie::LosesKeys), &scratch, "--cache");
    let (_, text, _) = client(&format!("merge {}", scratch.path().display()));
    let parts = ["client-node1", "client-node2"].map(|name| scratch.summary(name));
    let sum = |name| count(&parts[0], name) + count(&parts[1], name);
    let percent = 100.0 * sum("hits") as f64 / (sum("hits") + sum("misses")) as f64;
    assert!(text.contains(&format!("hit rate {percent:.2} %")), "{text}");
    assert_eq!(count(&scratch.summary(""), "fills"), sum("fills"));
}

#[test]
fn contradictory_flags_are_refused() {
    for words in [
        "--load",
        "--audit",
        "--check-linearizability 1",
        "--workload F",
        "--mix update=1",
    ] {
        let (code, _, complaints) = client(&format!("--check --cache {words}"));
        assert!(
            code == 2 && complaints.contains("for '--cache'"),
            "{complaints}"
        );
    }
}
