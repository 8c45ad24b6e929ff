use std::fs;

use super::tests::Run;
use super::*;
use crate::formats::summary::tests::example;
use crate::history::audit;
use crate::history::audit::Audit;
use crate::history::history_row::RowOperation;
use crate::history::history_row::tests::row;
use crate::measurement::counts::Kinds;
use crate::verdict::{Finding, Verdict};

/// A client's results with a change; the second's server totals stay as they are.
fn write(run: &Run, client: usize, change: impl FnOnce(&mut Results)) {
    let mut results = example(2, 3);
    let place = format!("{client}/2");
    results.summary.flags.insert("client".into(), place);
    change(&mut results);
    run.write_client(client, &results);
}

/// Nothing of this rule was found in the run without its second client, and the rule was not checked.
fn expect_unchecked(run: &Run, rule: &str) {
    fs::remove_dir_all(run.client(1)).unwrap();
    let findings = run.merge().summary.findings;
    assert!(
        findings.iter().all(|finding| finding.rule != rule),
        "{findings:?}"
    );
    let name = format!("Not checked: {rule}.");
    let said = |finding: &Finding| finding.reason.starts_with(&name);
    assert!(findings.iter().any(said), "{findings:?}");
}

fn speaks(run: &Run, rule: &str) -> bool {
    let findings = run.merge().summary.findings;
    findings.iter().any(|finding| finding.rule == rule)
}

#[test]
fn histories_need_those_of_all_clients() {
    let run = Run::new("histories");
    let record = |run: &Run, client: usize, rows: &[_]| {
        write(run, client, |results| {
            results.summary.linearizability = Some(Linearizability::default());
            results.history = Some(rows.to_vec());
        });
    };
    // The first reads one value and then the other, which the second wrote in between.
    let reads = [
        row(RowOperation::Get, Some(1), (10, Some(20))),
        row(RowOperation::Get, Some(2), (30, Some(40))),
    ];
    record(&run, 0, &reads);
    record(&run, 1, &[row(RowOperation::Put, Some(2), (21, Some(29)))]);
    assert!(!speaks(&run, "not-linearizable"));
    record(&run, 1, &[row(RowOperation::Put, Some(2), (41, Some(49)))]);
    assert!(speaks(&run, "not-linearizable"));
    expect_unchecked(&run, "not-linearizable");
}

#[test]
fn an_audit_needs_what_all_clients_wrote() {
    let run = Run::new("audits");
    let audit = |run: &Run, client: usize, deleted_nanos, found: &[_]| {
        write(run, client, |results| {
            results.summary.audit = Some(Audit {
                acknowledged: 1,
                covered: 1,
                ..Audit::default()
            });
            let written = audit::WrittenRecord(7, Some(1_000), deleted_nanos);
            results.audit = Some(audit::ClientAudit {
                stamp: results.summary.stamp(),
                written: vec![written],
                found: found.to_vec(),
                ..audit::ClientAudit::default()
            });
        });
    };
    // The first finds nothing of what it wrote, because the second deleted it.
    audit(&run, 0, None, &[(7, None)]);
    audit(&run, 1, Some(2_000), &[]);
    assert!(!speaks(&run, "lost-writes"));
    audit(&run, 1, Some(500), &[]);
    assert!(speaks(&run, "lost-writes"));
    expect_unchecked(&run, "lost-writes");
}

#[test]
fn a_client_that_is_there_twice_is_named() {
    let run = Run::new("twice");
    write(&run, 2, |results| {
        results.summary.flags.insert("client".into(), "1/2".into());
    });
    run.expect_invalid(&["had 2 clients", "results of 3"]);
}

/// What a server did is known of its last row, up to a second before it died.
#[test]
fn totals_of_a_server_that_died_are_not_compared() {
    let run = Run::new("totals-of-the-dead");
    run.write_server_of("5e", 0, "5600,5600,290,0,0");
    assert!(speaks(&run, "counts-do-not-fit"));
    write(&run, 1, |results| {
        results.summary.per_server[0].unknown = Kinds {
            gets: 8192,
            ..Kinds::default()
        };
    });
    assert!(!speaks(&run, "counts-do-not-fit"));
}

fn make_cluster(run: &Run) {
    for client in 0..2 {
        write(run, client, |results| {
            results.summary.cluster = Some(ClusterFigures::default());
        });
    }
}

/// Replaces the statistics of a server with one row, in which it has executed nothing.
fn write_idle_server(run: &Run, server: usize, connections: u64, client: &str) {
    let header = "gets,hits,puts,deletes,connections,newest_client";
    let text = format!("{header}\n0,0,0,0,{connections},{client}\n");
    fs::write(run.0.join(format!("server-node{server}.csv")), text).unwrap();
}

/// No client notices this kill: all have closed their connections.
#[test]
fn totals_of_a_member_that_was_killed_after_the_clients_are_not_compared() {
    let run = Run::new("killed-late");
    write_idle_server(&run, 0, 4, "5e01");
    assert!(speaks(&run, "counts-do-not-fit"));
    make_cluster(&run);
    assert!(!speaks(&run, "counts-do-not-fit"));
    write_idle_server(&run, 0, 0, "5e01");
    assert!(speaks(&run, "counts-do-not-fit"));
}

#[test]
fn an_added_member_that_no_client_has_met_is_of_no_other_run() {
    let run = Run::new("unmet");
    make_cluster(&run);
    write_idle_server(&run, 2, 0, &"0".repeat(32));
    assert_eq!(run.merge().summary.verdict, Verdict::Valid);
    write_idle_server(&run, 2, 0, "0a01");
    assert!(speaks(&run, "files-do-not-fit"));
}

/// A server writes its first row a second after its start.
#[test]
fn only_a_server_that_has_answered_nothing_may_lack_rows() {
    let run = Run::new("no-row");
    let header = "gets,hits,puts,deletes,connections,newest_client\n";
    make_cluster(&run);
    fs::write(run.0.join("server-node1.csv"), header).unwrap();
    assert_eq!(run.merge().summary.verdict, Verdict::Valid);
    fs::write(run.0.join("server-node0.csv"), header).unwrap();
    run.expect_invalid(&["server-node0.csv", "the server 0 executed"]);
}

#[test]
fn a_run_by_count_lasts_until_its_slowest_client_ends() {
    let run = Run::new("counted");
    for (client, rows, secs) in [(0, 1, 0.5), (1, 3, 2.5)] {
        write(&run, client, |results| {
            let flags = results.summary.flags.clone();
            *results = example(2, rows);
            results.summary.flags = flags;
            results
                .summary
                .flags
                .insert("operations".into(), "4000".into());
            crate::analysis::counted_window::end_client_after(results, secs, None);
        });
    }
    assert!(!speaks(&run, "failed"));
    let summary = run.merge().summary;
    assert_eq!(
        (summary.measured_secs, summary.ops_per_sec.round()),
        (2.5, 1600.0)
    );
}

#[test]
fn a_second_merge_keeps_the_keys_that_the_launcher_added() {
    let run = Run::new("launcher-keys");
    let merged = || {
        run.merge().write(&run.0).unwrap();
        let text = fs::read_to_string(run.0.join(SUMMARY_FILE)).unwrap();
        serde_json::from_str::<serde_json::Value>(&text).unwrap()
    };
    let mut summary = merged();
    for key in ["hardware", "store", "server_args", "projection", "programs"] {
        summary[key] = serde_json::json!({ "of": key });
    }
    fs::write(run.0.join(SUMMARY_FILE), summary.to_string()).unwrap();
    assert_eq!(merged(), summary);
}
