//! Checks for programs that stop again and again, too briefly for a second's count to show it.

use super::facts::{Delays, Facts, LATE_SECS};
use super::judgement::{CheckOutcome, Checked, checked, not_asked};

/// With fewer samples the late ones may be chance.
const SAMPLES_MIN: u64 = 20;
/// The share of the samples that may be late.
const LATE_MAX: f64 = 0.25;
/// A sample of another store is several commands, so it meets the store's work more often.
const RELAYED_FACTOR: f64 = 3.0;
/// One delay is a stop if it lasted this long, and this many times the mean of the others.
const STOP_SECS: f64 = 1.0;
const STOP_FACTOR: f64 = 20.0;

pub(super) fn client_stutters(facts: &Facts) -> Checked {
    let cure = "Look for a CPU quota, stop signals or other load on its machine";
    stutters(facts.delays.get(..1).unwrap_or_default(), cure)
}

pub(super) fn server_stutters(facts: &Facts) -> Checked {
    let Some((client, servers)) = facts.delays.split_first() else {
        return not_asked("nothing was measured");
    };
    if servers.is_empty() {
        return not_asked("only client 0 samples the servers, if they report their status");
    }
    if is_stuttering(&client.1) {
        return not_asked("the client's own pauses hide those of the servers");
    }
    if facts.shares_machine {
        return not_asked(
            "with --colocate or --testbed, shared cores and full links delay the samples",
        );
    }
    let is_hidden = |(_, it): &(String, Delays)| is_stuttering(it) && is_loaded(facts, it);
    let (hidden, clear): (Vec<_>, Vec<_>) = servers.iter().cloned().partition(is_hidden);
    let cure = "Look for a CPU quota, stop signals, other load on its machine, or a full link";
    match (stutters(&clear, cure), hidden.first()) {
        ((outcome, _), Some((name, _))) if outcome != CheckOutcome::Spoke => not_asked(format!(
            "the run's own load may delay the samples of {name}"
        )),
        (result, _) => result,
    }
}

/// Whether the run's load explains a server's late samples: operations wait as long, and the server was busy often enough.
fn is_loaded(facts: &Facts, delays: &Delays) -> bool {
    let latency_secs = facts.latency_us.map_or(0.0, |latency| latency.p50 / 1e6);
    let factor = if facts.is_relayed {
        RELAYED_FACTOR
    } else {
        1.0
    };
    let late_share = delays.late as f64 / delays.samples as f64;
    let is_busy = |busy| late_share <= factor * busy + LATE_MAX;
    factor * latency_secs > LATE_SECS && delays.busy.is_none_or(is_busy)
}

fn is_stuttering(delays: &Delays) -> bool {
    delays.samples >= SAMPLES_MIN && delays.late as f64 > LATE_MAX * delays.samples as f64
}

fn stutters(programs: &[(String, Delays)], cure: &str) -> Checked {
    let found = programs.iter().find(|(_, delays)| is_stuttering(delays));
    let problem = found.map(|(name, delays)| {
        format!(
            "The run stuttered: {name} was over {:.0} ms late for {} of {} samples, at most {:.0} ms. {cure}.",
            1e3 * LATE_SECS, delays.late, delays.samples, 1e3 * delays.longest_secs
        )
    });
    let samples = programs
        .iter()
        .map(|(_, delays)| delays.samples)
        .min()
        .unwrap_or(0);
    match problem {
        None if samples < SAMPLES_MIN => not_asked(format!(
            "it needs {SAMPLES_MIN} samples of each program, but one had {samples}"
        )),
        problem => checked(
            format!("at least {samples} samples of each program"),
            problem,
        ),
    }
}

/// Whether a sample saw a program stop for a second or more.
pub(super) fn has_stop(facts: &Facts) -> bool {
    facts.delays.iter().any(|(_, delays)| {
        let others_secs = (delays.sum_secs - delays.longest_secs) / (delays.samples as f64 - 1.0);
        delays.samples >= SAMPLES_MIN
            && delays.longest_secs > STOP_SECS.max(STOP_FACTOR * others_secs)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::client_tests::{good, judge, latency, provoke};
    use crate::verdict::gaps;

    /// Client and server, whose forty samples each repeat these delays.
    fn sampled(client_secs: &[f64], server_secs: &[f64]) -> Vec<(String, Delays)> {
        let delays = |(name, secs): (&str, &[f64])| {
            let mut delays = Delays::default();
            secs.iter()
                .cycle()
                .take(40)
                .for_each(|secs| delays.add(*secs));
            (name.to_owned(), delays)
        };
        [("the client", client_secs), ("a:1", server_secs)]
            .map(delays)
            .into()
    }

    #[test]
    fn the_program_that_stutters_is_named() {
        let (even, uneven) = ([0.001], [0.001, 0.06]);
        provoke("server-stutters", &["a:1", "20 of 40"], |facts| {
            facts.delays = sampled(&even, &uneven)
        });
        provoke("client-stutters", &["the client"], |facts| {
            facts.delays = sampled(&uneven, &uneven)
        });
        let mut distant = good();
        distant.delays = sampled(&even, &[0.2, 0.21]);
        assert_eq!(judge(&distant), []);
    }

    #[test]
    fn samples_that_wait_for_the_load_are_no_stutter() {
        for (busy, latency_us, is_relayed, findings) in [
            (Some(0.2), 1e6, false, 1),
            (Some(0.2), 1e6, true, 0),
            (Some(0.6), 1e6, false, 0),
            (Some(0.9), 12e3, true, 0),
            (Some(0.9), 12e3, false, 1),
            (None, 1e3, true, 1),
            (None, 1e6, true, 0),
        ] {
            let mut facts = good();
            facts.is_relayed = is_relayed;
            facts.store_executed = Some(facts.accounts[0].answered);
            facts.latency_us = Some(latency(latency_us));
            facts.delays = sampled(&[0.001], &[0.001, 0.06, 0.06, 0.06]);
            facts.delays[1].1.busy = busy;
            assert_eq!(judge(&facts).len(), findings, "{busy:?} {latency_us}");
        }
    }

    #[test]
    fn a_stop_is_a_stall_whatever_the_median_latency() {
        provoke("stalled", &["for 2 s"], |facts| {
            facts.latency_us = Some(latency(3e6));
            facts.stalls.gaps = gaps(&[("a:1".into(), vec![900, 0, 0, 900, 900])]);
            facts.delays = sampled(&[0.001], &[0.001]);
            facts.delays[1].1.add(2.5);
        });
    }
}
