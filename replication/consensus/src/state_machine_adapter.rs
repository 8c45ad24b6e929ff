//! The adapter through which openraft drives a state machine.
//!
//! The adapter stores the applied index, the membership and the log time, and includes them in snapshots.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::rc::Rc;

use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, OptionalSend};
use tokio::sync::watch;

use crate::apply_backlog::ApplyBacklog;
use crate::dyn_state_machine::{DynSnapshot, DynSnapshotImport, DynStateMachine, ProposalCaller};
use crate::journal::{Record, SnapshotPosition, SnapshotReceiver};
use crate::limits::APPEND_BYTES;
use crate::raft_log::SharedLog;
use crate::state_machine::{CommittedEntry, Proposal};
use crate::types::{LogId, ProposalBatch, SnapshotMeta, StoredMembership, Types, entry_bytes};

/// Callers that wait for a batch, by its ticket. The proposer adds them, and removes them when a batch fails. The adapter
/// answers them when the batch is applied on this member.
pub(crate) type WaitingRounds = Rc<RefCell<HashMap<u64, Vec<WaitingProposal>>>>;

/// Notifies the callers of a batch that it is in this member's log.
pub(crate) fn appended(tickets: &WaitingRounds, ticket: u64) {
    let mut tickets = tickets.borrow_mut();
    for waiting in tickets.get_mut(&ticket).into_iter().flatten() {
        waiting.caller.appended();
    }
}

/// One caller of a batch.
pub(crate) struct WaitingProposal {
    pub(crate) caller: Box<dyn ProposalCaller>,
    /// The only term in which the proposal may be appended; `None` allows any.
    pub(crate) term: Option<u64>,
}

/// A snapshot that is sent or received.
pub(crate) enum SnapshotContent {
    /// A marker that tells openraft that a snapshot could be made. In memory no snapshot is written before it is needed.
    Marker,
    Snapshot {
        time_millis: u64,
        stream: Box<dyn DynSnapshot>,
    },
    Import {
        time_millis: u64,
        receiver: SnapshotReceiver,
    },
}

/// The adapter between openraft and a state machine.
///
/// 1. `applied` grows by one entry at a time and equals the last entry whose effects are in `machine`.
/// 2. A snapshot names the last entry that was applied when its content was read, never an older one. "Making" a snapshot
///    only allows openraft to purge the log up to here. The content is read when a follower needs it.
pub(crate) struct StateMachineAdapter {
    machine: Box<dyn DynStateMachine>,
    log: SharedLog,
    tickets: WaitingRounds,
    applied: Option<LogId>,
    applied_index: watch::Sender<u64>,
    membership: StoredMembership,
    time_millis: u64,
    marked: bool,
}

impl StateMachineAdapter {
    /// `machine` has the state at the given log time and entry.
    pub(crate) fn new(
        (machine, (time_millis, meta)): (Box<dyn DynStateMachine>, (u64, SnapshotMeta)),
        log: SharedLog,
        tickets: WaitingRounds,
        applied_index: watch::Sender<u64>,
    ) -> Self {
        let waiting = Rc::clone(&tickets);
        let has_callers = move |ticket| waiting.borrow().contains_key(&ticket);
        log.backlog
            .replace(ApplyBacklog::new(machine.backlog_reserver(), has_callers));
        let mut adapter = Self {
            machine,
            log,
            tickets,
            applied: None,
            applied_index,
            membership: meta.last_membership,
            time_millis,
            marked: false,
        };
        adapter.set_applied(meta.last_log_id);
        adapter
    }

    /// Returns the log time and the last applied entry of the state.
    pub(crate) fn position(&self) -> (u64, SnapshotMeta) {
        (self.time_millis, self.meta())
    }

    pub(crate) fn snapshot(&mut self) -> Box<dyn DynSnapshot> {
        self.machine.snapshot()
    }

    /// `None` while the machine has too little memory or disk space for a snapshot.
    pub(crate) fn import(&mut self) -> Option<Box<dyn DynSnapshotImport>> {
        self.machine.admits_import().then(|| self.machine.import())
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        }
    }

    /// Converts a batch to a committed entry, and reunites its proposals with their callers.
    fn committed(
        &mut self,
        id: LogId,
        round: &ProposalBatch,
    ) -> CommittedEntry<Box<dyn ProposalCaller>> {
        self.time_millis = self.time_millis.max(round.time_millis);
        let waiting = match round.ticket {
            0 => None,
            ticket => self.tickets.borrow_mut().remove(&ticket),
        };
        let mut waiting = waiting.into_iter().flatten();
        let proposals = round
            .proposals
            .iter()
            .map(|bytes| Proposal {
                bytes: bytes.clone(),
                context: waiting.next().map(|waiting| waiting.caller),
            })
            .collect();
        CommittedEntry {
            index: id.index,
            term: id.leader_id.term,
            time_millis: self.time_millis,
            proposals,
        }
    }

    /// Makes the installed snapshot the state with which the node starts again.
    async fn save_installed(&self) -> io::Result<()> {
        let Some(journal) = self.log.journal() else {
            return Ok(());
        };
        let state = Record::State(Box::new(SnapshotPosition {
            through: 0,
            time_millis: self.time_millis,
            meta: self.meta(),
        }));
        journal.writer.wait_durable(journal.append(&state)).await
    }

    async fn apply_run(&mut self, run: Vec<EntryResponder<Types>>) -> io::Result<()> {
        let mut entries = Vec::with_capacity(run.len());
        let mut responders = Vec::new();
        let mut last = self.applied;
        for (entry, responder) in run {
            match &entry.payload {
                EntryPayload::Normal(round) => {
                    entries.push(self.committed(entry.log_id, round));
                }
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                }
                EntryPayload::Blank => {}
            }
            last = Some(entry.log_id);
            responders.extend(responder);
        }
        if !entries.is_empty() {
            let applied = self.machine.apply(entries).await;
            applied.map_err(io::Error::other)?;
        }
        self.set_applied(last);
        for responder in responders {
            responder.send(());
        }
        if self.log.is_committed_after(self.applied) {
            // A machine may apply without waiting. Its backlog must not keep the thread from its sockets and timers.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn set_applied(&mut self, applied: Option<LogId>) {
        self.applied = applied;
        if let Some(last) = applied {
            self.log.applied(last, self.membership.membership());
        }
        self.applied_index
            .send_replace(applied.map_or(0, |id| id.index));
    }
}

impl Drop for StateMachineAdapter {
    /// The log outlives a machine that has failed, but nothing applies its entries any more.
    fn drop(&mut self) {
        self.log.backlog.take();
    }
}

impl RaftStateMachine<Types> for StateMachineAdapter {
    type SnapshotData = SnapshotContent;
    type SnapshotBuilder = Marker;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Entries>(&mut self, mut entries: Entries) -> io::Result<()>
    where
        Entries: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut run = Vec::new();
        let mut bytes = 0;
        while let Some(entry) = entries.next().await {
            let entry = entry?;
            bytes += entry_bytes(&entry.0);
            run.push(entry);
            if bytes >= APPEND_BYTES {
                self.apply_run(std::mem::take(&mut run)).await?;
                bytes = 0;
            }
        }
        self.apply_run(run).await
    }

    async fn get_snapshot_builder(&mut self) -> Marker {
        self.marked = true;
        Marker { meta: self.meta() }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: SnapshotContent,
    ) -> io::Result<()> {
        let SnapshotContent::Import {
            time_millis,
            receiver,
        } = data
        else {
            return Err(io::Error::other(
                "only a received snapshot can be installed",
            ));
        };
        // The remaining fields of `receiver` are dropped when this function returns. Until then the snapshot counts as incoming.
        let installed = self.machine.install(receiver.import).await;
        installed.map_err(io::Error::other)?;
        self.membership = meta.last_membership.clone();
        self.time_millis = self.time_millis.max(time_millis);
        self.marked = true;
        self.set_applied(meta.last_log_id);
        self.save_installed().await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        if !self.marked {
            return Ok(None);
        }
        Ok(Some(Snapshot {
            meta: self.meta(),
            snapshot: SnapshotContent::Snapshot {
                time_millis: self.time_millis,
                stream: self.machine.snapshot(),
            },
        }))
    }
}

pub(crate) type RaftSnapshot = openraft::type_config::alias::SnapshotOf<Types, SnapshotContent>;

/// Openraft's core of a group.
pub(crate) type Raft = openraft::Raft<Types, StateMachineAdapter>;

/// Names the last applied entry of the state machine; see the second invariant of [`StateMachineAdapter`].
pub(crate) struct Marker {
    meta: SnapshotMeta,
}

impl RaftSnapshotBuilder<Types> for Marker {
    type SnapshotData = SnapshotContent;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        Ok(Snapshot {
            meta: self.meta.clone(),
            snapshot: SnapshotContent::Marker,
        })
    }
}
