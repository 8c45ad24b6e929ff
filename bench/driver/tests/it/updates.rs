//! Times to live, increments and compare-and-sets, on correct servers and on one that changes their effects.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU64, Ordering};

use batchkv_protocol::record::{Effect, Record, parse_number};
use batchkv_protocol::{AnswerSink, Counters, Key, Refusal};
use batchkv_store::{ChunkOperation, Delegate, Engine, Partitioned, Usage};
use serde_json::Value;

use crate::harness::{PARTITIONS, Scratch, Server, client, measure_with_two, reasons};

const SMALL: &str = "--records 200 --batch-size 32 --tasks 4 --threads 2";

#[derive(Clone, Copy)]
enum Lie {
    /// Stores the sum of one increment with this error.
    Miscounts(i64),
    /// Gives a record no new version.
    KeepsVersions,
    /// Stores this deadline; 0 is none.
    Deadline(u64),
}

struct Liar {
    lie: Lie,
    store: Partitioned,
    writes: AtomicU64,
}

fn lying(lie: Lie) -> Server {
    let (store, writes) = (Partitioned::new(PARTITIONS, None), AtomicU64::new(0));
    Server::with(0, 1, Liar { lie, store, writes })
}

impl Engine for Liar {
    fn apply(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut impl AnswerSink,
        counters: &mut Counters,
    ) -> usize {
        self.store.apply(chunk, answers, counters)
    }

    fn apply_with<A: AnswerSink>(
        &self,
        chunk: &[ChunkOperation<'_>],
        answers: &mut A,
        counters: &mut Counters,
        delegate: &mut dyn Delegate<A>,
    ) -> usize {
        self.store.apply_with(chunk, answers, counters, delegate)
    }

    fn modify<'b>(
        &self,
        partition: u32,
        key: Key<'_>,
        buffer: &'b mut Vec<u8>,
        decide: impl FnOnce(Option<Record<'b>>) -> Effect<'b>,
    ) -> Result<(), Refusal> {
        self.store.modify(partition, key, buffer, |old| {
            let mut effect = decide(old);
            if let Effect::Write(new) = &mut effect {
                let old_version = old.map_or(0, |old| old.meta.version);
                match self.lie {
                    Lie::Miscounts(error) if self.writes.fetch_add(1, Ordering::Relaxed) == 20 => {
                        let sum = parse_number(new.value).unwrap() + error;
                        new.value = sum.to_string().leak().as_bytes();
                    }
                    Lie::KeepsVersions if old_version != 0 => new.meta.version = old_version,
                    Lie::Deadline(deadline) => new.meta.deadline = deadline,
                    _ => {}
                }
            }
            effect
        })
    }

    fn usage(&self) -> Usage {
        self.store.usage()
    }
}

/// The summary of a run that ends with this exit status.
pub(crate) fn measured(hosts: &str, words: &str, status: i32) -> Value {
    let scratch = Scratch::new("updates");
    let output = scratch.path().display();
    let (code, text, complaints) = client(&format!("--hosts {hosts} {words} --output {output}"));
    assert_eq!(code, status, "{words}: {text}{complaints}");
    scratch.summary("")
}

pub(crate) fn counted(hosts: &str, words: &str, status: i32) -> Value {
    measured(hosts, &format!("{SMALL} --operations 4000 {words}"), status)
}

#[test]
#[ignore = "full tier"]
fn each_run_on_the_same_servers_audits_its_own_increments() {
    let servers = [0, 1].map(|index| Server::start(index, 2));
    let hosts = format!("{},{}", servers[0].address, servers[1].address);
    for words in ["", "--no-load", "--ttl 1ms --keys user --key-prefix b:"] {
        let summary = counted(&hosts, &format!("--mix incr=1 {words}"), 0);
        assert_eq!(summary["counts"]["increments"], 4000);
        assert_eq!(summary["increments"]["counted"], 4000);
        assert_eq!(summary["increments"]["read_back"], 200);
    }
}

#[test]
fn one_dropped_or_doubled_increment_is_invalid() {
    for (error, words) in [(-1, "lack 1 ("), (1, "have 1 too many")] {
        let summary = counted(
            &lying(Lie::Miscounts(error)).address,
            "--mix read=0.5,incr=0.5",
            1,
        );
        assert!(reasons(&summary, "wrong-counters")[0].contains(words));
    }
}

#[test]
#[ignore = "full tier"]
fn the_merge_audits_the_increments_of_two_clients() {
    for (error, outcome) in [(0, "fine"), (-1, "spoke")] {
        let scratch = Scratch::new("increments");
        measure_with_two(&lying(Lie::Miscounts(error)), &scratch, "--mix incr=1");
        client(&format!("merge {}", scratch.path().display()));
        let summary = scratch.summary("");
        let mut checked = summary["checked"].as_array().unwrap().iter();
        let line = checked.find(|line| line["rule"] == "wrong-counters");
        assert_eq!(line.unwrap()["outcome"], outcome);
    }
}

#[test]
fn of_a_batch_on_one_version_one_compare_and_set_succeeds() {
    let words = "--mix cas=1 --records 1 --tasks 1 --batch-size 10 --operations 1000";
    let summary = measured(&Server::start(0, 1).address, words, 0);
    assert_eq!(summary["counts"]["compare_and_sets"], 100);
    assert_eq!(summary["counts"]["conflicts"], 900);
    assert!(reasons(&summary, "conflicts")[0].starts_with("90.0 %"));
    let summary = measured(&lying(Lie::KeepsVersions).address, words, 1);
    assert_eq!(reasons(&summary, "not-atomic").len(), 1);
}

#[test]
#[ignore = "full tier"]
fn compare_and_sets_pass_the_other_checks_at_any_pacing() {
    let server = Server::start(0, 1);
    for pacing in ["--ttl 1h", "--rate 40000", "--in-flight 20"] {
        let words = format!("--workload F-atomic --audit --check-linearizability 1 {pacing}");
        let counts = &counted(&server.address, &words, 0)["counts"];
        let kinds = ["reads", "compare_and_sets", "conflicts"];
        assert_eq!(
            kinds
                .iter()
                .filter_map(|kind| counts[kind].as_u64())
                .sum::<u64>(),
            4000
        );
    }
}

#[test]
#[ignore = "full tier"]
fn a_miss_is_a_fault_unless_the_record_may_have_expired() {
    let server = lying(Lie::Deadline(1));
    let summary = counted(&server.address, "--workload A --audit --ttl 1ms", 0);
    assert_eq!(summary["counts"]["hits"], 0);
    let summary = counted(&server.address, "--workload A --ttl 1h", 1);
    assert_eq!(reasons(&summary, "misses").len(), 1);
}

#[test]
#[ignore = "full tier"]
fn a_record_that_outlives_its_time_is_invalid() {
    let words = format!("{SMALL} --mix insert=1 --ttl 1ms --rate 200 --operations 600");
    measured(&Server::start(0, 1).address, &words, 0);
    let summary = measured(&lying(Lie::Deadline(0)).address, &words, 1);
    assert!(reasons(&summary, "wrong-values")[0].contains("after its time to live"));
}

#[test]
fn updates_on_etcd_are_refused_before_the_run() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    for words in ["--ttl 1s", "--mix incr=1", "--workload F-atomic"] {
        let (code, _, complaints) = client(&format!("--target etcd://{address} {SMALL} {words}"));
        assert!(code == 2 && complaints.contains("redis://"), "{complaints}");
    }
}
