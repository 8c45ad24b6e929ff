use batchkv_workload::{Options, SkewSample, Spec};

use super::run_tests::steady;
use super::*;
use crate::history::audit::Audit;
use crate::measurement::clock_offset::Rate;
use crate::measurement::counts::{Account, Checks, Counts, Kinds};
use crate::measurement::latency::LatencyMicros;

pub(super) fn judge(facts: &Facts) -> Vec<Finding> {
    super::judge(facts).finished().findings
}

pub(super) fn judge_run(facts: &RunFacts) -> Vec<Finding> {
    super::judge_run(facts).finished().findings
}

/// The verdict on a run with only this finding.
pub(super) fn verdict_of(rule: &str) -> Verdict {
    let mut judgement = Judgement::default();
    judgement.find(rule, String::new());
    judgement.verdict()
}

pub(crate) fn good() -> Facts {
    let kinds = Kinds {
        gets: 950_000,
        hits: 950_000,
        puts: 50_000,
        deletes: 0,
    };
    Facts {
        counts: Counts {
            reads: 950_000,
            updates: 50_000,
            hits: 950_000,
            ..Counts::default()
        },
        mix: "read=0.95,update=0.05".parse().unwrap(),
        answered_apart: 0,
        skew: skew(&Options::default()),
        loaded: true,
        is_cache: false,
        verify: true,
        misses_judged: true,
        written: 40_000,
        checks: Checks {
            verified: 950_000,
            read_back: 10_000,
            ..Checks::default()
        },
        examples: Vec::new(),
        accounts: vec![Account {
            name: "a:1, connection 0".into(),
            answered: kinds,
            unknown: Kinds::default(),
            served: Some(kinds),
            is_lost: false,
        }],
        delays: Vec::new(),
        stale_reads: Some(StaleReads {
            compared: 500,
            resolution: Some(std::time::Duration::from_millis(1)),
            ..StaleReads::default()
        }),
        is_relayed: false,
        bridged_servers: None,
        store_executed: None,
        cluster: None,
        failures: Vec::new(),
        interrupted: false,
        wall_strayed_secs: -0.004,
        stalls: Stalls::default(),
        clocks: vec![clock(0.00001, 0.00005)],
        offered: None,
        latency_us: Some(latency(1_000.0)),
        repeated_answers: false,
        shares_machine: false,
        busiest_worker: Some(0.95),
        servers: vec![ObservedServer {
            address: "a:1".into(),
            on_client_machine: Some(false),
            busiest_thread: Some(0.85),
        }],
        container_cores: None,
        hides_evictions: false,
        has_moved_keys: false,
        may_restart: false,
        leftover: None,
        failed_operations: None,
    }
}

/// Latencies with this value for the mean and all percentiles.
pub(super) fn latency(micros: f64) -> LatencyMicros {
    LatencyMicros {
        mean: micros,
        p50: micros,
        p90: micros,
        p95: micros,
        p99: micros,
        p999: micros,
        max: micros,
    }
}

/// The comparison with a server's clock.
pub(super) fn clock(gains: f64, bound: f64) -> ClockComparison {
    ClockComparison {
        name: "a:1".into(),
        rate: Some(Rate { gains, bound }),
    }
}

/// Judges the valid run with one change.
pub(super) fn provoke(rule: &str, words: &[&str], change: impl FnOnce(&mut Facts)) {
    let mut facts = good();
    change(&mut facts);
    expect(&judge(&facts), rule, words);
}

/// Exactly this rule has a finding, and its reason contains all `words`.
pub(super) fn expect(findings: &[Finding], rule: &str, words: &[&str]) {
    let rules: Vec<&str> = findings
        .iter()
        .map(|finding| finding.rule.as_str())
        .collect();
    assert_eq!(rules, [rule], "{findings:?}");
    for word in words {
        assert!(findings[0].reason.contains(word), "{word}: {findings:?}");
    }
}

#[test]
fn a_good_run_is_valid() {
    assert_eq!(judge(&good()), []);
    assert_eq!(judge_run(&steady()), []);
    assert_eq!(Judgement::default().verdict(), Verdict::Valid);
}

#[test]
fn wrong_values_invalidate() {
    provoke("wrong-values", &["3 were damaged", "key 7"], |facts| {
        facts.checks.damaged = 3;
        facts.examples.push(Example {
            kind: ExampleKind::WrongValue,
            text: "key 7: no checksum".into(),
        });
    });
    provoke("wrong-values", &["1 stale"], |facts| facts.checks.stale = 1);
    provoke("wrong-values", &["2 another run's"], |facts| {
        facts.checks.foreign = 2;
    });
    let words = ["in the end 1 records held a replaced value"];
    provoke("wrong-values", &words, |facts| facts.checks.replaced = 1);
}

#[test]
fn another_runs_values_are_no_fault_without_load() {
    provoke("not-loaded", &["--no-load", "5 values"], |facts| {
        facts.loaded = false;
        facts.checks.foreign = 5;
    });
}

#[test]
fn errors_invalidate() {
    provoke("refused", &["4 were", "memory limit"], |facts| {
        facts.checks.errors = 4;
        facts.examples.push(Example {
            kind: ExampleKind::Refused,
            text: "the server's memory limit is reached".into(),
        });
    });
}

#[test]
fn unknown_operations_invalidate() {
    provoke("unknown", &["8,192"], |facts| {
        facts.accounts[0].unknown.gets = 8192;
        facts.accounts[0].served = None;
    });
}

#[test]
fn failed_operations_are_excused_only_by_planned_faults_or_a_restart() {
    let fail = |facts: &mut Facts, unplanned| {
        facts.checks.errors = 4;
        facts.failed_operations = Some(FailedOperations {
            planned: 4 - unplanned,
            unplanned,
            recovery_secs: 10,
        });
    };
    provoke("planned-faults", &["4 operations failed"], |facts| {
        fail(facts, 0)
    });
    provoke("refused", &["1 operation failed outside"], |facts| {
        fail(facts, 1)
    });
    provoke("not-checked", &["when a server went down"], |facts| {
        facts.accounts[0].unknown.gets = 8;
        facts.may_restart = true;
    });
}

#[test]
fn a_wrong_mix_invalidates_beyond_a_tenth_of_a_point() {
    provoke("wrong-mix", &["read=0.95", "4.8"], |facts| {
        facts.counts.reads = 952_000;
        facts.counts.updates = 48_000;
    });
    let mut close = good();
    close.counts.reads = 950_900;
    close.counts.updates = 49_100;
    assert_eq!(judge(&close), []);
    // All writes to a cluster may still be in flight when the window ends.
    (close.counts.reads, close.counts.updates) = (952_000, 48_000);
    close.answered_apart = 3_000;
    assert_eq!(judge(&close), []);
}

#[test]
fn few_operations_may_be_off_by_six_sigma() {
    let mut few = good();
    (few.counts.reads, few.counts.updates) = (90, 10);
    assert_eq!(judge(&few), []);
}

#[test]
fn misses_after_a_complete_load_invalidate() {
    provoke("misses", &["6 gets found nothing"], |facts| {
        facts.checks.misses = 6;
    });
    let deleting = |facts: &mut Facts| {
        facts.checks.misses = 6;
        facts.mix = "read=0.95,delete=0.05".parse().unwrap();
        (facts.counts.deletes, facts.counts.updates) = (50_000, 0);
    };
    // With deletes in the mix, the result depends on the state of each record.
    let mut judged = good();
    deleting(&mut judged);
    assert_eq!(judge(&judged), []);
    provoke("misses", &["2 gets found nothing"], |facts| {
        deleting(facts);
        facts.checks.lost = 2;
    });
    provoke("not-checked", &["misses", "deletes records"], |facts| {
        deleting(facts);
        facts.misses_judged = false;
    });
    let mut old = good();
    (old.loaded, old.checks.misses, old.checks.lost) = (false, 9, 1);
    let rules: Vec<String> = judge(&old).into_iter().map(|it| it.rule).collect();
    assert_eq!(rules, ["misses", "not-loaded"]);
}

#[test]
fn misses_and_stale_values_after_a_clock_step_name_the_clock() {
    for (step_secs, hints) in [(2.0, 2), (-2.0, 2), (0.05, 0)] {
        let mut facts = good();
        facts.checks.misses = 6;
        facts.checks.stale = 1;
        facts.wall_strayed_secs = step_secs;
        let findings = format!("{:?}", judge(&facts));
        assert_eq!(findings.matches("clock also jumped").count(), hints);
    }
}

/// A mix that deletes what it reads has true figures, which are not those of reads.
#[test]
fn few_hits_are_noted() {
    let words = ["60.0 % of the reads found nothing", "--mix"];
    provoke("few-hits", &words, |facts| {
        (facts.counts.hits, facts.counts.misses) = (400, 600);
    });
    assert_eq!(verdict_of("few-hits"), Verdict::Valid);
    let words = ["60.0 % of the reads found nothing", "--no-load"];
    provoke("not-loaded", &words, |facts| {
        facts.loaded = false;
        (facts.counts.hits, facts.counts.misses) = (400, 600);
    });
}

#[test]
fn a_run_that_read_nothing_is_not_verified() {
    provoke(
        "not-verified",
        &["No value was read", "add gets"],
        |facts| {
            facts.checks.verified = 0;
        },
    );
    let mut empty = good();
    (empty.loaded, empty.checks.verified) = (false, 0);
    (empty.counts.hits, empty.counts.misses) = (0, empty.counts.hits);
    let found = judge(&empty);
    let cure = |found: &Finding| found.reason.ends_with("read records that are there.");
    assert!(found.iter().any(cure), "{found:?}");
}

#[test]
fn counts_that_do_not_fit_invalidate() {
    let words = ["a:1, connection 0", "950,000 gets"];
    for served in [949_999, 950_001] {
        provoke("counts-do-not-fit", &words, |facts| {
            facts.accounts[0].served.as_mut().unwrap().gets = served;
        });
    }
    provoke("counts-do-not-fit", &["50,000 puts"], |facts| {
        facts.accounts[0].served.as_mut().unwrap().puts = 0;
    });
    provoke("counts-do-not-fit", &["0 deletes"], |facts| {
        facts.accounts[0].served.as_mut().unwrap().deletes = 1;
    });
    provoke("counts-do-not-fit", &["950,000 hits"], |facts| {
        facts.accounts[0].served.as_mut().unwrap().hits = 1;
    });
}

#[test]
fn unknown_operations_may_or_may_not_have_been_served() {
    let mut account = good().accounts.remove(0);
    account.unknown.gets = 10;
    for (served, fits) in [(950_000, true), (950_010, true), (950_011, false)] {
        account.served.as_mut().unwrap().gets = served;
        assert_eq!(counts_do_not_fit(&account).is_none(), fits);
    }
}

#[test]
fn nothing_measured_invalidates() {
    provoke("nothing-measured", &["No operation"], |facts| {
        facts.counts = Counts::default();
    });
}

#[test]
fn a_failure_invalidates_and_is_told() {
    provoke("failed", &["a:1 went away."], |facts| {
        facts.failures.push("Server a:1 went away.".into());
    });
}

#[test]
fn findings_about_flags() {
    provoke("not-verified", &["--no-verify"], |facts| {
        facts.verify = false;
    });
    provoke("not-loaded", &["--no-load"], |facts| {
        facts.loaded = false;
    });
    provoke("ended-by-hand", &["interrupted"], |facts| {
        facts.interrupted = true;
    });
    provoke("repeated-answers", &["--dedup-answers"], |facts| {
        facts.repeated_answers = true;
    });
}

#[test]
fn missing_evidence_is_no_proof() {
    // A server closes a connection without reporting its counts, although every request was answered.
    provoke(
        "counts-not-told",
        &["1 of 1", "a:1, connection 0"],
        |facts| {
            facts.accounts[0].served = None;
        },
    );
    assert_eq!(verdict_of("counts-not-told"), Verdict::Invalid);
    provoke("not-checked", &["counts-do-not-fit", "lost"], |facts| {
        facts.accounts[0].served = None;
        facts.accounts[0].is_lost = true;
    });
    provoke(
        "not-checked",
        &["shared-machine", "a:1", "machine"],
        |facts| {
            facts.servers[0].on_client_machine = None;
        },
    );
    provoke(
        "not-checked",
        &["clients-limit", "a:1", "threads"],
        |facts| {
            facts.servers[0].busiest_thread = None;
        },
    );
    provoke(
        "not-checked",
        &["clients-limit", "client's threads"],
        |facts| {
            facts.busiest_worker = None;
        },
    );
    // Writes that were never read are only checked at the end.
    provoke(
        "not-checked",
        &["wrong-values", "No written record"],
        |facts| {
            facts.checks.read_back = 0;
        },
    );
    let mut unseen = steady();
    unseen.machines[0].usage = None;
    let words = ["crowded", "node7"];
    expect(&judge_run(&unseen), "not-checked", &words);
    let mut unrecorded = steady();
    unrecorded.histories = Some(0);
    expect(
        &judge_run(&unrecorded),
        "not-checked",
        &["not-linearizable"],
    );
    let mut unread = steady();
    unread.audit = Some(Audit {
        covered: 7,
        ..Audit::default()
    });
    expect(&judge_run(&unread), "not-checked", &["lost-writes"]);
}

#[test]
fn each_rule_tells_on_how_much_it_looked() {
    let line = |facts: &Facts, rule: &str| {
        let mut checked = super::judge(facts).checked.into_iter();
        checked.find(|line| line.rule == rule).unwrap()
    };
    let values = line(&good(), "wrong-values");
    assert_eq!(values.outcome, CheckOutcome::Fine);
    assert!(values.on.contains("950,000 values"), "{values:?}");
    let rate = line(&good(), "rate-missed");
    assert_eq!(rate.outcome, CheckOutcome::NotAsked);
    let mut silent = good();
    silent.servers[0].on_client_machine = None;
    let machine = line(&silent, "shared-machine");
    assert_eq!(machine.outcome, CheckOutcome::NotMade);
}

#[test]
fn the_verdict_is_that_of_the_gravest() {
    let verdict = |facts: &Facts| super::judge(facts).verdict();
    let mut facts = good();
    facts.verify = false;
    assert_eq!(verdict(&facts), Verdict::Qualified);
    facts.checks.errors = 1;
    assert_eq!(verdict(&facts), Verdict::Invalid);
    // An older result file may name a rule that the table lacks.
    assert_eq!(verdict_of("holds-back"), Verdict::Valid);
}

/// A small sample of a workload's streams.
fn skew(options: &Options) -> SkewSample {
    let spec = Spec::new(options.clone()).unwrap();
    SkewSample::draw(&spec, 1, 0, 128, 100_000)
}

#[test]
fn ranks_that_are_not_drawn_as_they_should_invalidate() {
    let law = |theta| Options {
        theta,
        ..Options::default()
    };
    let words = ["0 to 0", "instead of 6.4", "sigma"];
    provoke("wrong-skew", &words, |facts| {
        let drawn = skew(&law(1.1));
        for (bucket, wrong) in facts.skew.buckets.iter_mut().zip(&drawn.buckets) {
            bucket.observed = wrong.observed;
        }
        // The buckets of both distributions have the same borders only while few draws make no difference.
        facts.skew.buckets.truncate(8);
        facts.skew.buckets[7].expected_share += 0.8;
    });
}

#[test]
fn a_trifle_in_a_large_sample_is_no_wrong_skew() {
    let mut sample = skew(&Options::default());
    let draws = 1e12;
    for bucket in &mut sample.buckets {
        bucket.observed = (draws * bucket.expected_share) as u64;
    }
    let shift = sample.buckets[0].observed / 200;
    sample.buckets[0].observed += shift;
    assert_eq!(skew_fault(&sample), None);
    sample.buckets[0].observed += 2 * shift;
    assert!(skew_fault(&sample).unwrap().contains("off by 1."));
    sample.buckets.truncate(1);
    assert_eq!(skew_fault(&sample), None);
}

#[test]
fn busy_clients_and_idle_servers_qualify() {
    let words = ["95 %", "70 %", "--threads"];
    provoke("clients-limit", &words, |facts| {
        facts.servers[0].busiest_thread = Some(0.7);
    });
    let mut facts = good();
    (facts.busiest_worker, facts.servers[0].busiest_thread) = (Some(0.6), Some(0.5));
    assert_eq!(judge(&facts), []);
}

#[test]
fn a_container_that_slows_the_client_down_is_told_first() {
    provoke("cpu-quota", &["allows 1.5 cores and 1.4 were"], |facts| {
        facts.container_cores = Some((1.5, 1.4));
    });
    let mut free = good();
    free.container_cores = Some((1.5, 1.2));
    assert_eq!(judge(&free), []);
    let mut judgement = Judgement::default();
    for rule in ["shared-machine", "stalled", "cpu-quota"] {
        judgement.find(rule, String::new());
    }
    assert_eq!(judgement.finished().findings[0].rule, "cpu-quota");
}

#[test]
fn a_server_on_the_clients_machine_qualifies() {
    provoke(
        "shared-machine",
        &["(a:1) share this machine's cores"],
        |facts| {
            facts.servers[0].on_client_machine = Some(true);
        },
    );
}
