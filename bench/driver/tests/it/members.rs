//! A replicated store loses its leader: the client goes on, and the verdict is true.

use std::collections::HashSet;

use serde_json::Value;

use crate::harness::member_store::{Deposed, MemberStore};
use crate::harness::{Scratch, client, reasons};

const LOAD: &str = "--workload A --records 8 --threads 1 --tasks 4 --connections 2 --batch-size 4 --audit --check-linearizability 1";
const COUNTED: &str = "--operations 3000";
const PLANNED: &str = "--fault-secs 0..inf";

/// The exit code, the summary and the output of a run. Fails if the store has executed a write twice.
fn measure(deposed: Deposed, flags: &str) -> (i32, Value, String) {
    let scratch = Scratch::new("members");
    let store = MemberStore::start(deposed);
    let (hosts, output) = (&store.hosts, scratch.path().display());
    let (code, text, complaints) = client(&format!(
        "--target redis://{hosts} --store-name mine --store-members {hosts} {LOAD} {flags} --output {output}"
    ));
    let written = store.written();
    assert_eq!(written.len(), HashSet::<_>::from_iter(&written).len());
    (code, scratch.summary(""), text + &complaints)
}

#[test]
fn refused_operations_go_to_the_new_leader() {
    let (code, summary, text) = measure(Deposed::Refuses, &format!("{COUNTED} {PLANNED}"));
    assert_eq!(code, 0, "{text}");
    assert_eq!(summary["unknown_ops"], 0, "{text}");
    assert_eq!(summary["audit"]["lost"], 0, "{text}");
}

#[test]
fn unknown_outcomes_during_a_planned_fault_are_figures() {
    for deposed in [Deposed::Fails, Deposed::HangsUp, Deposed::FallsSilent] {
        let (code, summary, text) = measure(deposed, &format!("{COUNTED} {PLANNED}"));
        assert_eq!(code, 0, "{deposed:?}: {text}");
        assert_eq!(reasons(&summary, "planned-faults").len(), 1, "{text}");
        assert_eq!(summary["audit"]["records"], 8, "{text}");
        assert_eq!(summary["flags"]["silence-limit"], "1");
        if deposed == Deposed::FallsSilent {
            let pauses: Vec<[f64; 2]> = serde_json::from_value(summary["pauses"].clone()).unwrap();
            assert!(pauses.iter().any(|[begin, end]| end - begin >= 0.9));
        }
    }
}

#[test]
fn unknown_outcomes_outside_the_planned_faults_are_invalid() {
    for plan in ["--fault-secs 9000..9000", ""] {
        let (code, summary, text) = measure(Deposed::Fails, &format!("{COUNTED} {plan}"));
        assert_eq!(code, 1, "{text}");
        assert_eq!(summary["findings"][0]["rule"], "unknown", "{text}");
    }
}

#[test]
#[ignore = "full tier"]
fn the_verdict_quotes_the_error_of_members_that_acknowledge_no_write() {
    let flags = format!("--secs 3 --warmup-secs 0 --rate 2000 {PLANNED}");
    let (code, summary, text) = measure(Deposed::FailsWithoutSuccessor, &flags);
    assert_eq!(code, 1, "{text}");
    let failures = reasons(&summary, "failed").concat();
    assert!(
        failures.contains("no answer came for 25 s: no server acknowledges"),
        "{text}"
    );
    assert!(failures.contains(r#"it answers "ERR no quorum""#), "{text}");
}

#[test]
#[ignore = "full tier"]
fn a_deposed_leader_that_reads_its_copy_is_caught_unless_stale_reads_are_allowed() {
    let flags = format!("--secs 3 --warmup-secs 0 --rate 2000 {PLANNED}");
    let (code, summary, text) = measure(Deposed::ReadsItsCopy, &flags);
    assert_eq!(code, 1, "{text}");
    assert_eq!(reasons(&summary, "stale-members").len(), 1, "{text}");
    assert!(text.contains("at member 0"), "{text}");

    let (_, summary, text) = measure(Deposed::ReadsItsCopy, &format!("{flags} --stale-members"));
    assert!(reasons(&summary, "stale-members").is_empty(), "{text}");
    let members = summary["member_reads"]["members"].as_array().unwrap();
    assert!(members[0]["stale"].as_u64().unwrap() > 0, "{text}");
    assert_eq!(members[2]["stale"], 0, "{text}");
}

#[test]
#[ignore = "full tier"]
fn a_stale_answer_counts_even_if_it_comes_late() {
    let flags = format!("--secs 8 --warmup-secs 0 --rate 2000 {PLANNED}");
    let (_, summary, text) = measure(Deposed::ReadsItsCopyLate, &flags);
    assert_eq!(reasons(&summary, "stale-members").len(), 1, "{text}");
}
