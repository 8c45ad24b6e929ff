//! The replicated state machine, which the user of this crate implements.
//!
//! The state machine receives committed entries in log order, the same on every member, and provides snapshots of itself. It
//! stores no log index: [`crate::state_machine_adapter`] does.

use std::future::Future;

use bytes::Bytes;

use crate::apply_backlog::BacklogReserver;
use crate::error::ProposeError;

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

    /// Returns a function that is called with the bytes of each entry without callers here, as soon as it is committed. Its
    /// result is dropped when the entry is applied. A slow machine thus knows of the entries that it has not been given yet.
    fn backlog_reserver(&self) -> Option<BacklogReserver> {
        None
    }

    /// Returns a snapshot of the current state, between two calls of `apply`. Later entries must not change its chunks.
    fn snapshot(&mut self) -> Self::Snapshot;

    /// Whether an [import](Self::import) may begin now. Otherwise the leader asks again soon, and sends no chunk meanwhile.
    fn admits_import(&mut self) -> bool {
        true
    }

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
        false
    }
}

/// A snapshot that is being received.
pub trait SnapshotImport: 'static {
    /// Called before the journal and [`take`](Self::take) get a chunk of `bytes`.
    ///
    /// # Errors
    /// The reason why the chunk does not fit. It ends the transfer.
    fn check_capacity(&mut self, bytes: usize) -> Result<(), String> {
        let _ = bytes;
        Ok(())
    }

    /// Takes the next chunk, in the order in which the snapshot yielded them. An error ends the transfer.
    fn take(&mut self, chunk: Bytes) -> impl Future<Output = Result<(), String>>;
}
