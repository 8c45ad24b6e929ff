//! A type-erased state machine, so that openraft's core is compiled once and not once for each type of state machine.

use std::any::Any;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use tokio::sync::oneshot;

use crate::apply_backlog::BacklogReserver;
use crate::error::ProposeError;
use crate::proposal_bytes::ProposalBytes;
use crate::state_machine::{
    CommittedEntry, Proposal, SnapshotImport, SnapshotStream, StateMachine,
};

/// A caller that waits for the answer to a proposal.
pub(crate) trait ProposalCaller: Any + Send {
    /// See [`StateMachine::appended`].
    fn appended(&mut self);

    /// See [`StateMachine::refused`].
    fn refuse(self: Box<Self>, error: &ProposeError);
}

/// The context of a proposal, and the channel for its answer.
pub(crate) struct ProposalReply<S: StateMachine> {
    pub(crate) context: S::Context,
    pub(crate) reply: oneshot::Sender<Result<S::Answer, ProposeError>>,
    /// Released when the caller is answered.
    pub(crate) reserved: ProposalBytes,
}

impl<S: StateMachine> ProposalReply<S> {
    pub(crate) fn of(caller: Box<dyn ProposalCaller>) -> Self {
        let caller: Box<dyn Any> = caller;
        let caller = caller.downcast();
        *caller.expect("a group's handle and state machine are of one type")
    }
}

impl<S: StateMachine> ProposalCaller for ProposalReply<S> {
    fn appended(&mut self) {
        S::appended(&mut self.context);
    }

    fn refuse(self: Box<Self>, error: &ProposeError) {
        let Self { context, reply, .. } = *self;
        S::refused(context, error);
        let _caller_left = reply.send(Err(error.clone()));
    }
}

/// A [`StateMachine`] that answers its callers itself.
pub(crate) trait DynStateMachine {
    fn backlog_reserver(&self) -> Option<BacklogReserver>;

    fn apply(
        &mut self,
        entries: Vec<CommittedEntry<Box<dyn ProposalCaller>>>,
    ) -> LocalBoxFuture<'_, Result<(), String>>;

    fn snapshot(&mut self) -> Box<dyn DynSnapshot>;

    fn admits_import(&mut self) -> bool;

    fn import(&mut self) -> Box<dyn DynSnapshotImport>;

    /// `import` must come from [`import`](Self::import).
    fn install(
        &mut self,
        import: Box<dyn DynSnapshotImport>,
    ) -> LocalBoxFuture<'_, Result<(), String>>;
}

impl<S: StateMachine> DynStateMachine for S {
    fn backlog_reserver(&self) -> Option<BacklogReserver> {
        StateMachine::backlog_reserver(self)
    }

    fn apply(
        &mut self,
        entries: Vec<CommittedEntry<Box<dyn ProposalCaller>>>,
    ) -> LocalBoxFuture<'_, Result<(), String>> {
        let mut callers = Vec::new();
        let mut context = |caller: Box<dyn ProposalCaller>| {
            let caller = ProposalReply::<S>::of(caller);
            callers.push((caller.reply, caller.reserved));
            caller.context
        };
        let entries = { entries.into_iter() }
            .map(|entry| with_contexts(entry, &mut context))
            .collect();
        async move {
            let answers = StateMachine::apply(self, entries).await?;
            if answers.len() != callers.len() {
                return Err(format!(
                    "the state machine gave {} answers to {} callers",
                    answers.len(),
                    callers.len()
                ));
            }
            for ((reply, _reserved), answer) in callers.into_iter().zip(answers) {
                let _caller_left = reply.send(Ok(answer));
            }
            Ok(())
        }
        .boxed_local()
    }

    fn snapshot(&mut self) -> Box<dyn DynSnapshot> {
        Box::new(StateMachine::snapshot(self))
    }

    fn admits_import(&mut self) -> bool {
        StateMachine::admits_import(self)
    }

    fn import(&mut self) -> Box<dyn DynSnapshotImport> {
        Box::new(StateMachine::import(self))
    }

    fn install(
        &mut self,
        import: Box<dyn DynSnapshotImport>,
    ) -> LocalBoxFuture<'_, Result<(), String>> {
        let import: Box<dyn Any> = import;
        let import = import.downcast::<S::Import>();
        let import = import.expect("a group receives what its own state machine began");
        StateMachine::install(self, *import).boxed_local()
    }
}

/// Returns the entry with each caller replaced by the result of `context`.
fn with_contexts<P>(
    entry: CommittedEntry<Box<dyn ProposalCaller>>,
    context: &mut impl FnMut(Box<dyn ProposalCaller>) -> P,
) -> CommittedEntry<P> {
    let proposals = entry.proposals.into_iter().map(|proposal| Proposal {
        bytes: proposal.bytes,
        context: proposal.context.map(&mut *context),
    });
    CommittedEntry {
        proposals: proposals.collect(),
        index: entry.index,
        term: entry.term,
        time_millis: entry.time_millis,
    }
}

/// A [`SnapshotStream`].
pub(crate) trait DynSnapshot {
    fn next(&mut self) -> LocalBoxFuture<'_, Option<Bytes>>;

    fn is_falling_behind(&self) -> bool;
}

impl<I: SnapshotStream> DynSnapshot for I {
    fn next(&mut self) -> LocalBoxFuture<'_, Option<Bytes>> {
        SnapshotStream::next(self).boxed_local()
    }

    fn is_falling_behind(&self) -> bool {
        SnapshotStream::is_falling_behind(self)
    }
}

/// A [`SnapshotImport`].
pub(crate) trait DynSnapshotImport: Any {
    fn check_capacity(&mut self, bytes: usize) -> Result<(), String>;

    fn take(&mut self, chunk: Bytes) -> LocalBoxFuture<'_, Result<(), String>>;
}

impl<I: SnapshotImport> DynSnapshotImport for I {
    fn check_capacity(&mut self, bytes: usize) -> Result<(), String> {
        SnapshotImport::check_capacity(self, bytes)
    }

    fn take(&mut self, chunk: Bytes) -> LocalBoxFuture<'_, Result<(), String>> {
        SnapshotImport::take(self, chunk).boxed_local()
    }
}
