use super::client_tests::{clock, expect, good, judge, latency, provoke};
use super::*;
use crate::measurement::counts::Offered;

/// Twenty seconds of one server, some with hardly any answers.
fn with_gap(seconds: std::ops::RangeInclusive<usize>, ops: u64) -> Vec<u64> {
    let second = |second| {
        if seconds.contains(&second) {
            ops
        } else {
            1_000
        }
    };
    (1..=20).map(second).collect()
}

#[test]
fn a_second_without_answers_speaks_whatever_the_medians_say() {
    let gaps = |seconds: &[(&str, Vec<u64>)]| {
        let owned: Vec<_> = seconds
            .iter()
            .map(|(who, ops)| ((*who).into(), ops.clone()))
            .collect();
        super::gaps(&owned)
    };
    let words = ["a:1 answered", "for 2 s (seconds 7 to 8)", "never late"];
    provoke("stalled", &words, |facts| {
        facts.stalls.gaps = gaps(&[("a:1", with_gap(7..=8, 99))]);
    });
    // A gap at one of two servers, and at both.
    let one = gaps(&[("a:1", with_gap(7..=7, 0)), ("b:1", with_gap(0..=0, 0))]);
    assert_eq!((one.len(), one[0].who.as_str()), (1, "a:1"));
    let both = gaps(&[("a:1", with_gap(7..=7, 0)), ("b:1", with_gap(7..=7, 5))]);
    assert_eq!((both.len(), both[0].who.as_str()), (1, "every server"));
    // The gap is found for any length and position.
    for (seconds, ops) in [(3..=17, 0), (2..=20, 0), (6..=15, 50)] {
        let (first, last) = (*seconds.start() as u64, *seconds.end() as u64);
        let found = gaps(&[("a:1", with_gap(seconds, ops))]);
        assert_eq!(
            (found.len(), found[0].first, found[0].last),
            (1, first, last)
        );
    }
    // A tenth of the usual number is no gap. With few operations, a second without any is no gap either.
    assert_eq!(gaps(&[("a:1", with_gap(3..=3, 100))]), []);
    assert_eq!(gaps(&[("a:1", vec![5, 0, 7, 0, 4])]), []);
    assert_eq!(gaps(&[("a:1", with_gap(20..=20, 0))])[0].last, 20);
}

#[test]
fn on_slow_links_a_gap_must_outlast_the_usual_latency() {
    let slow_links = |facts: &mut super::Facts, seconds| {
        facts.latency_us = Some(latency(2_000_000.0));
        facts.stalls.gaps = super::gaps(&[("a:1".into(), with_gap(seconds, 0))]);
    };
    let mut facts = good();
    slow_links(&mut facts, 7..=10);
    assert_eq!(judge(&facts), []);
    provoke("stalled", &["for 6 s"], |facts| slow_links(facts, 7..=12));
}

#[test]
fn a_long_wait_is_reported_with_its_cause() {
    let words = [
        "the longest for 2.1 s",
        "did not run for 2.0 s until second 5.3",
    ];
    provoke("stalled", &words, |facts| {
        facts.stalls.longest_secs = 2.1;
        (
            facts.stalls.client_late_secs,
            facts.stalls.client_late_at_secs,
        ) = (2.0, 5.3);
    });
    // If all operations wait long, none of them stalled.
    let mut slow = good();
    (slow.latency_us, slow.stalls.longest_secs) = (Some(latency(300_000.0)), 2.1);
    assert_eq!(judge(&slow), []);
    // A single stall raises the mean of a short window, but must still be found.
    provoke("stalled", &["1.6 s"], |facts| {
        facts.latency_us.as_mut().unwrap().mean = 250_000.0;
        facts.stalls.longest_secs = 1.6;
    });
}

fn offered(intended: u64) -> Offered {
    Offered {
        intended,
        arrived: intended,
        late: 0,
        unanswered: 0,
        dropped: 0,
        blocked_micros: 0,
        tardy_micros: 0,
    }
}

#[test]
fn a_missed_rate_qualifies_beyond_a_hundredth_and_chance() {
    let waits = |blocked_us: u64, tardy_us: u64| Offered {
        blocked_micros: blocked_us * 1_020_409,
        tardy_micros: tardy_us * 1_020_409,
        ..offered(1_020_409)
    };
    // The longest wait is named: for unanswered requests, for the client itself, or for answers.
    let wanted = ["1,020,409 operations", "2.0 %", "of the 1,000 us"];
    for (blocked_us, tardy_us, cure) in [
        (700, 40, "--window"),
        (30, 600, "--threads"),
        (30, 40, "--secs"),
    ] {
        let waited = [
            format!("waited {blocked_us} us because"),
            format!("{tardy_us} us for the client"),
        ];
        let words = [&wanted[..], &[&waited[0], &waited[1], cure]].concat();
        let mut facts = good();
        facts.offered = Some(waits(blocked_us, tardy_us));
        let mut found = judge(&facts);
        found.retain(|finding| finding.rule != "client-late");
        expect(&found, "rate-missed", &words);
    }
    let mut facts = good();
    facts.offered = Some(offered(1_009_000));
    assert_eq!(judge(&facts), []);
    (facts.counts.reads, facts.counts.updates) = (58, 3);
    facts.offered = Some(offered(100));
    assert_eq!(judge(&facts), []);
}

#[test]
fn a_single_arrival_without_answer_qualifies() {
    provoke(
        "dropped-arrivals",
        &["1 were never sent", "0 not answered"],
        |facts| {
            facts.offered = Some(Offered {
                dropped: 1,
                ..offered(1_000_000)
            });
        },
    );
    provoke("dropped-arrivals", &["1 not answered"], |facts| {
        facts.offered = Some(Offered {
            unanswered: 1,
            ..offered(1_000_000)
        });
    });
}

#[test]
fn a_client_that_is_itself_late_qualifies() {
    provoke("client-late", &["waited 101 us", "1000 us"], |facts| {
        facts.offered = Some(Offered {
            tardy_micros: 101_000_000,
            ..offered(1_000_000)
        });
    });
}

#[test]
fn a_latency_that_is_mostly_the_clients_own_is_in_doubt() {
    provoke("client-dominates", &["waited 4000 us"], |facts| {
        facts.latency_us.as_mut().unwrap().mean = 5000.0;
        facts.offered = Some(Offered {
            tardy_micros: 4_000_000_000,
            ..offered(1_000_000)
        });
    });
}

#[test]
fn another_store_on_loopback_shares_the_machine() {
    provoke("shared-machine", &["redis://127.0.0.1:1"], |facts| {
        facts.servers[0].address = "redis://127.0.0.1:1".into();
        facts.servers[0].on_client_machine = None;
    });
}

#[test]
fn clocks_that_do_not_go_alike_invalidate() {
    // A client whose clock runs at half speed reports twice the throughput.
    provoke("clock-rates", &["a:1", "advances 2.0000 s"], |facts| {
        facts.clocks[0] = clock(1.0, 0.01);
    });
    provoke("clock-rates", &["advances 0.9980 s"], |facts| {
        facts.clocks[0] = clock(-0.002, 0.0005);
    });
    // The reason names the clock that is wrong.
    provoke(
        "clock-rates",
        &["the clock of b:1 advances 0.5000 s"],
        |facts| {
            let name = "b:1".into();
            let other = clock(-0.5, 0.0005);
            facts.clocks.push(ClockComparison { name, ..other });
        },
    );
    // A deviation within the error of the comparison is no fault.
    let mut unsure = good();
    unsure.clocks[0] = clock(0.002, 0.0011);
    assert_eq!(judge(&unsure), []);
    provoke("not-checked", &["clock-rates", "a:1"], |facts| {
        facts.clocks[0].rate = None;
    });
}

#[test]
fn a_clock_that_was_set_qualifies() {
    for (step, words) in [
        (3600.0, "3600.00 s forward"),
        (30.0, "30.00 s forward"),
        (-2.0, "2.00 s back"),
    ] {
        provoke("clock-set", &[words, "nodes.csv"], |facts| {
            facts.wall_strayed_secs = step
        });
    }
}
