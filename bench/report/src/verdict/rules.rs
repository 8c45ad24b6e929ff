//! The table of rules. docs/results.md contains it.

use std::fmt::Write;

use super::facts::{Facts, RunFacts};
use super::judgement::Concern::{Doubt, Fault, Note, Setting};
use super::judgement::{Checked, Concern, Finding, THROUGHPUT_AND_LATENCY as BOTH, Verdict};
use super::{
    answers, hidden_stalls, members, resources, store, stutter, timing, updates, workload,
};

/// A rule: a problem that a check looks for, and its meaning for the figures.
pub(super) struct Rule {
    /// The name in `summary.json`.
    pub(super) name: &'static str,
    pub(super) concern: Concern<'static>,
    pub(super) check: Check,
    /// When there is a finding.
    when: &'static str,
}

pub(super) enum Check {
    /// Looks at one client, independently of the others.
    Client(fn(&Facts) -> Checked),
    /// Looks at all clients together.
    Run(fn(&RunFacts) -> Checked),
    /// Looks at the figures of each client, and again at those of all.
    EachAndAll(fn(&RunFacts) -> Checked),
    /// Looks at one client. The finding is a setting, or a doubt about throughput and latency if the second function returns true.
    ClientOrDoubt(fn(&Facts) -> Checked, fn(&Facts) -> bool),
    /// Explains why other rules were not applied to a client. It has findings, but no line among the checked rules.
    Excuses(fn(&Facts) -> Vec<Finding>),
}
use Check::{Client, ClientOrDoubt, EachAndAll, Excuses, Run};

const fn rule(
    name: &'static str,
    concern: Concern<'static>,
    check: Check,
    when: &'static str,
) -> Rule {
    Rule {
        name,
        concern,
        check,
        when,
    }
}

/// All rules. The first one with a finding gives the first reason of the verdict.
#[rustfmt::skip] // a rule is a line, and a line for its sentence
pub(super) const RULES: [Rule; 46] = [
    rule("failed", Fault, Client(answers::failed),
        "a client, server or bridge failed, or its results are missing; or another store broke the order of a pipeline"),
    rule("files-do-not-fit", Fault, Run(answers::files_do_not_fit),
        "the files belong to several runs"),
    rule("nothing-measured", Fault, Client(answers::nothing_measured),
        "no operation at all was answered in the complete seconds of the measured window"),
    rule("wrong-values", Fault, Client(answers::wrong_values),
        "a value is damaged, belongs to another key or run, or is older than an acknowledged write"),
    rule("stale-reads", Fault, Client(answers::stale_reads),
        "a sampled get returned a value that an acknowledged write of any worker of the same client had replaced"),
    rule("not-linearizable", Fault, Run(answers::not_linearizable),
        "`--check-linearizability`: a recorded history has no valid order"),
    rule("stale-members", Fault, Run(members::stale_members),
        "with events or `--check-linearizability`: a member's own answer to a get is stale although the store does not allow that, \
         or is damaged although it cannot be an earlier user's"),
    rule("lost-writes", Fault, Run(answers::lost_writes),
        "`--audit`: a record holds neither its last acknowledged write nor a later one; with `--ack leader`, this is not a fault"),
    rule("wrong-counters", Fault, Run(updates::wrong_counters),
        "`incr`: an acknowledged increment did not count exactly once; with `--ack leader` a loss is no fault"),
    rule("not-atomic", Fault, Client(updates::not_atomic),
        "`cas`: two conditional puts of a worker replaced the same version of a record"),
    rule("refused", Fault, Client(answers::refused),
        "an operation was refused, unless `planned-faults` applies"),
    rule("unknown", Fault, Client(answers::unknown),
        "it is unknown whether an operation took effect, unless `planned-faults` applies"),
    rule("counts-do-not-fit", Fault, Client(answers::counts_of_both_sides),
        "the counts of client and server violate answered <= served <= answered + unknown"),
    rule("counts-not-told", Fault, Client(answers::counts_not_told),
        "a server does not report its counts for a connection that was not lost"),
    rule("served-otherwise", Fault, Run(answers::served_otherwise),
        "in the measured window a server itself counted over 5 % more or fewer operations than the clients"),
    rule("clock-rates", Fault, Client(timing::clock_rates),
        "the steady clock of a server or another client gains or loses more than 0.1 %; other stores and reconnected servers are not checked"),
    rule("windows-apart", Fault, Run(timing::windows_apart),
        "the clients' measured windows start more than 10 ms apart, beyond the error of their clocks"),
    rule("wrong-mix", Fault, Client(workload::wrong_mix),
        "the share of a kind of operation is off by more than 0.1 percentage points and 6 sigma"),
    rule("wrong-skew", Fault, Client(workload::wrong_skew),
        "the keys' popularity differs from the distribution by over 6 sigma, and some keys' share by over 1 % of its expected value"),
    rule("misses", Fault, Client(workload::misses),
        "a get found no value for a record that was loaded or written, and neither deleted nor possibly expired since"),
    rule("crowded", Doubt(BOTH), Run(resources::crowded),
        "other programs or virtual machines took over 10 % of a machine's cores, and under 5 % were idle"),
    rule("cpu-quota", Doubt(BOTH), Client(resources::cpu_quota),
        "the client used over 90 % of the CPU time that its container allows"),
    rule("client-stutters", Doubt(BOTH), Client(stutter::client_stutters),
        "the client's timer was over 20 ms late in more than a quarter of its samples"),
    rule("server-stutters", Doubt(BOTH), Client(stutter::server_stutters),
        "over a quarter of a server's samples took over 20 ms longer than its fastest one, and its load does not explain that"),
    rule("missing-replicas", Doubt(BOTH), Client(resources::missing_replicas),
        "a cluster has fewer live replicas than `--replicas` at the start or end of the measured window"),
    rule("stalled", Doubt(BOTH), Client(timing::stalled),
        "a server's rate stayed below a tenth of its usual rate for at least 1 s, and for three times the median latency. Or an operation waited over 1 s, and over ten times the median latency"),
    rule("hidden-stalls", Doubt("latency percentiles"), EachAndAll(hidden_stalls::hidden_stalls),
        "in a closed loop, the estimated p99 or p99.9 of an open loop exceeds both 10 ms and three times the measured one"),
    rule("rate-missed", Doubt("offered rate and latency"), Client(workload::rate_missed),
        "`--rate`: over 1 % of the operations were not answered in the measured window; the longest wait is named"),
    rule("latency-does-not-fit", Doubt("latency"), Run(timing::latency_does_not_fit),
        "the operations in progress differ by more than 5 % from throughput x mean latency; 20 % on a testbed"),
    rule("client-dominates", Doubt("latency"), Client(workload::client_dominates),
        "`--rate`: more than half of the mean latency, and over 1 ms, is the client's own lateness"),
    rule("dropped-arrivals", Doubt("latency"), Client(workload::dropped_arrivals),
        "`--rate`: operations were not sent or not answered, even seconds after the measured window"),
    rule("not-checked", Setting("some checks lack their data, see --details"), Excuses(store::not_checked),
        "data for a rule are missing; the rule and the data are named"),
    rule("planned-faults", Setting("operations failed during the planned faults"), Excuses(store::planned_faults),
        "another store failed operations only during events and the 10 s after them; it then recovered, and the audit ran"),
    rule("not-loaded", Setting("--no-load"), ClientOrDoubt(workload::not_loaded, workload::has_other_records),
        "`--no-load`; or the store already has the records that the run inserts, or a quarter more records than it loads"),
    rule("not-verified", Setting("--no-verify, or no value was read"), Client(workload::not_verified),
        "`--no-verify`, or no value was read"),
    rule("clock-set", Setting("the system clock was set"), Client(timing::clock_set),
        "a client's system clock was set by more than 0.5 s; the figures come from its steady clock"),
    rule("clients-limit", Setting("the client is the bottleneck"), Client(resources::clients_limit),
        "a worker thread is busy for more than 90 % of the time, and no server thread for more than 80 %"),
    rule("shared-machine", Setting("client and server share a machine"), Client(resources::shared_machine),
        "a server runs on the client's machine, without `--colocate` or `--testbed`"),
    rule("bridge", Setting("the figures include a bridge"), Client(resources::bridge),
        "the clients reach the store through bridges"),
    rule("conflicts", Setting("many compare-and-sets conflict"), Client(updates::conflicts),
        "`cas`: over 5 % of the compare-and-sets met a conflict and wrote nothing"),
    rule("repeated-answers", Setting("--dedup-answers"), Client(workload::repeated_answers),
        "`--dedup-answers`"),
    rule("ended-by-hand", Note, Client(workload::ended_by_hand),
        "Ctrl-C"),
    rule("link-full", Note, Run(resources::link_full),
        "an interface carried more than 90 % of its speed, or of the rate of its qdisc"),
    rule("few-hits", Note, Client(workload::few_hits),
        "fewer than half of the gets found a value"),
    rule("unsteady", Note, Run(timing::unsteady),
        "the median rates of the measured window's two halves differ by more than 5 % and 3 standard errors, or it is shorter than 10 s"),
    rule("client-late", Note, Client(workload::client_late),
        "`--rate`: more than a tenth of the mean latency, and over 0.1 ms, is the client's own lateness"),
];

/// A rule's place in the table. An older result file may name a rule that the table lacks, which comes last.
pub(super) fn place(rule: &str) -> usize {
    let place = RULES.iter().position(|known| known.name == rule);
    place.unwrap_or(RULES.len())
}

/// The verdict on a run with a finding of this rule; `None` for a rule that the table lacks.
pub(crate) fn verdict_of(rule: &str) -> Option<Verdict> {
    RULES.get(place(rule)).map(|rule| rule.concern.verdict())
}

/// The table in Markdown.
pub fn markdown() -> String {
    let mut text = String::from("| rule | reported when |\n|---|---|\n");
    let mut group = String::new();
    for rule in &RULES {
        let title = match rule.concern {
            Fault => "**INVALID** |".into(),
            Doubt(figure) => format!("**QUALIFIED** | **a doubt about the {figure}**"),
            Setting(_) => "**QUALIFIED** | **the setting**".into(),
            Note => "**notes** |".into(),
        };
        if title != group {
            let _ = writeln!(text, "| {title} |");
            group = title;
        }
        let _ = writeln!(text, "| `{}` | {} |", rule.name, rule.when);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gravest_rules_come_first_and_names_are_unique() {
        assert!(RULES.is_sorted_by_key(|rule| std::cmp::Reverse(rule.concern.verdict())));
        let mut names = RULES.map(|rule| rule.name);
        names.sort_unstable();
        assert!(names.windows(2).all(|pair| pair[0] != pair[1]));
    }
}
