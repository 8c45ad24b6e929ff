//! The driver on a cluster that fails at times set by a test: resent requests take effect once, and count once.

use crate::harness::{Scratch, Server, client, reasons};
use batchkv_client::protocol::Refusal;
use batchkv_fakes::cluster::{Act, CountsFault, FakeCluster, PARTITIONS};
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

/// Groups are short enough for the cluster's frames, and there are many of them.
const SMALL: &str = "--records 2000 --batch-size 64 --tasks 6 --threads 2 --secs 2 --warmup-secs 0";

/// The same by count, for faults that come after some hundred groups.
const COUNTED: &str = "--records 2000 --batch-size 64 --tasks 6 --threads 2 --operations 80000";

/// Requests must wait for each other.
const CROWDED: &str = "--records 2000 --batch-size 256 --tasks 32 --threads 1 --connections 1 --secs 2 --warmup-secs 0";

/// A successful run on `world`: its summary and its output.
fn good_run(world: &FakeCluster, words: &str) -> (serde_json::Value, String) {
    good_run_of(SMALL, world, words)
}

fn good_run_of(size: &str, world: &FakeCluster, words: &str) -> (serde_json::Value, String) {
    let scratch = Scratch::new("cluster");
    let hosts = world.addresses[1].as_str();
    let output = scratch.path().display();
    let (code, text, complaints) =
        client(&format!("--hosts {hosts} {size} {words} --output {output}"));
    assert_eq!(code, 0, "{words}: {text}{complaints}");
    let summary = scratch.summary("");
    assert_eq!(
        (&summary["unknown_ops"], &summary["errors"]),
        (&0.into(), &0.into())
    );
    assert_eq!(summary["verify_failures"], 0);
    (summary, text)
}

/// The faults of a server that fails now and then, with a count of each.
fn faults(
    counted: &Arc<Mutex<HashMap<String, u64>>>,
    one_in: u64,
) -> impl FnMut() -> Act + Send + 'static {
    let (counted, mut groups) = (Arc::clone(counted), 0_u64);
    move || {
        groups += 1;
        let act = match (groups % one_in, groups / one_in % 7) {
            (0, 0) => Act::CutBehind,
            (0, 1) => Act::CutBefore,
            (0, 2) => Act::CutAmid,
            (0, 3) => Act::HandOver,
            (0, 4) => Act::Unsettle,
            (0, 5) => Act::Refuse(Refusal::NoLeader),
            (0, _) => Act::Refuse(Refusal::Busy),
            _ => return Act::Serve,
        };
        *counted
            .lock()
            .unwrap()
            .entry(format!("{act:?}"))
            .or_default() += 1;
        act
    }
}

#[test]
#[ignore = "full tier"]
fn under_any_failure_the_run_continues_with_correct_answers() {
    let runs = [
        "--workload A --check-linearizability 1",
        "--workload F --rate 20000",
        "--mix read=0.5,update=0.35,delete=0.15 --audit",
        "--workload D",
    ];
    for words in runs {
        let counted = Arc::default();
        let mut act = faults(&counted, 41);
        let world = FakeCluster::start(3, move |_, _, _| act());
        let (summary, text) = good_run_of(COUNTED, &world, words);
        let cluster = &summary["cluster"];
        let retries = &cluster["retries"];
        assert!(retries["resent"].as_u64().unwrap() > 20, "{words}: {text}");
        assert!(
            retries["redirected"].as_u64().unwrap() > 0,
            "{words}: {text}"
        );
        assert!(
            retries["longest_pause_secs"].as_f64().unwrap() > 0.0,
            "{text}"
        );
        assert!(
            cluster["connections_lost"].as_u64().unwrap() > 3,
            "{words}: {text}"
        );
        assert!(text.contains("were lost and cannot be compared"));
        assert_eq!(counted.lock().unwrap().len(), 7, "{words}: each happened");
    }
}

/// A drained member ends by itself, at any moment. The verdict must not depend on that moment.
#[test]
#[ignore = "full tier"]
fn a_member_that_ends_before_it_reports_its_counts_has_lost_its_connections() {
    let world = FakeCluster::start(3, |_, _, _| Act::Serve);
    world.fail_counts(2, CountsFault::Close);
    let (summary, text) = good_run(&world, "--workload B");
    let lost = summary["cluster"]["connections_lost"].as_u64().unwrap();
    assert!(lost > 0, "{text}");
    let uncompared = format!("{lost} were lost and cannot be compared");
    assert!(text.contains(&uncompared), "{text}");
}

#[test]
#[ignore = "full tier"]
fn a_cluster_that_reports_no_counts_qualifies_the_run() {
    let world = FakeCluster::start(2, |_, _, _| Act::Serve);
    world.fail_counts(0, CountsFault::Close);
    world.fail_counts(1, CountsFault::Close);
    let (summary, _) = good_run(&world, "--workload B");
    let unchecked = reasons(&summary, "not-checked").join(" ");
    assert!(unchecked.contains("counts-do-not-fit"), "{summary}");
}

#[test]
#[ignore = "full tier"]
fn a_member_that_sends_another_frame_for_its_counts_makes_the_run_invalid() {
    for fault in [CountsFault::WrongFrame, CountsFault::Error] {
        let world = FakeCluster::start(3, |_, _, _| Act::Serve);
        world.fail_counts(2, fault);
        let (code, text, _) = client(&format!("--hosts {} {SMALL}", world.addresses[0]));
        assert_eq!(code, 1, "{fault:?}: {text}");
        assert!(text.contains("must report its counts"), "{fault:?}: {text}");
    }
}

/// A put that was applied but not answered has its version already. When it is resent, it creates no other version.
#[test]
#[ignore = "full tier"]
fn loading_through_lost_connections_applies_once() {
    let counted = Arc::default();
    let mut act = faults(&counted, 3);
    let world = FakeCluster::start(3, move |_, _, _| act());
    let (_, text) = good_run(&world, "--workload C --threads 1 --batch-size 16");
    let versions: u64 = (0..PARTITIONS).map(|number| world.version(number)).sum();
    assert_eq!(versions, 2000, "{text}");
}

#[test]
fn a_load_of_unknown_outcome_is_no_load() {
    let mut doubtful = HashSet::new();
    let world = FakeCluster::start(3, move |_, _, options| match options.sequence {
        Some(sequence) if sequence.number == 0 => match doubtful.insert(sequence.session) {
            true => Act::Unsettle,
            false => Act::Refuse(Refusal::SessionExpired),
        },
        _ => Act::Serve,
    });
    let (code, text, _) = client(&format!("--hosts {} {SMALL}", world.addresses[0]));
    assert_eq!(code, 1, "{text}");
    let words = ["Every record must be loaded", "is unknown"];
    assert!(words.iter().all(|words| text.contains(words)), "{text}");
    assert!(!text.contains("loses records"), "{text}");
}

#[test]
#[ignore = "full tier"]
fn a_leader_that_hangs_is_left_for_the_next() {
    let mut groups = 0;
    let world = FakeCluster::start(3, move |_, _, options| {
        groups += u32::from(options.sequence.is_some());
        match groups == 200 && options.sequence.is_some() {
            true => Act::Hang,
            false => Act::Serve,
        }
    });
    let (summary, text) = good_run_of(COUNTED, &world, "--workload A");
    let retries = &summary["cluster"]["retries"];
    assert!(retries["resent"].as_u64().unwrap() > 0, "{text}");
}

#[test]
#[ignore = "full tier"]
fn a_pause_without_resends_is_reported() {
    const PAUSE: Duration = Duration::from_millis(1200);
    let mut groups = 0;
    let world = FakeCluster::start(3, move |_, _, options| {
        groups += u32::from(options.sequence.is_some());
        // All servers stand still while this one thinks; no second hides it.
        if (100..103).contains(&groups) && options.sequence.is_some() {
            thread::sleep(PAUSE);
        }
        Act::Serve
    });
    let (summary, text) = good_run_of(COUNTED, &world, "--workload A");
    let retries = &summary["cluster"]["retries"];
    assert_eq!(retries["resent"], 0, "{text}");
    let longest = retries["longest_pause_secs"].as_f64().unwrap();
    assert!(longest >= PAUSE.as_secs_f64(), "{longest}: {text}");
}

#[test]
#[ignore = "full tier"]
fn losses_that_a_level_allows_are_still_counted() {
    let world = FakeCluster::start(3, |_, _, _| Act::Serve);
    let (summary, text) = good_run(&world, "--workload A --ack leader --reads any --audit");
    let audit = &summary["audit"];
    assert_eq!(
        (&audit["may_lose"], &audit["lost"]),
        (&true.into(), &0.into())
    );
    assert!(audit["records"].as_u64() > Some(100), "{text}");
}

#[test]
#[ignore = "full tier"]
fn unknown_outcomes_make_the_run_invalid() {
    let world = FakeCluster::start(2, |_, _, options| match options.sequence {
        Some(_) => Act::Unsettle,
        None => Act::Serve,
    });
    let scratch = Scratch::new("unsettled");
    let (hosts, output) = (world.addresses.join(","), scratch.path().display());
    let (code, text, _) = client(&format!(
        "--hosts {hosts} {SMALL} --workload A --no-load --output {output}"
    ));
    assert_eq!(code, 1, "{text}");
    let summary = scratch.summary("");
    assert!(summary["unknown_ops"].as_u64().unwrap() > 0, "{text}");
    assert!(text.contains("it is unknown whether"), "{text}");
}

#[test]
fn reads_at_any_replica_say_how_fresh_they_were() {
    let world = FakeCluster::start(3, |_, _, _| Act::Serve);
    let (summary, text) = good_run_of(COUNTED, &world, "--workload B --reads any");
    let cluster = &summary["cluster"];
    assert_eq!(cluster["reads"], "any");
    let entries = &cluster["staleness"]["entries"]["by_digits"][0];
    assert!(entries.as_u64().unwrap() > 1000, "{summary}");
    assert!(
        text.contains("answers were behind by entries: p50 0"),
        "{text}"
    );
}

/// The client requires a state that includes writes acknowledged while the read waits. Otherwise the driver would report values
/// as stale that no replica promised.
#[test]
#[ignore = "full tier"]
fn reads_at_a_replica_that_is_as_late_as_it_may_be_are_none_that_are_stale() {
    let world = FakeCluster::start(3, |_, _, _| Act::Lag);
    let (summary, _) = good_run_of(CROWDED, &world, "--workload A --reads any");
    assert!(summary["cluster"]["staleness"].is_object(), "{summary}");
}

#[test]
#[ignore = "full tier"]
fn a_resent_write_brings_no_old_value_back_to_a_late_replica() {
    let mut writes = 0;
    let world = FakeCluster::start(3, move |_, _, options| {
        writes += u32::from(options.sequence.is_some());
        if options.sequence.is_some() && writes == 100 {
            return Act::ApplyLate;
        }
        Act::Lag
    });
    good_run_of(CROWDED, &world, "--workload A --reads any");
}

#[test]
fn an_unbatched_run_surveys_its_keys_in_batches() {
    let groups = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&groups);
    let world = FakeCluster::start(1, move |_, _, _| {
        *counted.lock().unwrap() += 1;
        Act::Serve
    });
    let words = "--records 5000 --batch-size 1 --tasks 1 --operations 10";
    let (code, text, complaints) = client(&format!("--hosts {} {words}", world.addresses[0]));
    assert_eq!(code, 0, "{text}{complaints}");
    assert!(*groups.lock().unwrap() < 500, "{groups:?}");
}

/// A replica that lags could lack a user's record, which the load would then overwrite.
#[test]
fn the_survey_reads_the_newest_values_even_if_the_workload_reads_at_any_replica() {
    let may_be_stale = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&may_be_stale);
    let world = FakeCluster::start(3, move |_, _, options| {
        if options.sequence.is_none() && !options.opens {
            recorded.lock().unwrap().push(options.any.is_some());
        }
        Act::Serve
    });
    good_run_of(COUNTED, &world, "--workload B --reads any");
    // The survey ends before any other read begins.
    let may_be_stale = may_be_stale.lock().unwrap();
    assert!(!may_be_stale[0] && may_be_stale.contains(&true));
}

#[test]
fn levels_are_a_clusters_alone() {
    let server = Server::start(0, 1);
    for words in ["--reads any", "--ack all"] {
        let (code, text, complaints) =
            client(&format!("--hosts {} {SMALL} {words}", server.address));
        assert_eq!(code, 2, "{text}{complaints}");
        assert!(complaints.contains("are in no cluster"), "{complaints}");
    }
    let contradiction = "--reads any --check-linearizability 1";
    let (code, _, complaints) = client(&format!("--hosts {} {contradiction}", server.address));
    assert_eq!(code, 2, "{complaints}");
    assert!(complaints.contains("do not promise that"), "{complaints}");
}

#[test]
fn a_full_cluster_ends_the_load_in_words_that_name_memory() {
    let world = FakeCluster::start(2, |_, _, _| Act::Full);
    let (code, text, _) = client(&format!("--hosts {} {SMALL}", world.addresses[0]));
    assert!(code != 0 && text.contains("--max-memory"), "{text}");
}
