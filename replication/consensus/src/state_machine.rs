//! The replicated state machine, and the adapter through which openraft drives it.
//!
//! The state machine receives committed entries in log order, the same on every member, and provides snapshots of itself. It
//! stores no log index. The adapter below stores the index, the membership and the log time, and includes them in snapshots.

use std::cell::RefCell;
use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, OptionalSend};
use tokio::sync::watch;

use crate::dyn_state_machine::{DynSnapshot, DynSnapshotImport, DynStateMachine, ProposalCaller};
use crate::error::ProposeError;
use crate::journal::{Record, SnapshotPosition, SnapshotReceiver};
use crate::limits::APPEND_BYTES;
use crate::raft_log::SharedLog;
use crate::types::{LogId, ProposalBatch, SnapshotMeta, StoredMembership, Types, entry_bytes};

/// One entry of the log that a majority has stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedEntry<P> {
    /// Its index in the log. Indexes of entries without proposals (a leader's first entry, membership) are left out.
    pub index: u64,
    /// The term of the leader that appended it.
    pub term: u64,
    /// Log time, in milliseconds since the group began. It never decreases from one entry to the next, and is the same on
    /// every member.
    pub time_millis: u64,
    /// The proposals, in order.
    pub proposals: Vec<Proposal<P>>,
}

/// One proposal of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal<P> {
    /// The bytes that were proposed.
    pub bytes: Bytes,
    /// The context that the caller attached, on the member where the caller waits; `None` on every other member.
    pub context: Option<P>,
}

/// A replicated state machine.
///
/// The functions run on the consensus thread, between heartbeats and votes of all groups of the node. They must therefore
/// move heavy work to other threads and await it. While one is awaited, this group applies nothing else, and other groups
/// continue.
pub trait StateMachine: 'static {
    /// The context that a caller attaches to a proposal. It is not replicated, and is returned when the proposal is applied
    /// on the proposing member. An example is the gets of a batch.
    type Context: Send + 'static;
    /// The answer to an applied proposal.
    type Answer: Send + 'static;
    /// A snapshot: the state at one entry, read in chunks.
    type Snapshot: SnapshotStream;
    /// A snapshot that is being received in chunks.
    type Import: SnapshotImport;

    /// Whether all entries are on disk before they are acknowledged, whatever `--sync` says. This is for groups with few
    /// writes, whose loss would cost more than their last entries.
    const IS_SYNCED: bool = false;

    /// Applies entries in order. Returns one answer for every proposal that has its `context`, in order. The state and the
    /// order of effects must depend only on the entries. An error stops the group on this member, because its state then
    /// differs from the agreed one.
    fn apply(
        &mut self,
        entries: Vec<CommittedEntry<Self::Context>>,
    ) -> impl Future<Output = Result<Vec<Self::Answer>, String>>;

    /// Called when a proposal is in the log of this member, which leads, but is not committed. The proposal may be lost with
    /// the leader. Its context is applied or refused later. This function must not block.
    fn appended(context: &mut Self::Context) {
        let _ = context;
    }

    /// Called with the context and the error of a proposal that [`apply`](Self::apply) does not answer. It is called before
    /// the caller gets the same error, on the thread that detects it.
    fn refused(context: Self::Context, error: &ProposeError) {
        let _ = (context, error);
    }

    /// Returns a snapshot of the current state, between two calls of `apply`. Later entries must not change its chunks.
    fn snapshot(&mut self) -> Self::Snapshot;

    /// Begins to receive a snapshot; the present state stays.
    fn import(&mut self) -> Self::Import;

    /// Replaces the state by a completely received snapshot.
    fn install(&mut self, import: Self::Import) -> impl Future<Output = Result<(), String>>;
}

/// A cursor over the state at one entry.
pub trait SnapshotStream: 'static {
    /// Returns the next chunk, at most [`crate::limits::CHUNK_BYTES`] long; `None` after the last.
    fn next(&mut self) -> impl Future<Output = Option<Bytes>>;

    /// Whether the state changes almost as fast as it is read. With pauses between its chunks the transfer might then never
    /// finish.
    fn is_falling_behind(&self) -> bool {
        self.is_pressed()
    }

    /// Earlier name of [`is_falling_behind`](Self::is_falling_behind).
    #[doc(hidden)]
    fn is_pressed(&self) -> bool {
        false
    }
}

/// A snapshot that is being received.
pub trait SnapshotImport: 'static {
    /// Takes the next chunk, in the order in which the snapshot yielded them. An error ends the transfer.
    fn take(&mut self, chunk: Bytes) -> impl Future<Output = Result<(), String>>;
}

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
        taken: SnapshotReceiver,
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
    pub(crate) fn standing(&self) -> (u64, SnapshotMeta) {
        (self.time_millis, self.meta())
    }

    pub(crate) fn snapshot(&mut self) -> Box<dyn DynSnapshot> {
        self.machine.snapshot()
    }

    pub(crate) fn import(&mut self) -> Box<dyn DynSnapshotImport> {
        self.machine.import()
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
    async fn keep_installed(&self) -> io::Result<()> {
        let Some(place) = self.log.journal() else {
            return Ok(());
        };
        let state = Record::State(Box::new(SnapshotPosition {
            through: 0,
            time_millis: self.time_millis,
            meta: self.meta(),
        }));
        place.writer.safe(place.append(&state)).await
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
        let SnapshotContent::Import { time_millis, taken } = data else {
            return Err(io::Error::other("only what was received is installed"));
        };
        // The remaining fields of `taken` are dropped when this function returns. Until then the snapshot counts as incoming.
        let installed = self.machine.install(taken.import).await;
        installed.map_err(io::Error::other)?;
        self.membership = meta.last_membership.clone();
        self.time_millis = self.time_millis.max(time_millis);
        self.marked = true;
        self.set_applied(meta.last_log_id);
        self.keep_installed().await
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
