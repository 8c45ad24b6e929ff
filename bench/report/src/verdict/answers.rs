//! Checks of answers: values that were read, refused and lost operations, histories, the counts of client and server.

use batchkv_workload::Kind;

use super::examples::ExampleKind;
use super::facts::{Facts, RunFacts, ServedRate};
use super::judgement::{Checked, checked, checked_if, not_asked, not_made};
use super::store::{has_cut_off_operations, unless_planned, unplanned_hint};
use super::timing::expiry_hint;
use crate::measurement::counts::{Account, Checks, Kinds};
use crate::text::{counted, grouped};

/// These words begin the failure of a client that only missed another client. `merge` sorts the stored findings of all releases by
/// them, because a summary has no key for that fact. Do not reword them.
pub const MISSES_A_CLIENT: &str = "All clients must";

/// Whether a failure only says that another client has failed.
pub(super) fn misses_a_client(reason: &str) -> bool {
    reason.contains(MISSES_A_CLIENT)
}

pub(super) fn failed(facts: &Facts) -> Checked {
    let connections = facts.accounts.len();
    let mut failures = facts.failures.clone();
    // The other clients end for the same cause as this one.
    if !failures.iter().all(|failure| misses_a_client(failure)) {
        failures.retain(|failure| !misses_a_client(failure));
    }
    let problem = (!failures.is_empty()).then(|| failures.join(" "));
    checked(
        format!("the workers and {connections} connections"),
        problem,
    )
}

pub(super) fn files_do_not_fit(facts: &RunFacts) -> Checked {
    match &facts.misfits {
        None => not_asked("checked when files that have run ids are merged"),
        Some(misfits) => {
            let problem = (!misfits.is_empty()).then(|| misfits.join(" "));
            checked("the run's id in each file", problem)
        }
    }
}

/// The window's operations, as text.
pub(super) fn operations(facts: &Facts) -> String {
    format!(
        "{} operations of the measured window",
        grouped(facts.counts.ops())
    )
}

pub(super) fn nothing_measured(facts: &Facts) -> Checked {
    let cause = if !facts.failures.is_empty() {
        "the run had failed before"
    } else if facts.checks.errors + facts.unknown_operations() > 0 {
        "failed operations do not count"
    } else {
        "check the client and the servers for stalls, or measure longer (--secs)"
    };
    let problem = (facts.counts.ops() == 0).then(|| {
        format!(
            "No operation was answered in a full second of the measured window, so there is no throughput; {cause}."
        )
    });
    checked(operations(facts), problem)
}

pub(super) fn wrong_values(facts: &Facts) -> Checked {
    let Checks {
        verified,
        compared,
        read_back,
        damaged,
        stale,
        foreign,
        replaced,
        ..
    } = facts.checks;
    let is_wrong = facts.checks.failures(facts.loaded) + replaced > 0;
    if !is_wrong && (!facts.verify || verified == 0) {
        return not_asked("no value was checked");
    }
    if !is_wrong && facts.written > 0 && read_back == 0 {
        return not_made(
            "No written record was read back at the end, so lost writes may be unnoticed; let the run finish, or write more.",
        );
    }
    let problem = is_wrong.then(|| {
        let replaced = match replaced {
            0 => String::new(),
            _ => format!(", and in the end {} records held a replaced value", grouped(replaced)),
        };
        format!(
            "Every get must return the last value written to its key, but of {} checked values {} were \
             damaged or another key's, {} stale and {} another run's{replaced}{}; the store is broken, or \
             another client writes to it.{}",
            grouped(verified),
            grouped(damaged),
            grouped(stale),
            grouped(foreign),
            ExampleKind::WrongValue.seen(&facts.examples),
            expiry_hint(facts),
        )
    });
    let on = format!(
        "{} values, every one that was read; {} of them were compared with an earlier write of the same worker, \
         and {} gets read the written records back at the end",
        grouped(verified),
        grouped(compared),
        grouped(read_back),
    );
    checked(on, problem)
}

pub(super) fn stale_reads(facts: &Facts) -> Checked {
    let Some(reads) = &facts.stale_reads else {
        return not_asked("--reads any and --ack leader allow stale reads");
    };
    let problem = reads.example.as_ref().map(|example| {
        format!(
            "A get must not return a value that an acknowledged write has replaced, but {} sampled gets were stale \
             (seen: {example}); the store is broken, or a cache or replica answers for it.",
            grouped(reads.stale)
        )
    });
    let on = format!(
        "{} sampled reads after a write of any worker of the same client",
        grouped(reads.compared)
    );
    let Some(resolution) = reads.resolution else {
        return checked_if(false, on, problem);
    };
    let millis = 1e3 * resolution.as_secs_f64();
    let on = format!("{on}; staleness under about {millis:.1} ms is not seen");
    checked(on, problem)
}

pub(super) fn refused(facts: &Facts) -> Checked {
    let errors = facts.checks.errors;
    let problem = (errors > 0).then(|| {
        format!(
            "No operation may be refused, but {} were{}; look at the servers' logs and limits.{}",
            grouped(errors),
            ExampleKind::Refused.seen(&facts.examples),
            unplanned_hint(facts),
        )
    });
    let checked = checked_if(facts.counts.ops() > 0, operations(facts), problem);
    unless_planned(facts, checked)
}

pub(super) fn unknown(facts: &Facts) -> Checked {
    if has_cut_off_operations(facts) {
        return not_asked("the run restarts a server");
    }
    let unknown = facts.unknown_operations();
    let problem = (unknown > 0).then(|| {
        let count = grouped(unknown);
        let hint = unplanned_hint(facts);
        if !facts.examples.iter().any(|it| it.kind == ExampleKind::Unknown) {
            return format!(
                "Every operation that was sent must be answered, but it is unknown whether {count} operations took \
                 effect; unless an event ended a server, find out why connections were lost.{hint}"
            );
        }
        format!(
            "Every operation must succeed, but {count} failed, and it is unknown whether they took effect{}; look at the \
             store's log.{hint}",
            ExampleKind::Unknown.seen(&facts.examples)
        )
    });
    let checked = checked_if(facts.counts.ops() > 0, operations(facts), problem);
    unless_planned(facts, checked)
}

pub(super) fn counts_of_both_sides(facts: &Facts) -> Checked {
    let accounts = &facts.accounts;
    let count = |is: fn(&&Account) -> bool| accounts.iter().filter(is).count();
    let (told, all) = (count(|account| account.served.is_some()), accounts.len());
    let lost = count(|account| account.is_lost);
    if told == 0 && lost > 0 {
        return not_made(
            "The connections were lost before any server reported its counts; look at the servers' logs.",
        );
    }
    if told == 0 {
        return not_asked("no server reported its counts");
    }
    let uncompared = match lost {
        0 => String::new(),
        lost => format!("; {lost} were lost and cannot be compared"),
    };
    let on = format!("both sides' counts of {told} of {all} connections{uncompared}");
    match accounts.iter().find_map(counts_do_not_fit) {
        None if facts.is_relayed => store_totals(facts),
        problem => checked(on, problem),
    }
}

/// Another store counts the operations of other clients too, so only a count that is too low is a fault.
fn store_totals(facts: &Facts) -> Checked {
    let Some(executed) = facts.store_executed else {
        return not_made("The store does not count these operations, or its counters were lost.");
    };
    if facts.unknown_operations() > 0 {
        return not_asked(
            "operations have an unknown outcome, and after a failover the store's totals may lack a server",
        );
    }
    let mut answered = Kinds::default();
    for account in &facts.accounts {
        answered.add(&account.answered);
    }
    // memcached counts a conflict as a put, and the client as a get.
    let gets = match facts.mix.share(Kind::CompareAndSet) > 0.0 {
        true => ("operations", answered.total(), executed.total()),
        false => ("gets", answered.gets, executed.gets),
    };
    let kinds = [
        gets,
        ("puts", answered.puts, executed.puts),
        ("deletes", answered.deletes, executed.deletes),
    ];
    let is_low = |answered, executed| (executed as f64) < (1.0 - SERVED_OFF_MAX) * answered as f64;
    let low = kinds.into_iter().find(|it| is_low(it.1, it.2));
    let problem = low.map(|(kind, answered, executed)| {
        format!(
            "The store must execute each answered operation, but it counted {} of {} {kind}; a cache or proxy \
             answers for it, or its counters were reset.",
            grouped(executed),
            grouped(answered),
        )
    });
    let on = "the store's totals of the whole run, which may include other clients";
    checked(on, problem)
}

/// Compares the client's and the server's counts of one account, kind by kind; `None` if they agree.
pub(crate) fn counts_do_not_fit(account: &Account) -> Option<String> {
    let (answered, unknown) = (account.answered, account.unknown);
    let served = account.served?;
    let kinds = [
        ("gets", answered.gets, served.gets, unknown.gets),
        // Any unanswered get may have been a hit.
        ("hits", answered.hits, served.hits, unknown.gets),
        ("puts", answered.puts, served.puts, unknown.puts),
        ("deletes", answered.deletes, served.deletes, unknown.deletes),
    ];
    let fits = |&(_, answered, served, unknown): &(_, u64, u64, u64)| {
        answered <= served && served <= answered + unknown
    };
    let (kind, answered, served, unknown) = kinds.into_iter().find(|kind| !fits(kind))?;
    Some(format!(
        "The counts of client and server must agree, but for {} the client has {} {kind} answered and {} \
         unknown, and the server {} executed; one of them is broken, or another client used the server.",
        account.name,
        grouped(answered),
        grouped(unknown),
        grouped(served),
    ))
}

/// The rates of clients and servers may differ by this part.
const SERVED_OFF_MAX: f64 = 0.05;

pub(super) fn served_otherwise(facts: &RunFacts) -> Checked {
    if facts.served.is_empty() {
        return not_asked(
            "no server reported its counts of the measured window, it was shorter than 10 s, requests were resent, connections \
             were lost, or a cache has several servers",
        );
    }
    let is_off = |it: &&ServedRate| {
        (it.answered - it.served).abs() > SERVED_OFF_MAX * it.served.max(it.answered) + it.slack
    };
    let problem = facts.served.iter().find(is_off).map(|it| {
        format!(
            "In the measured window clients and servers must count the same operations, but the clients got {} a second from {}, \
             which counted {}; another client used the server, or one of them is broken.",
            grouped(it.answered as u64),
            it.address,
            grouped(it.served as u64),
        )
    });
    checked_if(
        facts.served.iter().any(|it| it.slack < it.answered),
        format!("the counts of {}", counted(facts.served.len(), "server")),
        problem,
    )
}

pub(super) fn counts_not_told(facts: &Facts) -> Checked {
    let whole = { facts.accounts.iter() }.filter(|account| account.is_whole());
    let whole: Vec<&Account> = whole.collect();
    let silent = { whole.iter() }.filter(|account| account.served.is_none());
    let silent: Vec<_> = silent.collect();
    let problem = silent.first().map(|first| {
        format!(
            "Each server must report its counts when a connection ends, but for {} of {} connections it did not \
             (the first is {}), so the counts of client and server cannot be compared; look at the server's log.",
            silent.len(),
            facts.accounts.len(),
            first.name
        )
    });
    if facts.is_relayed && problem.is_none() {
        let all = facts.accounts.len();
        return not_asked(format!(
            "the store has no separate counts of {all} connections"
        ));
    }
    checked_if(
        !whole.is_empty(),
        format!("{} without a loss", counted(whole.len(), "connection")),
        problem,
    )
}

pub(super) fn not_linearizable(facts: &RunFacts) -> Checked {
    let problem = facts.violation.as_ref().map(|violation| {
        format!(
            "Each operation must take effect once, between its sending and its answer, but these operations \
             have no such order: {violation}; the store is broken, or another client writes to it."
        )
    });
    match facts.histories {
        None => not_asked(
            "--check-linearizability was not given, so stale reads across clients are not found",
        ),
        Some(0) if problem.is_none() => not_made(
            "--check-linearizability was given, but no history was recorded in which a read follows a write; look at \
             the clients' logs.",
        ),
        Some(operations) => {
            let mut on = format!("{} recorded operations", grouped(operations));
            if facts.deleted_records > 0 {
                let records = counted(facts.deleted_records as usize, "record");
                on +=
                    &format!("; left out: the gets that found nothing, on {records} with deletes");
            }
            checked(on, problem)
        }
    }
}

pub(super) fn lost_writes(facts: &RunFacts) -> Checked {
    let Some(audit) = &facts.audit else {
        return not_asked("--audit was not given");
    };
    if audit.records.is_none_or(|records| records == 0) && audit.covered > 0 {
        return not_made(
            "The written records should be read back, but they were not; look at the clients' logs.",
        );
    }
    let problem = (audit.lost > 0 && !audit.may_lose).then(|| {
        format!(
            "Every record must hold its last acknowledged write or a later one, but {} do not; the store is \
             broken, or another client writes to it. {}.",
            grouped(audit.lost),
            audit.examples.join("; "),
        )
    });
    if audit.may_lose {
        return not_asked(format!("--ack leader allows losses; {}", audit.words()));
    }
    checked_if(audit.covered > 0, audit.words(), problem)
}
