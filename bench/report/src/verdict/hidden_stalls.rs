//! Finds the stalls that the percentiles of a closed loop omit (coordinated omission).
//!
//! A caller sends nothing while it waits, so a stall delays only one of its operations. An open loop would send at any moment of
//! that wait, and wait for the rest. The share of such operations that take longer than `x` is
//!
//! ```text
//! sum(max(0, latency - x)) / sum(latency)
//! ```

use hdrhistogram::Histogram;

use super::facts::RunFacts;
use super::judgement::{Checked, checked, not_asked};
use crate::text::millis_text;

const PERCENTILES: [(&str, f64); 2] = [("p99", 0.99), ("p99.9", 0.999)];
/// A percentile is in doubt if an open loop's would be this many times as high.
const FACTOR: u64 = 3;
/// A scheduler causes shorter waits on any busy machine.
const STALL_NANOS_MIN: u64 = 10_000_000;
/// A caller must lose this long in all. In a short window a single delay would else be enough.
const STALLED_SECS_MIN: f64 = 0.1;

pub(super) fn hidden_stalls(facts: &RunFacts) -> Checked {
    if facts.is_open_loop {
        return not_asked("an open loop's percentiles include its stalls");
    }
    let totals = &facts.latency_nanos;
    if totals.is_empty() {
        return not_asked("nothing was measured");
    }
    let problem = PERCENTILES.into_iter().find_map(|(name, quantile)| {
        let reported_nanos = totals.value_at_quantile(quantile);
        let share = time_share_beyond(totals, STALL_NANOS_MIN.max(FACTOR * reported_nanos));
        if share <= 1.0 - quantile || share * facts.measured_secs < STALLED_SECS_MIN {
            return None;
        }
        Some(format!(
            "Stalls of up to {} ms took {:.1} % of the time. A closed loop sends nothing while it waits, so its {name} of {} ms \
             omits them; measure with --rate.",
            millis_text(totals.max() as f64 / 1e6),
            100.0 * share,
            millis_text(reported_nanos as f64 / 1e6),
        ))
    });
    checked("all latencies of the measured window", problem)
}

/// The formula of the module.
fn time_share_beyond(totals: &Histogram<u64>, limit_nanos: u64) -> f64 {
    let sum_beyond = |nanos: u64| -> f64 {
        let buckets = totals.iter_recorded();
        buckets
            .map(|it| {
                it.value_iterated_to().saturating_sub(nanos) as f64 * it.count_at_value() as f64
            })
            .sum()
    };
    sum_beyond(limit_nanos) / sum_beyond(0).max(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measurement::latency::LatencyPart;
    use crate::verdict::CheckOutcome;
    use crate::verdict::run_tests::steady;

    /// Judges one caller, whose operations took these milliseconds so many times.
    fn judged(waits: &[(u64, u64)], is_open_loop: bool) -> Checked {
        let mut totals = LatencyPart::Total.histogram();
        for &(millis, count) in waits {
            totals.record_n(millis * 1_000_000, count).unwrap();
        }
        let measured_secs = totals.mean() * totals.len() as f64 / 1e9;
        hidden_stalls(&RunFacts {
            latency_nanos: totals,
            measured_secs,
            is_open_loop,
            ..steady()
        })
    }

    #[test]
    fn stalls_below_a_second_are_named_with_the_percentile_that_omits_them() {
        for (waits, words) in [
            (
                [(1, 22_000), (800, 10)],
                "up to 800 ms took 26.3 % of the time",
            ),
            ([(1, 9_500), (50, 10)], "p99 of 1.0 ms"),
            ([(1, 30_000), (200, 1)], "p99.9 of 1.0 ms"),
        ] {
            let (outcome, reason) = judged(&waits, false);
            assert!(
                outcome == CheckOutcome::Spoke && reason.contains(words),
                "{reason}"
            );
            assert_eq!(judged(&waits, true).0, CheckOutcome::NotAsked);
        }
    }

    #[test]
    fn slow_operations_that_the_percentiles_show_and_short_delays_are_no_stalls() {
        for waits in [
            [(5, 950), (200, 50)],
            [(1, 1_000), (60, 1)],
            [(1, 30_000), (8, 200)],
        ] {
            assert_eq!(judged(&waits, false).0, CheckOutcome::Fine, "{waits:?}");
        }
    }
}
