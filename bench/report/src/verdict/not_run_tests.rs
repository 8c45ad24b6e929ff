use super::client_tests::{clock, good, provoke};
use super::{Facts, judge};
use crate::history::linearizability::{Linearizability, SectionChecked};
use crate::measurement::cluster_figures::{ClusterFigures, ClusterState};
use crate::measurement::counts::{Checks, Counts, Kinds};

fn expect_not_run(rules: &[&str], change: impl FnOnce(&mut Facts)) {
    let mut facts = good();
    change(&mut facts);
    for (facts, state) in [(good(), "passed"), (facts, "not run")] {
        let checked = judge(&facts).checked;
        for rule in rules {
            let line = checked.iter().find(|line| line.rule == *rule).unwrap();
            assert_eq!(line.outcome.state(), state, "{line:?}");
        }
    }
}

#[test]
fn a_check_that_could_see_nothing_was_not_run() {
    expect_not_run(&["counts-do-not-fit", "counts-not-told"], |facts| {
        facts.is_relayed = true
    });
    expect_not_run(&["clock-rates"], |facts| facts.clocks[0] = clock(0.0, 0.1));
    expect_not_run(&["stale-reads"], |facts| facts.stale_reads = None);
    expect_not_run(&["stale-reads"], |facts| {
        facts.stale_reads = Some(super::StaleReads::default())
    });
    expect_not_run(&["wrong-skew"], |facts| facts.skew.buckets.truncate(1));
    expect_not_run(&["misses"], |facts| facts.loaded = false);
    expect_not_run(
        &[
            "refused",
            "unknown",
            "wrong-mix",
            "misses",
            "few-hits",
            "stalled",
        ],
        |facts| {
            (facts.counts, facts.checks, facts.latency_us) =
                (Counts::default(), Checks::default(), None);
        },
    );
}

#[test]
fn another_store_may_count_more_operations_but_not_fewer() {
    let counting = |facts: &mut Facts, gets| {
        let answered = facts.accounts[0].answered;
        facts.is_relayed = true;
        facts.store_executed = Some(Kinds { gets, ..answered });
    };
    provoke("counts-do-not-fit", &["counted 7 of", "gets"], |facts| {
        counting(facts, 7)
    });
    let mut shared = good();
    counting(&mut shared, 1 << 40);
    assert_eq!(judge(&shared).findings, []);
}

#[test]
fn histories_without_an_ordered_pair_count_as_none() {
    for (ordered_pairs, operations) in [(0, 0), (1, 9)] {
        let window = SectionChecked {
            operations: 9,
            ordered_pairs,
            ..SectionChecked::default()
        };
        let checked = Linearizability {
            window: Some(window),
            ..Linearizability::default()
        };
        assert_eq!(checked.ordered_operations(), operations);
    }
}

#[test]
fn replicas_that_are_missing_at_either_end_qualify() {
    let state = |missing_replicas| ClusterState {
        members: 3,
        replicas: 3,
        missing_replicas,
    };
    for (begin, end, rule, words) in [
        (
            Some(8),
            Some(0),
            "missing-replicas",
            "lacked 8 in total at the start",
        ),
        (
            None,
            Some(4),
            "missing-replicas",
            "lacked 4 in total at the end",
        ),
        (Some(0), None, "not-checked", "missing-replicas"),
    ] {
        provoke(rule, &[words], |facts| {
            facts.cluster = Some(ClusterFigures {
                at_begin: begin.map(state),
                at_end: end.map(state),
                ..ClusterFigures::default()
            });
        });
    }
}
