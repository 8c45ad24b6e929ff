//! Checks of the workload: kinds of operations, ranks, records, settings, and the offered rate.

use batchkv_workload::{Kind, SkewSample};

use super::answers::operations;
use super::examples::ExampleKind;
use super::facts::{Facts, Leftover};
use super::judgement::{Checked, checked, checked_if, not_asked, not_made};
use super::store::unless_planned;
use super::timing::expiry_hint;
use crate::measurement::counts::Offered;
use crate::measurement::statistics::chi_squared_sigmas;
use crate::text::grouped;

/// The distribution is wrong if a sample of it is further off than this many standard deviations.
const SKEW_SIGMAS_MAX: f64 = 6.0;
/// A share may differ from the expected one by this part of itself, even if that is no chance.
const SKEW_OFF_MAX: f64 = 0.01;
/// If fewer of the gets find a value, the figures are not those of reads.
const HITS_MIN: f64 = 0.5;
/// At most this part of the mean latency may be the client's own lateness.
const TARDY_MAX: f64 = 0.1;
/// An idle thread needs up to this long to wake, which no flag cures.
const WAKE_UP_US: f64 = 100.0;
/// A shorter lateness is usual on shared cores, and only gets a note.
const DOMINATING_US_MIN: f64 = 1000.0;
/// With fewer operations chance hides a mix or a rate that is off by a tenth.
const OPERATIONS_MIN: u64 = 1_000;
/// What a check of a flag looks at.
const SETTINGS: &str = "the run's settings";

pub(super) fn wrong_mix(facts: &Facts) -> Checked {
    let counts = facts.counts.by_kind();
    let wrong = facts.mix.check(&counts, facts.answered_apart).err();
    let cause = match facts.checks.errors + facts.unknown_operations() {
        0 => "this is a fault of the benchmark, please report it",
        _ => "refused operations do not count, nor do those of unknown outcome",
    };
    let problem = wrong.map(|wrong| {
        let mix = &facts.mix;
        format!("The operations must be in the proportions {mix}, but {wrong}; {cause}.")
    });
    let has_enough = facts.counts.ops() >= OPERATIONS_MIN.max(facts.answered_apart);
    // The mix counts only the operations that succeed.
    unless_planned(facts, checked_if(has_enough, operations(facts), problem))
}

pub(super) fn wrong_skew(facts: &Facts) -> Checked {
    let problem = skew_fault(&facts.skew).map(|fault| {
        format!(
            "Records must follow the key chooser's distribution, but {fault}; this is a fault of the benchmark, \
             please report it."
        )
    });
    let draws = grouped(facts.skew.draws());
    checked_if(
        facts.skew.buckets.len() > 1,
        format!("{draws} ranks, sampled again from the run's own streams"),
        problem,
    )
}

/// The fault in the ranks of a sample; `None` if there is none. Both tests must fail: chi-squared alone reports trifles in a
/// large sample, and the shares alone report chance in a small one.
pub fn skew_fault(sample: &SkewSample) -> Option<String> {
    let draws = sample.draws() as f64;
    let (mut chi_squared, mut worst) = (0.0, (0.0, None));
    for bucket in &sample.buckets {
        let expected = draws * bucket.expected_share;
        chi_squared += (bucket.observed as f64 - expected).powi(2) / expected;
        let off = bucket.observed as f64 / expected - 1.0;
        if off.abs() > f64::abs(worst.0) {
            worst = (off, Some(bucket));
        }
    }
    let freedom = sample.buckets.len().saturating_sub(1) as f64;
    let sigmas = chi_squared_sigmas(chi_squared, freedom);
    let (off, bucket) = worst;
    let bucket = bucket.filter(|_| sigmas > SKEW_SIGMAS_MAX && off.abs() > SKEW_OFF_MAX)?;
    Some(format!(
        "of {} drawn ranks {:.4} % were {} to {} instead of {:.4} %, off by {:.1} % of that ({sigmas:.0} sigma)",
        grouped(draws as u64),
        100.0 * bucket.observed as f64 / draws,
        grouped(bucket.first),
        grouped(bucket.end - 1),
        100.0 * bucket.expected_share,
        100.0 * off,
    ))
}

pub(super) fn misses(facts: &Facts) -> Checked {
    if facts.is_cache {
        return not_asked("--cache allows misses");
    }
    let deletes = facts.mix.share(Kind::Delete) > 0.0;
    let is_each_certain = facts.loaded && facts.misses_judged && !deletes;
    let misses = match is_each_certain {
        true => facts.checks.misses,
        false => facts.checks.lost,
    };
    if misses == 0 && deletes && !facts.misses_judged {
        return not_made(
            "The mix deletes records, and gets that find nothing can only be checked with one client, up to \
             4,194,304 records and linearizable reads; look at the hit rate.",
        );
    }
    let cause = match facts.checks.errors {
        0 => "the store loses records, or another client deletes them",
        _ => "the records of refused writes are missing",
    };
    let problem = (misses > 0).then(|| {
        format!(
            "Every record that was loaded or written, and not deleted, must be found, but {} gets found nothing{}; \
             {cause}.{}",
            grouped(misses),
            ExampleKind::Missing.seen(&facts.examples),
            expiry_hint(facts),
        )
    });
    let gets = facts.counts.hits + facts.counts.misses + facts.checks.read_back;
    let has_certain = is_each_certain || deletes || facts.checks.compared > 0;
    let which = match is_each_certain {
        true => "every one",
        false => "those of records that were certainly there",
    };
    checked_if(
        gets > 0 && has_certain,
        format!("{} gets, {which}", grouped(gets)),
        problem,
    )
}

/// The part of the gets that found nothing, if that was most of them, as text.
fn mostly_misses(facts: &Facts) -> Option<String> {
    let hits = facts.counts.hit_rate().filter(|hits| *hits < HITS_MIN)?;
    Some(format!(
        "{:.1} % of the reads found nothing, which is much cheaper for a server than a value: the figures are those \
         of reads without values",
        100.0 * (1.0 - hits)
    ))
}

pub(super) fn few_hits(facts: &Facts) -> Checked {
    let problem = mostly_misses(facts)
        .map(|said| format!("{said}; delete less (--mix), or let records live longer (--ttl)."));
    match facts.loaded {
        true if facts.counts.hit_rate().is_none() => not_asked("the measured window had no gets"),
        true => checked(operations(facts), problem),
        false => not_asked("the records were not loaded by this run"),
    }
}

pub(super) fn not_loaded(facts: &Facts) -> Checked {
    if facts.is_cache {
        return not_asked("--cache has no load");
    }
    let without_load = (!facts.loaded).then(|| {
        let other = match facts.checks.foreign {
            0 => "".into(),
            foreign => format!(", and {} values read were another run's", grouped(foreign)),
        };
        let found = mostly_misses(facts).map_or_else(String::new, |said| said + ". ");
        format!(
            "{found}This run did not load the records (--no-load){other}, so misses and old values cannot be distinguished \
             from faults; look at the hit rate, or load the records."
        )
    });
    let problems = [facts.leftover.map(leftover_reason), without_load];
    let problem = problems
        .into_iter()
        .flatten()
        .reduce(|first, second| format!("{first} {second}"));
    checked(SETTINGS, problem)
}

/// Whether the store had other records than the workload assumes, so that `not-loaded` is more than a setting.
pub(super) fn has_other_records(facts: &Facts) -> bool {
    facts.leftover.is_some() || mostly_misses(facts).is_some()
}

fn leftover_reason(leftover: Leftover) -> String {
    let (record, effect) = match leftover {
        Leftover::Inserted(record) => (
            record,
            "so the inserts overwrite records instead of adding new ones",
        ),
        Leftover::Surplus(record) => (
            record,
            "so the figures are those of a larger store than --records says",
        ),
    };
    format!(
        "The store should have only this run's records, but an earlier run has left record {}, {effect}; empty the store, \
         or use another --data-dir or --key-prefix.",
        grouped(record)
    )
}

pub(super) fn not_verified(facts: &Facts) -> Checked {
    let cure = match facts.counts.misses {
        0 => "add gets to the mix",
        _ => "read records that are there",
    };
    let problem = match (facts.verify, facts.checks.verified) {
        (false, _) => Some(
            "Values were not checked (--no-verify), so wrong answers counted too; leave the flag out."
                .into(),
        ),
        (true, 0) => Some(format!(
            "No value was read, so the servers' work was not verified; {cure}."
        )),
        (true, _) => None,
    };
    checked(SETTINGS, problem)
}

pub(super) fn repeated_answers(facts: &Facts) -> Checked {
    let reason = "Each answer to a get should carry its value, but values that repeat within a frame were sent as \
                  references (--dedup-answers), which is cheap with skewed keys; compare only with runs that use the \
                  flag, too.";
    checked(SETTINGS, facts.repeated_answers.then(|| reason.into()))
}

pub(super) fn ended_by_hand(facts: &Facts) -> Checked {
    let reason =
        "The run was interrupted, so it may lack seconds of its measured window, or the checks after it."
            .into();
    checked("the whole run", facts.interrupted.then_some(reason))
}

/// Applies a check to the arrivals of an open loop. It needs `arrivals_min` of them to pass.
fn of_arrivals(
    facts: &Facts,
    arrivals_min: u64,
    problem: impl FnOnce(Offered) -> Option<String>,
) -> Checked {
    match facts.offered {
        None => not_asked("a closed loop"),
        Some(offered) => {
            let arrivals = grouped(offered.intended);
            checked_if(
                offered.intended >= arrivals_min,
                format!("{arrivals} arrivals"),
                problem(offered),
            )
        }
    }
}

pub(super) fn rate_missed(facts: &Facts) -> Checked {
    of_arrivals(facts, OPERATIONS_MIN, |offered| {
        let intended = offered.intended as f64;
        let missed = 1.0 - facts.counts.ops() as f64 / intended;
        let allowed = 0.01_f64.max(4.0 / intended.sqrt());
        (missed > allowed).then(|| {
            format!(
                "{} operations were to be answered in the measured window (--rate), but {:.1} % of them were not: {}.",
                grouped(offered.intended),
                100.0 * missed,
                longest_wait(&offered, facts.latency_us.map_or(0.0, |latency| latency.mean)),
            )
        })
    })
}

/// The longest part of an open loop's latency, and how to shorten it.
fn longest_wait(offered: &Offered, mean_us: f64) -> String {
    let (blocked_us, tardy_us) = offered.waits_us();
    let rest_us = (mean_us - blocked_us - tardy_us).max(0.0);
    let longest_us = blocked_us.max(tardy_us).max(rest_us);
    let cure = if longest_us == tardy_us {
        "lower the rate, or use more worker threads (--threads) or clients"
    } else if longest_us == blocked_us {
        "lower the rate, allow more unanswered batches (--window), or look for the bottleneck"
    } else {
        "lower the rate, measure longer (--secs), or look for a slow server"
    };
    format!(
        "of the {} us that an operation took on average, its batch was ready but waited {} us because too \
         many were unanswered, and {} us for the client itself; {cure}",
        grouped(mean_us as u64),
        grouped(blocked_us as u64),
        grouped(tardy_us as u64),
    )
}

pub(super) fn dropped_arrivals(facts: &Facts) -> Checked {
    of_arrivals(facts, 1, |offered| {
        let (dropped, unanswered) = (offered.dropped, offered.unanswered);
        (unanswered + dropped > 0).then(|| {
            format!(
                "Of {} operations {} were never sent and {} not answered, even some seconds after the measured window, so their \
                 latencies are at least as high as shown; lower the rate, or look for the bottleneck.",
                grouped(offered.arrived),
                grouped(dropped),
                grouped(unanswered)
            )
        })
    })
}

pub(super) fn client_late(facts: &Facts) -> Checked {
    lateness(facts, |tardy_us, mean_us| {
        tardy_us > WAKE_UP_US.max(TARDY_MAX * mean_us) && !dominates(tardy_us, mean_us)
    })
}

pub(super) fn client_dominates(facts: &Facts) -> Checked {
    lateness(facts, dominates)
}

fn dominates(tardy_us: f64, mean_us: f64) -> bool {
    tardy_us > DOMINATING_US_MIN.max(mean_us / 2.0)
}

/// `is_too_late` gets the client's own lateness and the mean latency.
fn lateness(facts: &Facts, is_too_late: fn(f64, f64) -> bool) -> Checked {
    of_arrivals(facts, 1, |offered| {
        let (_, tardy_us) = offered.waits_us();
        let mean_us = facts.latency_us?.mean;
        is_too_late(tardy_us, mean_us).then(|| {
            format!(
                "The client adds latency: batches that were ready waited {tardy_us:.0} us for the client itself, of a mean \
                 latency of {mean_us:.0} us; use more worker threads (--threads) or clients, or machines with idle cores."
            )
        })
    })
}
