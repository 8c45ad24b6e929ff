//! The hook by which a proposer learns the outcome of its proposal.

use batchkv_consensus::ProposeError;

use crate::replica::ProposalAnswer;

/// The context that a proposer attaches to its proposal. It is completed when the proposal is applied,
/// before anything later in the log. So a connection's operations take effect in their order.
pub trait ProposalContext: Send + 'static {
    /// The proposer's answer.
    type Done: Send + 'static;

    /// The proposal is in this leader's log; it may still be lost with this member.
    fn appended(&mut self) {}

    /// The number of gets that [`applied`](Self::applied) executes, if it does nothing else that takes time. The consensus thread
    /// may then apply the proposal in place of the worker.
    fn waiting_gets(&self) -> Option<usize> {
        None
    }

    /// The proposal was applied on this member.
    fn applied(self, answer: ProposalAnswer, place: AppliedPosition) -> Self::Done;

    /// The proposal will not be answered by being applied; `error` contains what is known about it.
    fn refused(self, error: &ProposeError);
}

/// The position at which a proposal was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppliedPosition {
    /// The location of the partition's records in the engine.
    pub slot: u32,
    /// Index of the entry that contains the proposal.
    pub index: u64,
    /// The partition's time after the proposal.
    pub time: u64,
}

/// No context.
impl ProposalContext for () {
    type Done = ProposalAnswer;

    fn waiting_gets(&self) -> Option<usize> {
        Some(0)
    }

    fn applied(self, answer: ProposalAnswer, _: AppliedPosition) -> ProposalAnswer {
        answer
    }

    fn refused(self, _: &ProposeError) {}
}

/// An optional context.
impl<P: ProposalContext> ProposalContext for Option<P> {
    type Done = Option<P::Done>;

    fn waiting_gets(&self) -> Option<usize> {
        self.as_ref().map_or(Some(0), P::waiting_gets)
    }

    fn appended(&mut self) {
        if let Some(context) = self {
            context.appended();
        }
    }

    fn applied(self, answer: ProposalAnswer, place: AppliedPosition) -> Self::Done {
        self.map(|context| context.applied(answer, place))
    }

    fn refused(self, error: &ProposeError) {
        if let Some(context) = self {
            context.refused(error);
        }
    }
}
