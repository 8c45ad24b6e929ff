use batchkv_telemetry::Usage;

use crate::history::audit::Audit;
use crate::measurement::latency::LatencyPart;

use super::client_tests::{expect, judge_run, verdict_of};
use super::{Finding, Machine, RunFacts, ServedRate, Verdict, Window};

/// Thirty seconds of two identical clients, with fluctuations of 2 %.
pub(super) fn steady() -> RunFacts {
    let ripple = [0, 1, 2, 1, 0, 2, 1];
    RunFacts {
        increments: None,
        ops: (0..30)
            .map(|second| 100_000 + 1_000 * ripple[second % 7])
            .collect(),
        windows: vec![window("node2", 100.0), window("node3", 100.01)],
        measured_secs: 30.0,
        is_open_loop: false,
        latency_nanos: LatencyPart::Total.histogram(),
        littles_law_ratio: Some(0.98),
        histories: None,
        violation: None,
        deleted_records: 0,
        member_reads: None,
        member_violation: None,
        audit: None,
        misfits: Some(Vec::new()),
        machines: vec![quiet()],
        has_emulated_links: false,
        served: vec![served(99_000.0)],
    }
}

/// A machine of four cores over thirty seconds, as recorded on a quiet 10 GbE machine.
fn quiet() -> Machine {
    let usage = Usage {
        secs: 30.0,
        cores: 4,
        user_cores: 1.9,
        steal_cores: 0.02,
        link_use: 0.7,
        ..Usage::default()
    };
    Machine {
        name: "node7".into(),
        usage: Some(usage),
        own_cores: 1.8,
    }
}

/// What a server counted of the 100,000 operations a second that the clients got from it.
fn served(served: f64) -> ServedRate {
    ServedRate {
        address: "a:1".into(),
        answered: 100_000.0,
        served,
        slack: 1_000.0,
    }
}

#[test]
fn a_server_that_counted_other_operations_invalidates() {
    for (count, shown) in [(90_000.0, "counted 90,000"), (120_000.0, "counted 120,000")] {
        provoke_run(
            "served-otherwise",
            &["a:1", "100,000 a second", shown],
            |facts| {
                facts.served[0] = served(count);
            },
        );
    }
}

fn window(client: &str, start_secs: f64) -> Window {
    Window {
        client: client.into(),
        start_secs,
        bound_secs: 0.001,
    }
}

fn provoke_run(rule: &str, words: &[&str], change: impl FnOnce(&mut RunFacts)) {
    let mut facts = steady();
    change(&mut facts);
    expect(&judge_run(&facts), rule, words);
}

#[test]
fn windows_that_lie_apart_invalidate() {
    let words = ["node2 and node3", "0.500 s"];
    provoke_run("windows-apart", &words, |facts| {
        facts.windows[1].start_secs = 100.5;
    });
    provoke_run("windows-apart", &["node2 and node4", "0.250 s"], |facts| {
        facts.windows.push(window("node4", 99.75));
    });
    // A difference within the clocks' error bounds proves nothing.
    let mut unsure = steady();
    (unsure.windows[1].start_secs, unsure.windows[1].bound_secs) = (100.5, 0.6);
    assert_eq!(judge_run(&unsure), []);
}

#[test]
fn fewer_seconds_than_ten_blocks_are_noted() {
    provoke_run("unsteady", &["9 s were", "--secs"], |facts| {
        facts.ops.truncate(9)
    });
    let mut ten = steady();
    ten.ops.truncate(10);
    assert_eq!(judge_run(&ten), []);
    assert_eq!(verdict_of("unsteady"), Verdict::Valid);
}

#[test]
fn halves_that_differ_are_noted() {
    // Recorded on a shared machine, where another program started in the middle.
    let seconds = [
        11_200, 11_310, 11_180, 11_260, 11_240, 11_290, 11_210, 9_950, 10_020, 9_900, 9_980,
        10_010, 9_930, 9_990,
    ];
    provoke_run("unsteady", &["(-11.2 %)"], |facts| {
        facts.ops = seconds.map(|thousands| thousands * 1_000).into();
    });
}

#[test]
fn a_difference_within_the_noise_is_no_unsteadiness() {
    // Every other block of two seconds is a third lower; the halves' medians differ by 6 %.
    let mut facts = steady();
    facts.ops = (0..24)
        .map(|s| if s % 4 < 2 { 66_000 } else { 100_000 })
        .collect();
    for ops in &mut facts.ops[12..] {
        *ops += 5_000;
    }
    assert_eq!(judge_run(&facts), []);
}

#[test]
fn seconds_that_are_all_alike_are_steady() {
    for secs in [1, 2, 9, 10, 12, 100] {
        for ops in [0, 1, 1000] {
            let mut facts = steady();
            facts.ops = vec![ops; secs];
            let found = judge_run(&facts);
            let differ = |found: &Finding| found.reason.contains("median second");
            assert!(!found.iter().any(differ), "{secs} s of {ops}");
        }
    }
    // No operations at first, then the usual number.
    let mut facts = steady();
    facts.ops = [[0; 15], [1000; 15]].concat();
    let reasons = judge_run(&facts);
    let unsteady = reasons.iter().find(|found| found.rule == "unsteady");
    let reason = &unsteady.unwrap().reason;
    assert!(reason.contains("1,000 (from nothing)"), "{reason}");
}

#[test]
fn lost_writes_are_a_fault_unless_less_was_promised() {
    let lost = |facts: &mut RunFacts| {
        facts.audit = Some(Audit {
            acknowledged: 12_000,
            covered: 11_000,
            records: Some(5000),
            lost: 2,
            may_lose: false,
            examples: vec!["record 7 is gone".into()],
        });
    };
    provoke_run("lost-writes", &["but 2 do not", "record 7 is gone"], lost);
    let mut facts = steady();
    lost(&mut facts);
    facts.audit.as_mut().unwrap().may_lose = true;
    assert_eq!(judge_run(&facts), []);
}

#[test]
fn seconds_without_operations_do_not_divide_by_zero() {
    let mut facts = steady();
    facts.ops = vec![0; 30];
    assert_eq!(judge_run(&facts), []);
    facts.ops.clear();
    assert_eq!(judge_run(&facts), []);
}

#[test]
fn latencies_that_do_not_fit_the_operations_in_progress_qualify() {
    let words = ["1.061 times", "--secs"];
    provoke_run("latency-does-not-fit", &words, |facts| {
        facts.littles_law_ratio = Some(1.061);
    });
    provoke_run("latency-does-not-fit", &["0.930 times"], |facts| {
        facts.littles_law_ratio = Some(0.93);
    });
}

#[test]
fn a_history_without_an_order_invalidates() {
    let mut facts = steady();
    facts.violation = Some("in the closing batches, record 7: ...".into());
    facts.histories = Some(7);
    expect(&judge_run(&facts), "not-linearizable", &["record 7"]);
    assert_eq!(verdict_of("not-linearizable"), Verdict::Invalid);
}

#[test]
fn a_machine_that_others_keep_busy_is_told_first() {
    let crowd = |machine: &mut Machine| {
        let usage = machine.usage.as_mut().unwrap();
        (usage.user_cores, usage.system_cores) = (3.5, 0.4);
    };
    provoke_run("crowded", &["node7", "used 2.1 of 4"], |facts| {
        crowd(&mut facts.machines[0]);
    });
    // A hypervisor that gives the cores to others does the same.
    provoke_run("crowded", &["used 2.1 of 4"], |facts| {
        facts.machines[0].usage.as_mut().unwrap().steal_cores = 2.0;
    });
    // The run's own programs may use all cores.
    let mut own = steady();
    crowd(&mut own.machines[0]);
    own.machines[0].own_cores = 3.7;
    assert_eq!(judge_run(&own), []);
    // A machine with idle cores is not crowded.
    let mut free = steady();
    free.machines[0].usage.as_mut().unwrap().user_cores = 3.7;
    assert_eq!(judge_run(&free), []);
    let mut judgement = super::Judgement::default();
    for rule in ["shared-machine", "stalled", "crowded"] {
        judgement.find(rule, String::new());
    }
    assert_eq!(judgement.finished().findings[0].rule, "crowded");
}

#[test]
fn a_full_link_is_named_and_valid() {
    assert_eq!(super::verdict_of("link-full"), Some(Verdict::Valid));
    provoke_run("link-full", &["node7", "95 %"], |facts| {
        facts.machines[0].usage.as_mut().unwrap().link_use = 0.95;
    });
}

#[test]
fn files_of_other_runs_are_named() {
    provoke_run("files-do-not-fit", &["x is of run 7"], |facts| {
        facts.misfits = Some(vec!["x is of run 7".into()]);
    });
}
