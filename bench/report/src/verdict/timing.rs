//! Checks of times: stalls, clocks, the clients' windows, latencies, and whether the throughput was steady.

use super::facts::{ClockComparison, Facts, Gap, RunFacts, Stalls, Window};
use super::judgement::{Checked, checked, checked_if, not_asked, not_made};
use super::stutter::has_stop;
use crate::measurement::statistics::{change, mean, median, standard_error};
use crate::text::{counted, grouped};

/// A second with less than this part of the usual number of answers is a gap.
const GAP_PART: f64 = 0.1;
/// With fewer operations in a usual second, gaps occur by chance.
const USUAL_MIN: f64 = 20.0;
/// A gap must last more than this many median latencies. A closed loop sends nothing to one server while it waits for another.
const GAP_LATENCIES_MIN: f64 = 3.0;
/// Operations stalled if they waited for this long, and for this many median latencies. The median serves here because a stall
/// raises the mean. If all operations wait long, none of them stalled.
const LONG_WAIT_SECS: f64 = 1.0;
const LATENCIES_MIN: f64 = 10.0;
/// A client that notices the end of a second this late did not run itself.
const CLIENT_LATE_SECS: f64 = 0.5;
/// A clock may gain or lose at most this many seconds per second.
const RATE_OFF_MAX: f64 = 0.001;
/// Small corrections that keep a system clock right stay below this.
const STRAYED_SECS_MAX: f64 = 0.5;
/// The starts of the clients' windows may differ by this many seconds, plus the error bounds of their clocks.
const APART_SECS_MAX: f64 = 0.01;
/// Operations in progress may differ by this part from throughput times mean latency.
const LITTLE_OFF_MAX: f64 = 0.05;
/// The same on emulated links, where a latency is a large part of the window.
const LITTLE_OFF_EMULATED_MAX: f64 = 0.2;
/// Steadiness needs at least this many blocks of whole seconds.
const BLOCKS_MIN: usize = 10;
/// The halves' medians may differ by this part of the mean, or by this many standard errors of the block means.
const CHANGE_MAX: f64 = 0.05;
const STANDARD_ERRORS_MAX: f64 = 3.0;

/// The gaps in each server's answers per second. A gap that all servers have is listed once.
pub fn gaps(servers: &[(String, Vec<u64>)]) -> Vec<Gap> {
    let runs: Vec<Vec<(u64, u64)>> = servers.iter().map(|(_, ops)| runs(ops)).collect();
    let gap = |who: &str, (first, last): &(u64, u64)| Gap {
        who: who.into(),
        first: *first,
        last: *last,
    };
    if let ([first, others @ ..], true) = (runs.as_slice(), servers.len() > 1)
        && others.iter().all(|other| other == first)
    {
        return first.iter().map(|run| gap("every server", run)).collect();
    }
    let mut gaps = Vec::new();
    for ((who, _), runs) in servers.iter().zip(&runs) {
        gaps.extend(runs.iter().map(|run| gap(who, run)));
    }
    gaps
}

/// The first and last second of each gap.
fn runs(ops: &[u64]) -> Vec<(u64, u64)> {
    // The usual number is the mean of the better half: a stall does not lower it, however long it is.
    let mut sorted: Vec<f64> = ops.iter().map(|ops| *ops as f64).collect();
    sorted.sort_by(f64::total_cmp);
    let usual = mean(&sorted[sorted.len() / 2..]);
    let mut runs: Vec<(u64, u64)> = Vec::new();
    for (second, &ops) in (1..).zip(ops) {
        if usual < USUAL_MIN || ops as f64 >= GAP_PART * usual {
            continue;
        }
        match runs.last_mut() {
            Some((_, last)) if *last + 1 == second => *last = second,
            _ => runs.push((second, second)),
        }
    }
    runs
}

pub(super) fn stalled(facts: &Facts) -> Checked {
    let stalls = &facts.stalls;
    let usual_secs = facts.latency_us.map_or(0.0, |latency| latency.p50 / 1e6);
    // A gap has only whole seconds, so it lasted about a second longer.
    let is_long =
        |gap: &&Gap| has_stop(facts) || (gap.secs() + 1) as f64 > GAP_LATENCIES_MIN * usual_secs;
    let mut seen: Vec<String> = stalls.gaps.iter().filter(is_long).map(in_words).collect();
    let longest_secs = stalls.longest_secs;
    if longest_secs > LONG_WAIT_SECS.max(LATENCIES_MIN * usual_secs) {
        seen.push(format!(
            "operations waited for more than a second, the longest for {longest_secs:.1} s"
        ));
    }
    let problem = (!seen.is_empty() && facts.latency_us.is_some()).then(|| {
        let (seen, cause) = (seen.join("; "), cause(stalls));
        format!("The run stalled: {seen}; {cause}.")
    });
    match facts.latency_us {
        Some(_) => checked(
            "every second of the measured window, and the longest wait",
            problem,
        ),
        None => not_asked("nothing was measured"),
    }
}

fn in_words(gap: &Gap) -> String {
    let Gap { who, first, last } = gap;
    let secs = gap.secs();
    format!(
        "{who} answered less than a tenth of the usual for {secs} s (seconds {first} to {last})"
    )
}

/// The cause of a stall, as far as the client can see it.
fn cause(stalls: &Stalls) -> String {
    match stalls.client_late_secs > CLIENT_LATE_SECS {
        true => format!(
            "the client itself did not run for {:.1} s until second {:.1}: check its machine",
            stalls.client_late_secs, stalls.client_late_at_secs
        ),
        false => "the client itself was never late by more than half a second: check the servers and the network"
            .into(),
    }
}

pub(super) fn clock_rates(facts: &Facts) -> Checked {
    if facts.clocks.is_empty() {
        return not_asked("no server had a steady clock for the whole run");
    }
    let is_off = |clock: &&ClockComparison| {
        let rate = clock.rate;
        rate.is_some_and(|rate| rate.gains.abs() - rate.bound > RATE_OFF_MAX)
    };
    let wrong = facts.clocks.iter().find(is_off);
    let unknown = facts.clocks.iter().find(|clock| clock.rate.is_none());
    if let (None, Some(clock)) = (wrong, unknown) {
        return not_made(format!(
            "The clock of {} was not compared with this client's at both ends of the run, so the length of \
             its seconds is unknown; look at its log.",
            clock.name
        ));
    }
    let problem = wrong.map(|clock| {
        format!(
            "All clocks must run at the same rate, but the clock of {} advances {:.4} s per second of this client's clock. \
             The rates of either may be wrong; look at both machines' clocks.",
            clock.name,
            1.0 + clock.rate.map_or(0.0, |rate| rate.gains)
        )
    });
    let is_precise =
        |clock: &ClockComparison| clock.rate.is_some_and(|rate| rate.bound <= RATE_OFF_MAX);
    checked_if(
        facts.clocks.iter().any(is_precise),
        format!(
            "the steady clocks of {}",
            counted(facts.clocks.len(), "other program")
        ),
        problem,
    )
}

pub(super) fn clock_set(facts: &Facts) -> Checked {
    let strayed = facts.wall_strayed_secs;
    let way = if strayed > 0.0 { "forward" } else { "back" };
    let problem = (strayed.abs() > STRAYED_SECS_MAX).then(|| {
        format!(
            "This client's system clock jumped {:.2} s {way} during the run. The figures come from a monotonic clock, and \
             their timestamps follow the earlier setting. Allow for that when you compare them with other logs. \
             A server that started after the jump has shifted rows in nodes.csv, and wrong rates around its start.",
            strayed.abs()
        )
    });
    checked("the client's system clock against its steady one", problem)
}

/// A sentence to append to a finding that a wrong expiry time can cause. It is empty unless the system clock was set.
pub(super) fn expiry_hint(facts: &Facts) -> &'static str {
    if facts.wall_strayed_secs.abs() <= STRAYED_SECS_MAX {
        return "";
    }
    " This client's system clock also jumped. If the store's clock did too, records with --ttl expired early or late."
}

pub(super) fn windows_apart(facts: &RunFacts) -> Checked {
    let Some((first, others @ [_, ..])) = facts.windows.split_first() else {
        return not_asked("there is one client");
    };
    let apart_secs = |window: &Window| (window.start_secs - first.start_secs).abs();
    let is_apart = |window: &&Window| {
        apart_secs(window) > first.bound_secs + window.bound_secs + APART_SECS_MAX
    };
    let problem = others.iter().find(is_apart).map(|other| {
        format!(
            "All clients must measure the same seconds, but the windows of {} and {} start {:.3} s \
             apart by the same clock, so their seconds cannot be added up; look at both logs.",
            first.client,
            other.client,
            apart_secs(other)
        )
    });
    checked_if(
        facts
            .windows
            .iter()
            .all(|window| window.bound_secs <= APART_SECS_MAX),
        format!("the windows of {}", counted(facts.windows.len(), "client")),
        problem,
    )
}

pub(super) fn latency_does_not_fit(facts: &RunFacts) -> Checked {
    let Some(ratio) = facts.littles_law_ratio.filter(|ratio| !ratio.is_nan()) else {
        return not_asked("nothing was measured");
    };
    let off_max = match facts.has_emulated_links {
        true => LITTLE_OFF_EMULATED_MAX,
        false => LITTLE_OFF_MAX,
    };
    let percent = 100.0 * off_max;
    let problem = ((ratio - 1.0).abs() > off_max).then(|| {
        format!(
            "The operations in progress were {ratio:.3} times throughput (in an open loop the arrival rate) x mean latency; \
             Little's law requires 1, within {percent:.0} %. Too many operations were unanswered at the start or the end of the \
             measured window, so the latencies are incomplete, and the rate may not last. Measure longer (--secs), lower the load \
             (--rate, --tasks, --batch-size), or look for a stall."
        )
    });
    checked(format!("the latencies of {} s", facts.ops.len()), problem)
}

pub(super) fn unsteady(facts: &RunFacts) -> Checked {
    let secs = facts.ops.len();
    if facts.ops.iter().all(|&ops| ops == 0) {
        return not_asked("nothing was measured");
    }
    match secs / BLOCKS_MIN {
        0 => not_made(format!(
            "The check for steady throughput needs ten seconds, but {secs} s were measured (--secs)."
        )),
        block_secs => checked(
            format!("{secs} s"),
            halves_that_differ(&facts.ops, block_secs),
        ),
    }
}

fn halves_that_differ(ops: &[u64], block_secs: usize) -> Option<String> {
    let block_mean = |block: &[u64]| block.iter().sum::<u64>() as f64 / block_secs as f64;
    let means: Vec<f64> = ops.chunks_exact(block_secs).map(block_mean).collect();
    let half = ops.len() / 2;
    let halves = [&ops[..half], &ops[ops.len() - half..]];
    let [first, second] = halves.map(|half| median(half.iter().copied()));
    let allowed = (CHANGE_MAX * mean(&means)).max(STANDARD_ERRORS_MAX * standard_error(&means));
    ((second - first).abs() > allowed).then(|| {
        format!(
            "Throughput was not steady: the median second of the measured window's first half had {} operations and that of the \
             second {} ({}); warm up longer (--warmup-secs), measure longer (--secs), or check the machines for other load.",
            grouped(first as u64),
            grouped(second as u64),
            change(first, second),
        )
    })
}
