//! Stores that are slow, answer with errors, or close connections: each run goes on to its figure.

use crate::contract::{QUICK, STARTED, measure};
use crate::harness::unfinished_store::{Flaw, UnfinishedStore};
use crate::harness::{Scratch, outcome, start_two};

/// The summary of an INVALID run, and the names of its faults.
fn invalid_run(flaw: Flaw, flags: &str) -> (serde_json::Value, Vec<String>, String) {
    let scratch = Scratch::new("failing");
    let store = UnfinishedStore::start(&[flaw]);
    let (code, text) = measure(
        &store,
        &format!("{QUICK} {flags} --output {}", scratch.path().display()),
    );
    assert_eq!(code, 1, "{text}");
    let summary = scratch.summary("");
    let faults = summary["findings"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["kind"] == "fault");
    let rules = faults
        .map(|it| it["rule"].as_str().unwrap().to_owned())
        .collect();
    (summary, rules, text)
}

#[test]
fn errors_in_every_stage_are_counted_and_cause_no_other_finding() {
    for flags in ["--audit --check-linearizability 1", STARTED] {
        let (summary, faults, text) = invalid_run(Flaw::FailsOneIn(10), flags);
        assert_eq!(faults, ["unknown"], "{text}");
        assert!(
            text.contains("warning: an operation has failed: it answers \"ERR backend timeout\""),
            "{text}"
        );
        assert!(
            summary["reasons"][0]
                .as_str()
                .unwrap()
                .contains("ERR backend timeout")
        );
        assert!(summary["unknown_ops"].as_u64().unwrap() >= 50, "{text}");
        let share = summary["failed_share"].as_f64().unwrap();
        assert!((0.08..0.12).contains(&share), "{text}");
        assert!(text.contains("% of the measured operations"), "{text}");
        let counts = &summary["counts"];
        assert_eq!(counts["misses"], 0);
        assert!(counts["reads"].as_u64().unwrap() + counts["updates"].as_u64().unwrap() > 250);
    }
}

#[test]
fn a_restart_excuses_no_error_reply() {
    assert_eq!(
        invalid_run(Flaw::FailsOneIn(10), "--restarted-shards 0").1,
        ["unknown"]
    );
}

#[test]
fn a_hang_up_costs_only_the_operations_of_its_connection() {
    let (_, faults, text) = invalid_run(
        Flaw::HangsUpOneIn(500),
        "--records 20 --operations 2000 --audit",
    );
    assert_eq!(faults, ["unknown"], "{text}");
}

#[test]
fn a_hang_up_while_the_client_opens_a_connection_costs_no_operation() {
    let store = UnfinishedStore::start(&[Flaw::HangsUpAfterError]);
    let (code, text) = measure(&store, &format!("{QUICK} {STARTED} --connections 4"));
    assert_eq!(code, 0, "{text}");
}

#[test]
#[ignore = "full tier"]
fn a_record_that_cannot_be_loaded_ends_the_run_with_its_key() {
    let (_, _, text) = invalid_run(Flaw::FailsKey("17"), "");
    assert!(
        text.contains(
            "had no success; among them is record 17 (key '17'): it answers \"ERR bad sector\""
        ),
        "{text}"
    );
}

#[test]
fn a_store_may_close_idle_connections() {
    // The arrivals are 250 ms apart.
    let flags = "--records 20 --threads 1 --rate 4 --secs 1 --warmup-secs 0";
    let (_, text) = measure(&UnfinishedStore::start(&[Flaw::ClosesIdle]), flags);
    // The verdict depends on timing: a command that meets the closing has an unknown outcome.
    assert!(text.contains("\noperations "), "{text}");
    assert!(
        text.contains("idle connection") && !text.contains("it was lost"),
        "{text}"
    );
}

#[test]
#[ignore = "full tier"]
fn two_clients_reduce_the_default_load_alike_and_send_few_operations_after_the_window() {
    let store = UnfinishedStore::start(&[Flaw::Slow(5)]);
    let scratch = Scratch::new("slow");
    let (_held, clients) = start_two(|index| {
        let output = scratch.path().join(index.to_string());
        let flags = "--records 100 --secs 1 --warmup-secs 0 --check-linearizability 1";
        format!(
            "--target {} {STARTED} {flags} --threads {} --output {}",
            store.url,
            1 + index,
            output.display()
        )
    });
    for client in clients {
        let (code, text, complaints) = outcome(client.wait_with_output().unwrap());
        assert_eq!(code, 0, "{text}{complaints}");
        assert!(
            text.contains("reduced for a slow store: it needed") && text.contains("\nclosing "),
            "{text}"
        );
    }
    let [first, second] = ["0", "1"].map(|client| scratch.summary(client)["flags"].clone());
    assert_eq!(first["reduced-load"], "a slow store");
    assert_eq!(first["batch-size"], second["batch-size"]);
    // The usual load and closing part have 57,344 operations.
    assert!(store.take_log().len() < 5_000);
}

#[test]
fn the_default_batches_are_bounded_in_bytes() {
    let store = UnfinishedStore::start(&[]);
    for (value_bytes, batch_size) in [(4096, 2048), (10_000, 512), (1_000_000, 8)] {
        let (_, settings) = measure(
            &store,
            &format!("--value-bytes {value_bytes} --print-settings"),
        );
        assert!(
            settings.contains(&format!("\"batch-size\": \"{batch_size}\"")),
            "{settings}"
        );
        assert_eq!(
            settings.contains("\"reduced-load\": \"long values\""),
            batch_size < 2048
        );
    }
}

#[test]
#[ignore = "full tier"]
fn one_pause_of_a_fast_store_does_not_reduce_the_default_load() {
    let store = UnfinishedStore::start(&[Flaw::PausesOnceAt("0")]);
    let (code, text) = measure(
        &store,
        &format!("{STARTED} --records 1 --operations 10 --threads 1"),
    );
    assert_eq!(code, 0, "{text}");
    assert!(
        text.contains("with batches of 2,048\n") && !text.contains("reduced"),
        "{text}"
    );
}

#[test]
fn the_calibration_of_the_load_sends_no_put_in_place_of_a_delete() {
    let store = UnfinishedStore::start(&[]);
    let flags = "--no-load --mix read=0.5,delete=0.5 --records 10 --operations 10 --threads 1";
    let (code, text) = measure(&store, flags);
    assert_eq!(code, 0, "{text}");
    let log = store.take_log();
    assert!(
        log.iter()
            .all(|(name, key)| name != "SET" || key.starts_with("batchkv-"))
    );
}

#[test]
fn the_calibration_of_a_cache_sends_puts_and_fills_only_one_record() {
    let store = UnfinishedStore::start(&[]);
    let flags =
        format!("{STARTED} --cache --workload C --operations 10 --warmup-secs 0 --threads 1");
    let (code, text) = measure(&store, &flags);
    assert_eq!(code, 0, "{text}");
    let log = store.take_log();
    assert!(
        log.iter()
            .filter(|(name, key)| name == "SET" && key == "0")
            .count()
            > 20
    );
    let records = store.records.lock().unwrap();
    assert!(
        records
            .keys()
            .filter(|key| !key.starts_with(b"batchkv-"))
            .count()
            <= 21
    );
}

#[test]
fn records_beyond_the_memory_get_a_warning_if_the_store_may_use_a_disk() {
    let flags = format!("{QUICK} {STARTED} --store-machines 1 --store-memory-bytes");
    for (memory_bytes, is_warned) in [(20_000, true), (30_000, false)] {
        let (code, text) = measure(
            &UnfinishedStore::start(&[]),
            &format!("{flags} {memory_bytes}"),
        );
        assert_eq!(code, 0, "{text}");
        assert_eq!(
            text.contains("unless the store keeps its records on a disk"),
            is_warned,
            "{text}"
        );
    }
}
