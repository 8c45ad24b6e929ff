//! Tests of a log that many threads append to, when its disk is full or fails.

use std::sync::atomic::{AtomicU32, Ordering};

use batchkv_journal::{
    CommitRules, CommitSignals, GroupCommit, JournalFault, LogMark, ReleaseDecision, SyncPolicy,
    open,
};
use batchkv_simulation::disk::{Faulty, Trouble};

use super::{Bodies, OPTIONS, body};

/// Counts how often the committer is woken.
#[derive(Default)]
struct Woken(AtomicU32);

impl CommitSignals for Woken {
    fn work(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn progress(&self) {}
}

fn start(disk: &Faulty, policy: SyncPolicy) -> GroupCommit<Faulty, Woken> {
    let opened = open(disk.clone(), OPTIONS, &mut Bodies::default());
    let rules = CommitRules {
        policy,
        is_written_by_committer: true,
        sync_after_bytes: u64::MAX,
    };
    GroupCommit::new(opened.expect("a new store").0, rules, Woken::default())
}

/// Appends the record `number`. Returns what may be said of it.
fn append(log: &GroupCommit<Faulty, Woken>, number: u64) -> impl Fn() -> ReleaseDecision {
    let written = log.append(|bytes| bytes.extend_from_slice(&body(number)));
    assert_eq!(written, Some(number));
    let mark = LogMark {
        written: number,
        synced: 0,
    };
    move || log.progress().decide(mark)
}

#[test]
fn records_that_waited_for_space_are_written_once() {
    for policy in [SyncPolicy::Always, SyncPolicy::None] {
        let disk = Faulty::new(1);
        let log = start(&disk, policy);
        let first = append(&log, 1);
        disk.plan(1, Trouble::Full);
        assert!(matches!(log.make_durable(), Err(JournalFault::Full)));
        assert_eq!((log.is_full(), first()), (true, ReleaseDecision::Later));
        log.prepare(&disk, true).expect("there is space again");
        let second = append(&log, 2);
        log.make_durable().expect("there is space again");
        let decisions = (log.is_full(), first(), second());
        let now = ReleaseDecision::Now;
        assert_eq!(decisions, (false, now, now));
        let mut found = Bodies::default();
        open(disk.clone(), OPTIONS, &mut found).expect("nothing is damaged");
        assert_eq!(found.0, [body(1), body(2)], "{policy:?}");
    }
}

#[test]
fn a_failed_log_does_not_wake_its_committer_again() {
    let disk = Faulty::new(1);
    let log = start(&disk, SyncPolicy::Always);
    let lost = append(&log, 1);
    disk.plan(1, Trouble::Error);
    assert!(log.make_durable().is_err());
    let woken = log.signals.0.load(Ordering::Relaxed);
    assert!(log.make_durable().is_err());
    assert_eq!(log.signals.0.load(Ordering::Relaxed), woken);
    assert_eq!(lost(), ReleaseDecision::Never);
    assert_eq!(log.append(|bytes| bytes.push(1)), None);
}
