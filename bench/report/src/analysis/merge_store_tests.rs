//! The figures and the advice for another store, from the files of `batchkv-client run-store`.

use std::fmt::Write;
use std::fs;

use serde_json::{Value, json};

use super::tests::Run;
use super::*;
use crate::formats::summary::tests::example;
use crate::terminal::report::report;
use crate::verdict::{good, judge};

/// A run of one client against one server.
#[derive(Clone, Copy)]
struct StoreRun {
    /// The cores that each thread uses. A quarter of that is in the kernel.
    threads: &'static [f64],
    has_one_process: bool,
    machine_cores: usize,
    others_cores: f64,
    busiest_worker: f64,
    in_flight: f64,
    flags: &'static [(&'static str, &'static str)],
}

/// 64 tasks share 2 connections, and the store mostly waits.
const WAITING: StoreRun = StoreRun {
    threads: &[0.02, 0.02],
    has_one_process: true,
    machine_cores: 16,
    others_cores: 0.0,
    busiest_worker: 0.1,
    in_flight: 64.0,
    flags: &[],
};
const START: u64 = 1_790_000_000;

impl StoreRun {
    fn write(&self, test: &str) -> Run {
        let name = format!("batchkv-store-merge-{}-{test}", std::process::id());
        let run = Run(std::env::temp_dir().join(name));
        let mut results = example(1, 3);
        results.resources = None;
        let summary = &mut results.summary;
        summary.offered = None;
        summary.in_progress_mean = self.in_flight;
        summary.busiest_worker = Some(self.busiest_worker);
        let usual = [("hosts", "redis://kv:1"), ("tasks", "64"), ("threads", "2")];
        for (flag, value) in usual.iter().chain(self.flags) {
            summary.flags.insert((*flag).into(), (*value).into());
        }
        let mut facts = good();
        facts.servers[0].busiest_thread = None;
        conclude(summary, judge(&facts));
        run.write_client(0, &results);
        fs::write(run.0.join("resources-node0.csv"), self.resources()).unwrap();
        fs::write(run.0.join("threads-node0.csv"), self.thread_log()).unwrap();
        run
    }

    fn resources(&self) -> String {
        let mut text = String::from(
            "unix_time,user_secs,system_secs,softirq_secs,steal_secs,memory_used_bytes,process_memory_bytes,process_cpu_secs,\
             received_bytes,sent_bytes,received_packets,sent_packets,segments_sent,retransmissions,context_switches,link_busy_secs,",
        );
        let core_columns = 4 * self.machine_cores;
        text += &"core_0_user_secs,".repeat(core_columns);
        text += "process_system_secs\n";
        for second in 0..=4 {
            let own = self.threads.iter().sum::<f64>() * second as f64;
            let all = own + self.others_cores * second as f64;
            let zeros = "0,".repeat(8 + core_columns);
            let time = START + second;
            writeln!(text, "{time},{all},0,0,0,0,0,{own},{zeros}{}", own / 4.0).unwrap();
        }
        text
    }

    fn thread_log(&self) -> String {
        let mut text = String::from("unix_time,secs,process,thread,name,cpu_secs\n");
        for time in START + 1..=START + 4 {
            for (thread, cores) in (1..).zip(self.threads) {
                let process = if self.has_one_process { 1 } else { thread };
                writeln!(text, "{time},1,{process},{thread},t{thread},{cores}").unwrap();
                writeln!(text, "{time},1,{process},0,whole,{cores}").unwrap();
            }
        }
        text
    }
}

/// The printed summary, and `summary.json`.
fn merged(run: &Run) -> (String, Value) {
    let summary = run.merge().summary;
    let json = summary.to_json();
    let text = report(&summary, false);
    (text, serde_json::from_str(&json).unwrap())
}

fn clients_limit(summary: &Value) -> &Value {
    let mut checked = summary["checked"].as_array().unwrap().iter();
    &checked.find(|it| it["rule"] == "clients-limit").unwrap()["outcome"]
}

#[test]
fn a_full_thread_on_an_idle_machine_is_the_limit() {
    let full = StoreRun {
        threads: &[0.2, 1.0],
        ..WAITING
    };
    let (text, summary) = merged(&full.write("full"));
    for line in [
        "limited by  the thread t2 of server 0, 100 % busy",
        "more are unlikely to help, because a thread of the store is full",
        "threads     busiest: t2 of server 0, 100 %",
        "server CPU  server 0 used 1.20 cores in 2 threads: 0.90 in user mode, 0.30 in the kernel",
    ] {
        assert!(text.contains(line), "{line}: {text}");
    }
    assert_eq!(summary["bottleneck"]["kind"], "server-cpu");
    assert_eq!(clients_limit(&summary), "fine");
}

#[test]
fn only_threads_of_one_process_that_add_up_to_one_core_suggest_a_lock() {
    for (threads, has_one_process, words) in [
        (&[0.25; 4][..], true, "perhaps a lock"),
        (&[0.25; 4], false, "neither a full link"),
        (&[0.8, 0.1], true, "neither a full link"),
        (&[0.25; 2], true, "neither a full link"),
        (&[0.25; 16], true, "neither a full link"),
    ] {
        let run = StoreRun {
            threads,
            has_one_process,
            ..WAITING
        };
        let (text, _) = merged(&run.write("lock"));
        assert!(text.contains(words), "{words}: {text}");
    }
}

#[test]
fn a_full_client_is_found_by_the_stores_threads() {
    let run = StoreRun {
        busiest_worker: 0.99,
        ..WAITING
    }
    .write("client");
    assert_eq!(clients_limit(&merged(&run).1), "spoke");
    fs::remove_file(run.0.join("threads-node0.csv")).unwrap();
    assert_eq!(clients_limit(&merged(&run).1), "not-made");
}

#[test]
fn threads_without_a_file_are_not_observed() {
    let run = StoreRun {
        threads: &[0.2, 1.0],
        ..WAITING
    }
    .write("unobserved");
    fs::remove_file(run.0.join("threads-node0.csv")).unwrap();
    assert!(merged(&run).0.contains("threads were not observed"));
    fs::remove_file(run.0.join("resources-node0.csv")).unwrap();
    let (text, _) = merged(&run);
    assert!(text.contains("threads were not observed"), "{text}");
    assert!(
        text.contains("unless the store's CPU is full: try --connections 64"),
        "{text}"
    );
}

#[test]
fn the_threads_of_a_restarted_store_count() {
    let run = StoreRun {
        threads: &[1.0],
        ..WAITING
    }
    .write("restart");
    let first = run.0.join("threads-node0.csv");
    fs::rename(&first, run.0.join("again-1-threads-node0.csv")).unwrap();
    fs::write(first, "").unwrap();
    assert!(merged(&run).0.contains("the thread t1 of server 0, 100 %"));
}

fn check_advice(run: StoreRun, test: &str, connections: Option<u32>, words: &str) {
    let (text, summary) = merged(&run.write(test));
    assert!(text.contains(words), "{words}: {text}");
    assert_eq!(
        summary["connection_advice"]["connections"],
        json!(connections),
        "{text}"
    );
    assert_eq!(text.contains("--connections"), connections.is_some());
}

#[test]
fn more_connections_are_advised_where_operations_wait_for_each_other() {
    let crowded = StoreRun {
        machine_cores: 2,
        others_cores: 1.9,
        ..WAITING
    };
    let with = |flags| StoreRun { flags, ..WAITING };
    let serial = StoreRun {
        threads: &[0.6],
        flags: &[("target-options", "text,serial")],
        ..crowded
    };
    for (run, connections, words) in [
        (WAITING, 64, "more connections may raise the rate"),
        (crowded, 64, "try --connections 64\n"),
        (serial, 64, "one command at a time"),
        (with(&[("tasks", "16")]), 16, "try --connections 16\n"),
        (
            with(&[("tasks", "1")]),
            64,
            "try --connections 64 --tasks 64\n",
        ),
        (
            with(&[("tasks", "8"), ("default-load", "true")]),
            64,
            "try --connections 64\n",
        ),
        (
            StoreRun {
                threads: &[1.0, 1.0],
                ..WAITING
            },
            64,
            "each keeps a core busy",
        ),
    ] {
        check_advice(run, "advised", Some(connections), words);
    }
}

#[test]
fn more_connections_are_not_advised_where_something_else_is_the_limit() {
    let many = &[("tasks", "512"), ("connections", "256")];
    for (run, words) in [
        (
            StoreRun {
                flags: &[("connections", "64")],
                ..WAITING
            },
            "few operations share",
        ),
        (
            StoreRun {
                flags: many,
                in_flight: 1e5,
                ..WAITING
            },
            "many already",
        ),
        (
            StoreRun {
                busiest_worker: 0.99,
                ..WAITING
            },
            "the client's CPU",
        ),
        (
            StoreRun {
                threads: &[0.5, 0.5],
                ..WAITING
            },
            "share one core",
        ),
        (
            StoreRun {
                threads: &[0.6],
                machine_cores: 2,
                others_cores: 1.4,
                ..WAITING
            },
            "a machine's CPU",
        ),
    ] {
        check_advice(run, "not-advised", None, words);
    }
    let serial = StoreRun {
        threads: &[0.5, 0.5],
        flags: &[("target-options", "serial"), ("connections", "64")],
        in_flight: 1e5,
        ..WAITING
    };
    check_advice(serial, "not-advised", None, "share one core");
    let own = StoreRun {
        flags: &[("hosts", "kv:1")],
        ..WAITING
    };
    assert_eq!(
        merged(&own.write("own")).1["connection_advice"],
        Value::Null
    );
}

/// Writes the run with a bridge, whose threads use these cores.
fn bridged(store: StoreRun, bridge_threads: &'static [f64], test: &str) -> Run {
    let store = StoreRun {
        flags: &[("hosts", "bridge://kv:1")],
        ..store
    };
    let bridge = StoreRun {
        threads: bridge_threads,
        ..store
    };
    let run = store.write(test);
    let client = fs::read_dir(&run.0).unwrap().find_map(|entry| {
        let name = entry.unwrap().file_name().into_string().unwrap();
        name.strip_prefix("client-").map(str::to_owned)
    });
    let node = client.unwrap();
    fs::write(
        run.0.join(format!("bridge-resources-{node}.csv")),
        bridge.resources(),
    )
    .unwrap();
    fs::write(
        run.0.join(format!("bridge-threads-{node}.csv")),
        bridge.thread_log(),
    )
    .unwrap();
    run
}

#[test]
fn a_bridge_is_the_limit_only_if_it_is_busier_than_the_store() {
    for (store_threads, bridge_threads, kind, words) in [
        (
            &[0.3][..],
            &[0.1, 0.95][..],
            "bridge-cpu",
            "a thread of the bridge of",
        ),
        (
            &[1.0],
            &[0.1, 0.95],
            "server-cpu",
            "the thread t1 of server 0",
        ),
        (
            &[0.3],
            &[0.25; 4],
            "unknown",
            "perhaps a lock in the bridge of",
        ),
        (&[0.3], &[0.3], "unknown", "neither a full link"),
    ] {
        let store = StoreRun {
            threads: store_threads,
            ..WAITING
        };
        let (text, summary) = merged(&bridged(store, bridge_threads, "bridge-limit"));
        assert_eq!(summary["bottleneck"]["kind"], kind, "{text}");
        assert!(text.contains(words), "{words}: {text}");
        let cores: f64 = bridge_threads.iter().sum();
        assert!(text.contains(&format!("used {cores:.2} cores: ")), "{text}");
        assert!(text.contains("the latencies include it"), "{text}");
    }
}

#[test]
fn a_failed_bridge_is_the_cause_unless_a_server_has_failed_too() {
    let run = bridged(WAITING, &[0.1], "bridge-failure");
    let failure = |role: &str| json!({"node": "node1", "role": role, "reason": "failed"});
    for (failures, is_blamed) in [
        (vec![failure("client"), failure("bridge")], true),
        (vec![failure("server"), failure("bridge")], false),
        (vec![failure("client")], false),
    ] {
        let record = json!({ "failures": failures });
        fs::write(run.0.join("run.json"), record.to_string()).unwrap();
        let (text, _) = merged(&run);
        assert_eq!(
            text.contains("- The bridge of node1 failed"),
            is_blamed,
            "{text}"
        );
    }
}

#[test]
fn a_damaged_record_of_a_run_with_bridges_is_reported() {
    let run = bridged(WAITING, &[0.1], "bridge-record");
    assert!(!merged(&run).0.contains("run.json"));
    fs::write(run.0.join("run.json"), "{").unwrap();
    assert!(merged(&run).0.contains("run.json is damaged"));
}

#[test]
fn a_store_that_fails_the_recheck_is_blamed_unless_an_event_may_have_stopped_it() {
    let run = bridged(WAITING, &[0.1], "bridge-recheck");
    for (events, is_blamed) in [(json!([]), true), (json!([{"action": "kill"}]), false)] {
        let record = json!({"failures": [], "events": events, "recheck": "reads-fail"});
        fs::write(run.0.join("run.json"), record.to_string()).unwrap();
        let (text, _) = merged(&run);
        assert_eq!(
            text.contains("- The store must answer"),
            is_blamed,
            "{text}"
        );
    }
}
