//! The state machine of the simulations: a list of all operations in order.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use batchkv_simulation::mutant::{self, Mutant};
use bytes::{Buf, Bytes};

use super::referee::Referee;
use crate::dyn_state_machine::ProposalReply;
use crate::state_machine_adapter::WaitingProposal;
use crate::{CommittedEntry, SnapshotImport, SnapshotStream, StateMachine};

/// Operations in one chunk of a snapshot. The number is small, so that a transfer has many chunks.
const CHUNK_OPERATIONS: usize = 16;

thread_local! {
    /// The node whose state machine applies nothing at present.
    pub(super) static STALLED_NODE: Cell<Option<u64>> = const { Cell::new(None) };
    /// How long the first chunk of each snapshot waits for its receiver's disk.
    pub(super) static FIRST_CHUNK_TIME: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// All operations that a member has applied. The test reads the same list.
pub(super) type Operations = Rc<RefCell<Vec<u64>>>;

/// A member's state, and the referee, which sees all members.
pub(super) struct OperationLog {
    pub(super) node: u64,
    pub(super) operations: Operations,
    pub(super) referee: Rc<RefCell<Referee>>,
}

/// The context of a proposal: a flag that is set when the proposal is in the leader's log.
pub(super) type AppendedFlag = Option<Arc<AtomicBool>>;

/// Returns the proposal of an operation.
pub(super) fn proposal(operation: u64) -> Bytes {
    Bytes::copy_from_slice(&operation.to_le_bytes())
}

impl StateMachine for OperationLog {
    type Context = AppendedFlag;
    /// The operation's position; only a mutant answers `None`.
    type Answer = Option<usize>;
    type Snapshot = SnapshotPages;
    type Import = Vec<u64>;

    fn appended(context: &mut AppendedFlag) {
        if let Some(is_appended) = context {
            is_appended.store(true, Ordering::Relaxed);
        }
    }

    async fn apply(
        &mut self,
        entries: Vec<CommittedEntry<AppendedFlag>>,
    ) -> Result<Vec<Option<usize>>, String> {
        while STALLED_NODE.get() == Some(self.node) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let mut answers = Vec::new();
        let (mut operations, mut referee) =
            (self.operations.borrow_mut(), self.referee.borrow_mut());
        for entry in entries {
            let position = operations.len();
            referee.entry(
                self.node,
                entry.index,
                position,
                entry.term,
                entry.time_millis,
            );
            for mut proposal in entry.proposals {
                let (position, operation) = (operations.len(), proposal.bytes.get_u64_le());
                referee.applied(self.node, position, operation);
                operations.push(operation);
                answers.extend(proposal.context.map(|_| Some(position)));
            }
        }
        Ok(answers)
    }

    fn snapshot(&mut self) -> SnapshotPages {
        let operations = self.operations.borrow();
        let mut pages: Vec<Bytes> = operations
            .chunks(CHUNK_OPERATIONS)
            .map(|page| page.iter().flat_map(|it| it.to_le_bytes()).collect())
            .collect();
        pages.reverse();
        SnapshotPages(pages)
    }

    fn import(&mut self) -> Vec<u64> {
        Vec::new()
    }

    async fn install(&mut self, import: Vec<u64>) -> Result<(), String> {
        self.referee.borrow_mut().installed(self.node, &import);
        self.operations.replace(import);
        Ok(())
    }
}

/// The remaining pages of a snapshot, last page first.
pub(super) struct SnapshotPages(Vec<Bytes>);

impl SnapshotStream for SnapshotPages {
    async fn next(&mut self) -> Option<Bytes> {
        self.0.pop()
    }
}

impl SnapshotImport for Vec<u64> {
    async fn take(&mut self, mut chunk: Bytes) -> Result<(), String> {
        if let Some(time) = FIRST_CHUNK_TIME.get().filter(|_| self.is_empty()) {
            tokio::time::sleep(time).await;
        }
        while chunk.has_remaining() {
            self.push(chunk.try_get_u64_le().map_err(|error| error.to_string())?);
        }
        Ok(())
    }
}

/// A mutant: callers are answered before anything is committed.
pub(crate) fn answer_early(waiting: Vec<WaitingProposal>) -> Vec<WaitingProposal> {
    if !mutant::is(Mutant::EarlyAcknowledgement) {
        return waiting;
    }
    for waiting in waiting {
        let reply = ProposalReply::<OperationLog>::of(waiting.caller).reply;
        let _caller_left = reply.send(Ok(None));
    }
    Vec::new()
}
