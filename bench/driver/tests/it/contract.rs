//! The cases of a store's contract: each breach gets its cause, and the flags in the message give a figure.

use std::collections::HashSet;
use std::io::{BufRead, BufReader};
use std::sync::atomic::Ordering;

use crate::harness::unfinished_store::{Flaw, UnfinishedStore};
use crate::harness::{client, program};

pub(crate) const QUICK: &str =
    "--records 200 --operations 300 --workload A --threads 1 --tasks 4 --batch-size 16";
/// The launcher gives this flag for a store that it has started.
pub(crate) const STARTED: &str = "--store-name mine";
const CURE: &str = "To get a figure anyway, run with: ";

/// The exit code, and all output.
pub(crate) fn measure(store: &UnfinishedStore, flags: &str) -> (i32, String) {
    let (code, text, complaints) = client(&format!("--target {} {flags}", store.url));
    (code, text + &complaints)
}

fn assert_has(text: &str, words: &[&str]) {
    for word in words {
        assert!(text.contains(word), "{word}: {text}");
    }
}

/// The store gets this diagnosis before any record is loaded, and a figure with the flags that the diagnosis names.
fn is_diagnosed_and_cured(flaws: &[Flaw], words: &[&str], cure: &str) {
    let store = UnfinishedStore::start(flaws);
    let flags = format!("{QUICK} {STARTED} --connections 2");
    let (code, text) = measure(&store, &flags);
    assert_eq!(code, 1, "{text}");
    assert_has(&text, words);
    assert_has(
        &text,
        &[
            "  sent ",
            "  due ",
            "  came ",
            "  cause ",
            &format!("{CURE}{cure}\n"),
        ],
    );
    let log = store.take_log();
    assert!(log.iter().all(|(_, key)| key.starts_with("batchkv-")));
    let (code, text) = measure(&UnfinishedStore::start(flaws), &format!("{flags} {cure}"));
    assert_eq!(code, 0, "{text}");
}

#[test]
fn a_store_that_changes_bytes_needs_text() {
    let cure = "--target-options text";
    is_diagnosed_and_cured(
        &[Flaw::ReadsLines],
        &[
            "due    $4\\r\\na\\r\\nb\\r\\n",
            "came   $1\\r\\na\\r\\n",
            "up to a line end",
        ],
        cure,
    );
    is_diagnosed_and_cured(&[Flaw::DecodesText], &["decodes a value as text"], cure);
}

#[test]
fn a_store_that_needs_whole_commands_needs_serial() {
    is_diagnosed_and_cured(
        &[Flaw::WholeCommandsPerRead],
        &["in two pieces", "then   def\\r\\n"],
        "--target-options serial",
    );
    is_diagnosed_and_cured(
        &[Flaw::DropsRemainder],
        &["clears its buffer"],
        "--target-options serial",
    );
}

#[test]
fn a_store_that_ends_at_an_unknown_command_needs_minimal() {
    is_diagnosed_and_cured(
        &[Flaw::DiesAtUnknownCommand],
        &["the optional command PING"],
        "--target-options minimal",
    );
}

#[test]
fn one_diagnosis_names_all_flags() {
    let flaws = [
        Flaw::OneCommandPerRead,
        Flaw::DecodesText,
        Flaw::FixedBuffer(100),
        Flaw::MapPerConnection,
    ];
    let words = [
        "arrive together",
        "+OK\\r\\n, then nothing for",
        "a value of 128 bytes",
        "its own map",
    ];
    is_diagnosed_and_cured(
        &flaws,
        &words,
        "--target-options serial,text --value-bytes 32 --connections 1",
    );
}

#[test]
fn a_breach_without_a_cure_says_so() {
    for (flaw, words) in [
        (Flaw::OwnNil, "came   +(nil)\\r\\n"),
        (Flaw::ClosesAfterEachReply, "one command per connection"),
    ] {
        // A store that already runs gets the same diagnosis.
        for started in [STARTED, ""] {
            let (code, text) = measure(
                &UnfinishedStore::start(&[flaw]),
                &format!("{QUICK} {started}"),
            );
            assert_eq!(code, 1, "{text}");
            assert_has(&text, &[words, "No flag avoids this rule"]);
        }
    }
}

#[test]
fn a_silent_store_gets_its_likely_cause_while_the_client_waits() {
    for (flaw, flags, cure) in [
        (Flaw::OneConnection, STARTED, "--connections 1"),
        (Flaw::OneConnection, "--connections 2", "--connections 1"),
        (Flaw::OneCommandPerRead, "", "--target-options serial"),
    ] {
        prints_cure(flaw, &format!("{QUICK} {flags}"), cure);
    }
}

#[test]
#[ignore = "full tier"]
fn a_stall_in_the_calibration_of_the_load_gets_its_cause_before_the_run_fails() {
    let flags = "--no-load --workload C --threads 1";
    prints_cure(Flaw::OneCommandPerRead, flags, "--target-options serial");
}

/// Ends the client as soon as it has named the cure.
fn prints_cure(flaw: Flaw, flags: &str, cure: &str) {
    let store = UnfinishedStore::start(&[flaw]);
    let mut program = program(&format!("--target {} {flags}", store.url));
    let mut running = program.spawn().unwrap();
    let lines = BufReader::new(running.stdout.take().unwrap()).lines();
    // A client whose connections have failed prints a diagnosis too, after a line of progress for each 2 s.
    let mut early_lines = lines.map(Result::unwrap).take(30);
    let is_told = early_lines.any(|line| line == format!("{CURE}{cure}"));
    running.kill().unwrap();
    running.wait().unwrap();
    assert!(is_told, "{flaw:?}");
}

#[test]
#[ignore = "full tier"]
fn a_store_that_answers_the_workers_during_a_diagnosis_is_not_accused_of_silence() {
    let store = UnfinishedStore::start(&[Flaw::StallsUntilCaseAt("17"), Flaw::PausesOnceAt("-3")]);
    let (code, text) = measure(&store, QUICK);
    assert_eq!(code, 0, "{text}");
    assert!(!text.contains("likely cause"), "{text}");
}

#[test]
#[ignore = "full tier"]
fn a_store_of_one_connection_is_measured_with_one() {
    let store = UnfinishedStore::start(&[Flaw::OneConnection]);
    let (code, text) = measure(&store, &format!("{QUICK} {STARTED} --connections 1"));
    assert_eq!(code, 0, "{text}");
}

#[test]
fn a_reversed_pipeline_makes_the_run_invalid_on_a_started_and_on_a_running_store() {
    for started in [STARTED, ""] {
        let store = UnfinishedStore::start(&[Flaw::ReversedPipeline]);
        let (code, text) = measure(&store, &format!("{QUICK} {started} --workload C"));
        assert_eq!(code, 1, "{text}");
        assert_has(
            &text,
            &[
                "verdict     INVALID",
                "- The store must execute the commands of one connection in their order",
            ],
        );
        assert!(!text.contains("throughput 0.00"), "{text}");
    }
}

#[test]
#[ignore = "full tier"]
fn a_pause_before_the_run_does_not_hide_a_reversed_pipeline() {
    let store = UnfinishedStore::start(&[Flaw::PausesOnceAt("-2"), Flaw::ReversedPipeline]);
    let (code, text) = measure(&store, &format!("{QUICK} --workload C"));
    assert_eq!(code, 1, "{text}");
    assert_has(&text, &["will probably fail", "in their order"]);
}

/// The numbers of a command in a short case, and of one in the long pipeline.
const CASE_COMMANDS: [u64; 2] = [14, 60];

#[test]
fn one_hang_up_during_the_cases_breaks_no_rule() {
    for command in CASE_COMMANDS {
        let store = UnfinishedStore::start(&[Flaw::HangsUpAt(command)]);
        let (code, text) = measure(&store, &format!("{QUICK} {STARTED}"));
        assert_eq!(code, 0, "{text}");
        let (_, key) = &store.take_log()[command as usize - 1];
        assert!(key.starts_with("batchkv-"), "{key}");
    }
}

#[test]
fn frequent_hang_ups_are_not_taken_for_a_lost_piece() {
    let store = UnfinishedStore::start(&[Flaw::HangsUpOneIn(40)]);
    let (_, text) = measure(&store, &format!("{QUICK} {STARTED}"));
    assert_has(&text, &["drops connections at random"]);
}

#[test]
fn only_a_run_that_overwrites_needs_that_rule() {
    for (flags, is_refused) in [
        ("", true),
        ("--target-options serial", true),
        ("--workload C", false),
    ] {
        let store = UnfinishedStore::start(&[Flaw::OwnReplyToOverwrite]);
        let (code, text) = measure(&store, &format!("{QUICK} {STARTED} {flags}"));
        assert_eq!(code, i32::from(is_refused), "{text}");
        assert_eq!(text.contains("replace the value"), is_refused, "{text}");
    }
}

#[test]
fn the_calibration_of_the_load_overwrites_in_place_of_inserts_and_so_needs_that_rule() {
    let store = UnfinishedStore::start(&[Flaw::OwnReplyToOverwrite]);
    let (_, text) = measure(&store, &format!("{STARTED} --records 200 --workload D"));
    assert_has(&text, &["cannot be measured", "replace the value"]);
}

#[test]
fn a_run_without_overwrites_needs_serial_if_the_case_of_the_order_ends_the_store() {
    let flags = format!("{QUICK} {STARTED} --workload C");
    let (_, text) = measure(&UnfinishedStore::start(&[Flaw::DiesAtOverwrite]), &flags);
    let cure = "--target-options serial";
    assert_has(&text, &["replace the value", &format!("{CURE}{cure}\n")]);
    let (code, text) = measure(
        &UnfinishedStore::start(&[Flaw::DiesAtOverwrite]),
        &format!("{flags} {cure}"),
    );
    assert_eq!(code, 0, "{text}");
}

#[test]
fn an_optional_command_with_two_replies_is_avoided() {
    for options in ["", "--target-options serial"] {
        let store = UnfinishedStore::start(&[Flaw::RepliesTwice]);
        let (code, text) = measure(&store, &format!("{QUICK} {options}"));
        assert_eq!(code, 0, "{text}");
    }
}

#[test]
fn each_diagnosis_has_keys_of_its_own() {
    let store = UnfinishedStore::start(&[]);
    assert_eq!(measure(&store, QUICK).0, 0);
    let log = store.take_log();
    let is_first_case = |key: &&String| key.starts_with("batchkv-") && key.ends_with("-1");
    let keys: HashSet<_> = log
        .iter()
        .map(|(_, key)| key)
        .filter(is_first_case)
        .collect();
    // One diagnosis precedes the run, and one follows it.
    assert_eq!(keys.len(), 2, "{keys:?}");
}

#[test]
fn a_running_store_gets_its_diagnosis_after_a_failed_run() {
    let store = UnfinishedStore::start(&[Flaw::DecodesText]);
    let (code, text) = measure(&store, QUICK);
    assert_eq!(code, 1, "{text}");
    assert_eq!(
        store.records.lock().unwrap().len(),
        200,
        "a case has left its key"
    );
    assert_has(
        &text,
        &[
            "verdict     INVALID",
            "decodes a value as text",
            "and 128 were due",
        ],
    );
}

#[test]
fn serial_has_one_command_at_a_time_in_every_stage() {
    let store = UnfinishedStore::start(&[]);
    let checks = "--audit --check-linearizability 1 --mix read=0.5,update=0.3,delete=0.1,rmw=0.1";
    let (code, text) = measure(
        &store,
        &format!("{QUICK} {checks} --target-options serial,multi"),
    );
    assert_eq!(code, 0, "{text}");
    assert_has(&text, &["no effect beside serial"]);
    assert_eq!(store.pipeline_max.load(Ordering::Relaxed), 1);
}

#[test]
fn text_values_have_their_true_length_and_a_later_run_knows_them() {
    let store = UnfinishedStore::start(&[]);
    let (code, text) = measure(
        &store,
        &format!("{QUICK} --target-options text --value-bytes 33 --audit"),
    );
    assert_eq!(code, 0, "{text}");
    assert_has(&text, &["values of 33 bytes (printable text"]);
    let is_text =
        |value: &Vec<u8>| value.len() == 33 && value.iter().all(u8::is_ascii_alphanumeric);
    assert!(store.records.lock().unwrap().values().all(is_text));
    let (code, text) = measure(&store, QUICK);
    assert_eq!(code, 0, "{text}");
}

#[test]
fn cases_stay_below_the_prefix_leave_no_key_and_write_nothing_in_a_run_that_only_reads() {
    let store = UnfinishedStore::start(&[]);
    let flags = format!("{QUICK} --key-prefix bench: --target-options multi");
    assert_eq!(measure(&store, &flags).0, 0);
    assert_eq!(store.records.lock().unwrap().len(), 200);
    let log = store.take_log();
    assert!(
        log.iter()
            .any(|(name, key)| name == "SET" && key.starts_with("bench:batchkv-"))
    );
    assert!(log.iter().all(|(_, key)| key.starts_with("bench:")));
    let (code, text) = measure(&store, &format!("{flags} {STARTED} --no-load --workload C"));
    assert_eq!(code, 0, "{text}");
    assert!(store.take_log().iter().all(|(name, _)| name == "GET"));
}
