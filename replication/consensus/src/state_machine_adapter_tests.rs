//! Tests of how the adapter treats entries that are committed and not applied yet.

use std::cell::Cell;
use std::io;
use std::pin::pin;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::{FutureExt, stream};
use openraft::EntryPayload;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use tokio::sync::watch;

use crate::journal::PersistentState;
use crate::raft_log::SharedLog;
use crate::single_voter::SingleVoterTerm;
use crate::state_machine_adapter::{StateMachineAdapter, WaitingRounds};
use crate::types::{Entry, LogId, ProposalBatch, SnapshotMeta};
use crate::{BacklogReserver, CommittedEntry, SnapshotImport, SnapshotStream, StateMachine};

const ENTRY_BYTES: u64 = 10;
/// The machine fails at this index.
const FAULTY_INDEX: u64 = 3;

/// Applies at once, and counts the reserved bytes.
struct InstantMachine(Rc<Cell<u64>>);

struct Reservation(Rc<Cell<u64>>, u64);

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.set(self.0.get() - self.1);
    }
}

struct NoRecords;

impl SnapshotStream for NoRecords {
    async fn next(&mut self) -> Option<Bytes> {
        None
    }
}

impl SnapshotImport for NoRecords {
    async fn take(&mut self, _: Bytes) -> Result<(), String> {
        Ok(())
    }
}

impl StateMachine for InstantMachine {
    type Context = ();
    type Answer = ();
    type Snapshot = NoRecords;
    type Import = NoRecords;

    async fn apply(&mut self, entries: Vec<CommittedEntry<()>>) -> Result<Vec<()>, String> {
        if entries.iter().any(|entry| entry.index == FAULTY_INDEX) {
            return Err("no memory".into());
        }
        Ok(Vec::new())
    }

    fn backlog_reserver(&self) -> Option<BacklogReserver> {
        let reserved = Rc::clone(&self.0);
        Some(Box::new(move |bytes| {
            reserved.set(reserved.get() + bytes);
            Box::new(Reservation(Rc::clone(&reserved), bytes))
        }))
    }

    fn snapshot(&mut self) -> NoRecords {
        NoRecords
    }

    fn import(&mut self) -> NoRecords {
        NoRecords
    }

    async fn install(&mut self, _: NoRecords) -> Result<(), String> {
        Ok(())
    }
}

/// A member whose log has an entry for each of some tickets, from index 0 on.
struct Member {
    adapter: StateMachineAdapter,
    log: SharedLog,
    entries: Vec<Entry>,
    tickets: WaitingRounds,
    reserved: Rc<Cell<u64>>,
}

impl Member {
    fn new(tickets: &[u64]) -> Self {
        let entry = |(index, &ticket)| Entry {
            log_id: LogId::new_term_index(1, index),
            payload: EntryPayload::Normal(ProposalBatch {
                ticket,
                time_millis: 0,
                proposals: [Bytes::from_static(&[0; ENTRY_BYTES as usize])].into(),
            }),
        };
        let entries: Vec<Entry> = (0..).zip(tickets).map(entry).collect();
        let mut persistent = PersistentState::default();
        persistent.log.append(entries.clone());
        let log = SharedLog::new(
            (1, SingleVoterTerm::default()),
            persistent,
            None,
            Default::default(),
            drop,
        );
        let (tickets, reserved) = (WaitingRounds::default(), Rc::default());
        let machine = Box::new(InstantMachine(Rc::clone(&reserved)));
        let adapter = StateMachineAdapter::new(
            (machine, (0, SnapshotMeta::default())),
            log.clone(),
            Rc::clone(&tickets),
            watch::channel(0).0,
        );
        Self {
            adapter,
            log,
            entries,
            tickets,
            reserved,
        }
    }

    async fn commit(&mut self, index: usize) {
        let last = self.entries[index].log_id;
        self.log.save_committed(Some(last)).await.unwrap();
    }

    async fn apply(&mut self, index: usize) -> io::Result<()> {
        let entry = (self.entries[index].clone(), None);
        self.adapter.apply(stream::iter([Ok(entry)])).await
    }
}

#[tokio::test]
async fn entries_without_callers_are_reserved_from_their_commit_until_they_are_applied() {
    // The callers of ticket 7 have given up.
    let mut member = Member::new(&[0, 7, 8]);
    member.tickets.borrow_mut().insert(8, Vec::new());
    member.commit(0).await;
    assert_eq!(member.reserved.get(), ENTRY_BYTES);
    member.commit(2).await;
    assert_eq!(member.reserved.get(), 2 * ENTRY_BYTES);
    member.apply(0).await.unwrap();
    assert_eq!(member.reserved.get(), ENTRY_BYTES);
    member.apply(1).await.unwrap();
    assert_eq!(member.reserved.get(), 0);
}

#[tokio::test]
async fn a_machine_that_has_failed_keeps_no_reservation() {
    let mut member = Member::new(&[0; 6]);
    member.commit(4).await;
    member.apply(FAULTY_INDEX as usize).await.unwrap_err();
    // As openraft does after an error.
    drop(member.adapter);
    let last = member.entries[5].log_id;
    member.log.save_committed(Some(last)).await.unwrap();
    assert_eq!(member.reserved.get(), 0);
}

#[tokio::test]
async fn only_a_member_that_lags_lets_other_tasks_run_after_an_entry() {
    let mut member = Member::new(&[0, 0]);
    member.commit(1).await;
    assert!(pin!(member.apply(0)).now_or_never().is_none());
    assert!(pin!(member.apply(1)).now_or_never().is_some());
}
