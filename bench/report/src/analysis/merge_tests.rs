use std::fs;
use std::path::PathBuf;

use super::*;
use crate::analysis::gather::number_in;
use crate::formats::directory::{LATENCY_FILE, RESOURCES_FILE, SERIES_FILE, SUMMARY_FILE};
use crate::formats::nodes::tests::samples;
use crate::formats::server_report::ServerReport;
use crate::formats::summary::tests::example;
use crate::measurement::clock_offset::Offset;
use crate::measurement::latency::Latencies;
use crate::measurement::latency::LatencyPart;
use crate::verdict::{CheckOutcome, Verdict, good, judge};
use std::time::Duration;

/// What the runs here are in any case: too short to tell whether they were steady.
const ALWAYS: [&str; 1] = ["unsteady"];

/// A run's directory of its own, removed at the end.
pub(crate) struct Run(pub PathBuf);

impl Run {
    /// Two clients and two servers of 3 seconds, all in order.
    pub(crate) fn new(test: &str) -> Self {
        let run =
            Self(std::env::temp_dir().join(format!("batchkv-merge-{}-{test}", std::process::id())));
        fs::create_dir_all(&run.0).unwrap();
        for client in 0..2 {
            let mut results = example(2, 3);
            let place = format!("{client}/2");
            results.summary.flags.insert("client".into(), place);
            let fingerprint = format!("f{client}");
            results
                .summary
                .workload
                .insert("fingerprint".into(), fingerprint);
            run.write_client(client, &results);
        }
        for server in 0..2 {
            run.write_samples(server, 0.0);
        }
        run.write_server(0, "5700,5700,300,0,0");
        run.write_server(1, "0,0,0,0,0");
        run
    }

    pub(crate) fn write_client(&self, client: usize, results: &Results) {
        results.write(&self.client(client)).unwrap();
    }

    pub(crate) fn client(&self, client: usize) -> PathBuf {
        self.0.join(format!("client-node{}", client + 2))
    }

    /// A server's statistics: the counts of its last row.
    fn write_server(&self, server: usize, row: &str) {
        self.write_server_of("5e", server, row);
    }

    pub(crate) fn write_server_of(&self, run: &str, server: usize, counts: &str) {
        let header = "unix_time,gets,hits,puts,deletes,refused,newest_client";
        let text = format!("{header}\n1,0,0,0,0,0,0\n5,{counts},{run}{:016x}\n", 1);
        fs::write(self.0.join(format!("server-node{server}.csv")), text).unwrap();
    }

    /// Samples of a server whose clock is so far ahead.
    pub(crate) fn write_samples(&self, server: usize, ahead_secs: f64) {
        let samples = samples(1_790_000_000.0 + ahead_secs, 5);
        let file = self.0.join(format!("resources-node{server}.csv"));
        fs::write(file, samples.to_csv()).unwrap();
    }

    pub(crate) fn merge(&self) -> Results {
        merge(&self.0).unwrap()
    }

    /// Merges to INVALID with a reason that names all `words`.
    pub(crate) fn expect_invalid(&self, words: &[&str]) -> Results {
        let merged = self.merge();
        assert_eq!(merged.summary.verdict, Verdict::Invalid);
        let reasons = &merged.summary.reasons;
        let names_all = |reason: &String| words.iter().all(|word| reason.contains(word));
        assert!(reasons.iter().any(names_all), "{words:?}: {reasons:?}");
        merged
    }

    fn cut(&self, client: usize, file: &str) {
        let path = self.client(client).join(file);
        let bytes = fs::read(&path).unwrap();
        fs::write(&path, &bytes[..bytes.len() - 7]).unwrap();
    }
}

/// Adds a finding to what a client has found.
fn find(results: &mut Results, rule: &str, reason: &str) {
    let mut judgement = Judgement::default();
    judgement.find(rule, reason.into());
    conclude(&mut results.summary, judgement);
}

/// What a server on a machine of its own says.
fn told() -> ServerReport {
    ServerReport {
        on_client_machine: Some(false),
        busiest_thread: None,
        served_per_sec: None,
        clock: Offset::default(),
        clock_rate: None,
    }
}

fn rules(summary: &Summary) -> Vec<&str> {
    let findings = summary.findings.iter();
    findings.map(|finding| finding.rule.as_str()).collect()
}

impl Drop for Run {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[test]
fn a_merged_summary_says_of_each_rule_what_became_of_it() {
    let run = Run::new("checked");
    let mut results = example(2, 3);
    conclude(&mut results.summary, judge(&good()));
    run.write_client(0, &results);
    results.summary.flags.insert("client".into(), "1/2".into());
    run.write_client(1, &results);
    let summary = run.merge().summary;
    let outcome = |rule: &str| {
        let mut lines = summary.checked.iter().filter(|line| line.rule == rule);
        let line = lines.next().unwrap();
        assert_eq!(lines.next(), None, "what both clients say is said once");
        line.outcome
    };
    assert_eq!(outcome("wrong-values"), CheckOutcome::Fine);
    assert_eq!(outcome("files-do-not-fit"), CheckOutcome::Fine);
    assert_eq!(outcome("unsteady"), CheckOutcome::NotMade);
}

#[test]
fn two_clients_add_up() {
    let run = Run::new("sum");
    let merged = run.merge();
    let summary = &merged.summary;
    assert_eq!(rules(summary), ALWAYS, "{:?}", summary.reasons);
    assert_eq!((summary.clients, summary.ops_per_sec), (2, 2000.0));
    assert_eq!(summary.counts.ops(), 6000);
    assert_eq!(summary.hit_rate, Some(1.0));
    assert_eq!(summary.workload["fingerprint"], "f0 f1");
    assert_eq!(summary.per_server[0].median_ops_per_sec, 2000.0);
    assert_eq!(summary.per_server[1].expected_share, Some(0.5));
    assert_eq!(merged.series.rows[2].ops(), 2000);
    let latencies = merged.latency.total();
    assert_eq!(
        LatencyPart::ALL.map(|part| latencies.of(part).len()),
        [6000, 6000, 6000, 6000, 0, 0]
    );
    assert_eq!(summary.in_progress_mean, 0.5);
    let offered = summary.offered.unwrap();
    assert_eq!((offered.intended, offered.arrived), (6060, 6000));
    let ratio = summary.littles_law_ratio.unwrap();
    assert!((ratio - 1.0).abs() < 0.01, "{ratio}");
}

#[test]
fn percentiles_are_those_of_all_operations() {
    let run = Run::new("percentiles");
    let mut slow = example(2, 3);
    slow.summary.flags.insert("client".into(), "1/2".into());
    for interval in &mut slow.latency.intervals {
        let mut second = Latencies::default();
        second.record(LatencyPart::Total, Duration::from_millis(50), 1000);
        *interval = second.pack();
    }
    run.write_client(1, &slow);
    let latency = run.merge().summary.latency_us.unwrap();
    // Half of all took 250 us, half 50 ms; averages would put every percentile in between.
    assert!((latency.p50 - 250.0).abs() < 1.0, "{latency:?}");
    assert!((latency.p95 - 50_000.0).abs() < 100.0, "{latency:?}");
}

#[test]
fn a_merged_run_is_read_like_a_clients() {
    let run = Run::new("round");
    run.merge().write(&run.0).unwrap();
    let (read, foreign) = Results::read(&run.0).unwrap();
    assert_eq!((read.series.secs(), foreign), (3, None));
}

#[test]
fn a_missing_client_is_invalid_and_named() {
    let run = Run::new("missing");
    fs::remove_dir_all(run.client(1)).unwrap();
    run.write_server(0, "2850,2850,150,0,0");
    run.expect_invalid(&["2 clients", "missing: client 1"]);
}

#[test]
fn every_cut_off_file_is_invalid_and_named() {
    for file in [SUMMARY_FILE, SERIES_FILE, LATENCY_FILE] {
        let run = Run::new(file);
        run.cut(1, file);
        let merged = run.merge();
        assert_eq!(merged.summary.verdict, Verdict::Invalid);
        assert!(merged.summary.reasons[0].contains(file), "{file}");
        assert_eq!(merged.summary.ops_per_sec, 1000.0);
    }
}

#[test]
fn without_any_client_there_is_an_error() {
    let run = Run::new("none");
    for client in 0..2 {
        fs::remove_dir_all(run.client(client)).unwrap();
    }
    let error = merge(&run.0).unwrap_err();
    assert!(error.to_string().contains("no client's results"));
    assert!(matches!(
        merge(Path::new("/nonexistent/batchkv")),
        Err(MergeError::Directory(..))
    ));
}

#[test]
fn servers_totals_are_compared() {
    let run = Run::new("totals");
    run.write_server(0, "5700,5700,299,0,0");
    run.expect_invalid(&["10.10.1.1:8080 (server-node0.csv)", "300 puts"]);
}

#[test]
fn the_last_row_of_a_server_that_died_may_be_old() {
    let run = Run::new("died");
    run.write_server(0, "5600,5600,290,0,0");
    let mut cut_off = example(2, 3);
    find(&mut cut_off, "failed", "Server 0 was lost.");
    cut_off.summary.per_server[0].unknown.gets = 8192;
    let place = "1/2".into();
    cut_off.summary.flags.insert("client".into(), place);
    run.write_client(1, &cut_off);
    run.expect_invalid(&["client-node3: Server 0 was lost."]);
}

#[test]
fn a_missing_or_cut_off_server_is_invalid() {
    let run = Run::new("server");
    let file = run.0.join("server-node0.csv");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(file, &text[..text.len() - 20]).unwrap();
    run.expect_invalid(&["server-node0.csv", "cut off"]);
    fs::remove_file(run.0.join("server-node0.csv")).unwrap();
    run.expect_invalid(&["2 servers", "statistics of 1"]);
}

#[test]
fn a_shorter_client_is_invalid_and_cuts_the_window() {
    let run = Run::new("short");
    let mut short = example(2, 3);
    short.summary.flags.insert("client".into(), "1/2".into());
    short.series.rows.pop();
    short.latency.intervals.pop();
    run.write_client(1, &short);
    let merged = run.expect_invalid(&["client-node3 has 2 of 3"]);
    assert_eq!(merged.summary.measured_secs, 2.0);
}

#[test]
fn the_worst_client_decides_and_is_named() {
    let run = Run::new("worst");
    let mut bad = example(2, 3);
    bad.summary.flags.insert("client".into(), "1/2".into());
    find(&mut bad, "failed", "Broken.");
    run.write_client(1, &bad);
    let merged = run.expect_invalid(&["client-node3: Broken."]);
    assert_eq!(merged.summary.counts.ops(), 6000);
}

#[test]
fn what_all_say_is_said_once() {
    let run = Run::new("same");
    for client in 0..2 {
        let mut results = example(2, 3);
        let place = format!("{client}/2");
        results.summary.flags.insert("client".into(), place);
        find(&mut results, "not-verified", "Not verified.");
        run.write_client(client, &results);
    }
    let summary = run.merge().summary;
    assert_eq!(summary.verdict, Verdict::Qualified);
    assert_eq!(summary.reasons[0], "Not verified.");
    assert_eq!(rules(&summary), ["not-verified", "unsteady"]);
}

#[test]
fn nodes_are_ordered_by_number() {
    let mut names = ["server-node10.csv", "server-node9.csv"];
    names.sort_by_key(|name| number_in(name));
    assert_eq!(names, ["server-node9.csv", "server-node10.csv"]);
}

#[test]
fn an_early_end_by_hand_may_leave_one_more_second() {
    let run = Run::new("hand");
    for client in 0..2 {
        let mut results = example(2, 3);
        let place = format!("{client}/2");
        results.summary.flags.insert("client".into(), place);
        find(&mut results, "ended-by-hand", "By hand.");
        if client == 1 {
            results.series.rows.pop();
            results.latency.intervals.pop();
        }
        run.write_client(client, &results);
    }
    let summary = run.merge().summary;
    assert!(
        !summary
            .reasons
            .join(" ")
            .contains("must measure the same seconds")
    );
    assert_eq!(summary.measured_secs, 2.0);
}

#[test]
fn windows_that_lie_apart_are_invalid() {
    let run = Run::new("apart");
    let mut late = example(2, 3);
    late.summary.flags.insert("client".into(), "1/2".into());
    late.latency.start_unix_time += 0.25;
    run.write_client(1, &late);
    run.expect_invalid(&["client-node2 and client-node3", "0.250 s"]);
    late.summary.clock.bound_secs = 0.25;
    run.write_client(1, &late);
    assert_eq!(run.merge().summary.verdict, Verdict::Valid);
}

#[test]
fn all_nodes_are_on_the_clock_of_client_0() {
    let run = Run::new("nodes");
    let ahead_secs = 3_600.0;
    for server in 0..2 {
        run.write_samples(server, ahead_secs);
    }
    run.write_server(0, "5700,5700,300,0,0");
    run.write_server(1, "0,0,0,0,0");
    for client in 0..2 {
        let mut results = example(2, 3);
        let place = format!("{client}/2");
        results.summary.flags.insert("client".into(), place);
        for part in &mut results.summary.per_server {
            part.told = Some(ServerReport {
                busiest_thread: Some(0.25 * (client + 1) as f64),
                clock: Offset {
                    secs: -ahead_secs,
                    bound_secs: 0.001,
                },
                ..told()
            });
        }
        run.write_client(client, &results);
    }
    let merged = run.merge();
    merged.write(&run.0).unwrap();
    let csv = fs::read_to_string(run.0.join("nodes.csv")).unwrap();
    assert_eq!(csv.lines().count(), 1 + 4 * 3, "{csv}");
    assert!(
        csv.contains("\n3,1790000003.000,node1,server,2,1.000,"),
        "{csv}"
    );
    let nodes = &merged.summary.nodes;
    let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
    assert_eq!(names, ["node0", "node1", "node2", "node3"]);
    // One core for 3 seconds and the 6,000 operations that the first server answered.
    assert_eq!(nodes[0].cpu_ns_per_op, 500_000.0);
    let told = merged.summary.per_server[0].told.unwrap();
    assert_eq!(told.busiest_thread, Some(0.5));
}

/// Clients and servers on one machine, whose other programs leave them a part of its cores.
#[test]
fn other_programs_on_a_shared_machine_are_told_first() {
    let run = Run::new("crowded");
    let write = |busy_cores: f64| {
        // Both cores are busy, and each of the run's programs uses half of one.
        let samples = samples(1_790_000_000.0, 5).to_csv();
        let rows = samples.lines().map(|line| {
            let mut fields: Vec<String> = line.split(',').map(str::to_owned).collect();
            if let Ok(secs) = fields[1].parse::<f64>() {
                fields[1] = (busy_cores * secs).to_string();
                fields[7] = (0.5 * secs).to_string();
            }
            fields.join(",") + "\n"
        });
        let samples = rows.collect::<String>();
        for server in 0..2 {
            fs::write(run.0.join(format!("resources-node{server}.csv")), &samples).unwrap();
        }
        for client in 0..2 {
            let mut results = example(2, 3);
            let place = format!("{client}/2");
            results.summary.flags.insert("client".into(), place);
            results.resources = batchkv_telemetry::Series::from_csv(&samples).ok();
            // The other server joined later, and was not asked.
            results.summary.per_server[0].told = Some(ServerReport {
                on_client_machine: Some(true),
                ..told()
            });
            run.write_client(client, &results);
        }
    };
    write(2.0);
    assert_eq!(rules(&run.merge().summary), ALWAYS);
    write(3.7);
    let summary = run.merge().summary;
    assert_eq!(rules(&summary), ["crowded", "unsteady"]);
    assert!(summary.reasons[0].contains("used 1.7 of 2"), "{summary:?}");
}

#[test]
fn a_server_and_its_client_are_one_machine_among_several() {
    let run = Run::new("colocated");
    for client in 0..2 {
        let mut results = example(2, 3);
        results
            .summary
            .flags
            .insert("client".into(), format!("{client}/2"));
        for (server, part) in results.summary.per_server.iter_mut().enumerate() {
            part.told = Some(ServerReport {
                on_client_machine: Some(server == client),
                ..told()
            });
        }
        run.write_client(client, &results);
    }
    let clients = read_clients(&run.0, &mut Vec::new()).unwrap();
    let found = machines(&clients, &run.merge().summary);
    // Each program uses one core.
    let cores: Vec<f64> = found.iter().map(|it| it.own_cores).collect();
    assert_eq!(cores, [2.0, 2.0]);
}

/// Servers that joined and left a cluster during the run.
#[test]
fn samples_of_servers_that_came_and_went_are_used() {
    let run = Run::new("moved");
    run.write_samples(2, 2.0);
    let summary = run.merge().summary;
    assert_eq!(rules(&summary), ALWAYS);
    let addresses = summary.nodes.iter().filter(|node| node.address.is_some());
    assert_eq!((summary.nodes.len(), addresses.count()), (5, 0));
}

#[test]
fn a_second_merge_keeps_the_events() {
    let run = Run::new("events");
    run.merge().write(&run.0).unwrap();
    let file = run.0.join(SUMMARY_FILE);
    let mut summary: serde_json::Value =
        serde_json::from_str(&fs::read_to_string(&file).unwrap()).unwrap();
    assert_eq!(summary.get("events"), None);
    summary["events"] = serde_json::json!([{"event": "kill leader"}]);
    fs::write(&file, summary.to_string()).unwrap();
    let merged = run.merge().summary.to_json();
    assert!(merged.contains("kill leader"), "{merged}");
}

/// The first programs wrote fewer keys and columns, and no ids.
#[test]
fn results_of_older_programs_are_read() {
    let run = Run::new("old");
    for client in 0..2 {
        let dir = run.client(client);
        let edit = |name: &str, edit: &dyn Fn(String) -> String| {
            let text = fs::read_to_string(dir.join(name)).unwrap();
            fs::write(dir.join(name), edit(text)).unwrap();
        };
        edit(SUMMARY_FILE, &|text| {
            let mut summary: serde_json::Value = serde_json::from_str(&text).unwrap();
            let keys = summary.as_object_mut().unwrap();
            for key in ["run", "checked", "cluster", "audit"] {
                keys.remove(key);
            }
            keys["counts"].as_object_mut().unwrap().remove("scans");
            keys["host"]
                .as_object_mut()
                .unwrap()
                .remove("container_cores");
            keys["findings"] = serde_json::json!([{"rule": "trend", "reason": "It rises."}]);
            summary.to_string()
        });
        edit(SERIES_FILE, &|text| {
            let lines = text.lines().map(|line| {
                let fields: Vec<&str> = line.split(',').collect();
                [&fields[..7], &fields[13..]].concat().join(",") + "\n"
            });
            lines.collect()
        });
        edit(RESOURCES_FILE, &|text| {
            text.split_once('\n').unwrap().1.to_owned()
        });
    }
    for server in 0..2 {
        let counts = ["5700,5700,300,0", "0,0,0,0"][server];
        let text = format!("unix_time,gets,hits,puts,deletes\n5,{counts}\n");
        fs::write(run.0.join(format!("server-node{server}.csv")), text).unwrap();
    }
    let summary = run.merge().summary;
    assert_eq!(rules(&summary), ALWAYS, "{summary:?}");
    assert_eq!(summary.ops_per_sec, 2000.0);
}

#[test]
fn files_of_another_run_or_client_are_named() {
    for file in [SERIES_FILE, LATENCY_FILE, RESOURCES_FILE] {
        let other = Run::new(&format!("other-{file}"));
        let mut results = example(2, 3);
        results.summary.run = "77".into();
        other.write_client(0, &results);
        for from in [other.client(0), other.client(1)] {
            let run = Run::new(&format!("mixed-{file}"));
            fs::copy(from.join(file), run.client(0).join(file)).unwrap();
            run.expect_invalid(&[file, "is not of 5e.0", "client-node2"]);
        }
    }
    let run = Run::new("foreign-server");
    run.write_server_of("77", 1, "0,0,0,0,0");
    run.expect_invalid(&["of run 5e", "server-node1.csv"]);
    let run = Run::new("foreign-client");
    let mut results = example(2, 3);
    results.summary.flags.insert("client".into(), "1/2".into());
    results.summary.run = "77".into();
    run.write_client(1, &results);
    run.expect_invalid(&["of run 5e", "client-node3 all are of run 77"]);
}

#[test]
fn files_without_run_ids_are_not_compared() {
    let run = Run::new("no-ids");
    let text = "unix_time,gets,hits,puts,deletes,refused\n5,0,0,0,0,0\n";
    for file in ["server-node0.csv", "server-node1.csv"] {
        fs::write(run.0.join(file), text).unwrap();
    }
    let checked = run.merge().summary.checked;
    let line = checked.iter().find(|it| it.rule == "files-do-not-fit");
    assert_eq!(line.unwrap().outcome, CheckOutcome::NotAsked);
}

#[test]
fn broken_samples_are_named() {
    let run = Run::new("samples");
    fs::write(run.client(1).join(RESOURCES_FILE), "nonsense\n").unwrap();
    assert!(run.merge().summary.reasons[0].contains("resources.csv"));
}

#[test]
fn a_merge_keeps_the_checks_that_a_store_made_impossible_in_todays_words_and_in_those_of_0_1_3() {
    let mut facts = good();
    facts.hides_evictions = true;
    facts.has_moved_keys = true;
    let mut findings = judge(&facts).findings;
    findings.retain(|finding| finding.rule == "not-checked");
    assert_eq!(findings.len(), 2);
    for reason in [
        "Not checked: evictions. The store does not count evicted records, so the run notices only those that a get misses; \
         give the store room for all records.",
        "Not checked: the operations that were unanswered when a server went down. The other checks allow that each took effect, \
         or did not.",
    ] {
        findings.push(
            serde_json::from_value(serde_json::json!({"rule": "not-checked", "reason": reason}))
                .unwrap(),
        );
    }
    let run = Run::new("unchecked");
    let file = run.client(0).join(SUMMARY_FILE);
    let mut summary: serde_json::Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    summary["findings"] = serde_json::to_value(&findings).unwrap();
    fs::write(&file, summary.to_string()).unwrap();
    let merged = run.merge().summary.findings;
    for finding in findings {
        assert!(
            merged.iter().any(|it| it.reason.ends_with(&finding.reason)),
            "{finding:?}"
        );
    }
}
