//! An executor as a trait object, so that connections, the dispatcher and the Redis session are not compiled for each executor.
//!
//! [`Executor`]'s methods that execute operations are generic over the receiver of the answers. [`DynExecutor`] has one method for
//! each of the server's receivers. A call takes at least a window, so dispatch stays static in the loops over operations.

#[cfg(feature = "dispatch")]
use {
    crate::executor::batch_answers::BatchAnswers,
    crate::executor::confirmed_replicas::ConfirmedReplicas,
    crate::executor::own_operations::WriteResults,
    batchkv_protocol::{AnswerSink, Counters},
    batchkv_store::WindowOperation,
};

use batchkv_protocol::{ReceiveBuffer, SendBuffer};

use crate::executor::Executor;
use crate::native::session::{Progress, Session, WindowBuffer};
#[cfg(feature = "resp")]
use crate::resp::answers::ReplySink;

/// Executes operations without type parameters. Every [`Executor`] implements it.
pub trait DynExecutor: Executor {
    /// [`Session::advance`] with this executor.
    fn advance_native(
        &self,
        session: &mut Session<Self::Resumption>,
        scratch: &mut WindowBuffer,
        input: &mut ReceiveBuffer,
        out: &mut SendBuffer,
        bytes: usize,
    ) -> Progress;

    /// [`Executor::apply_ungrouped`] for the server's own writes.
    #[cfg(feature = "dispatch")]
    fn apply_own(
        &self,
        window: &[WindowOperation<'_>],
        results: &mut WriteResults,
        counters: &mut Counters,
    );

    /// Executes a window of a whole batch.
    #[cfg(feature = "dispatch")]
    fn apply_for_batch(&self, window: UngroupedWindow<'_>, answers: &mut BatchAnswers) -> usize;

    /// Executes a window of a Redis client.
    #[cfg(feature = "resp")]
    fn apply_for_redis(
        &self,
        window: UngroupedWindow<'_>,
        replies: &mut ReplySink<'_, '_>,
    ) -> usize;
}

impl<X: Executor> DynExecutor for X {
    fn advance_native(
        &self,
        session: &mut Session<Self::Resumption>,
        scratch: &mut WindowBuffer,
        input: &mut ReceiveBuffer,
        out: &mut SendBuffer,
        bytes: usize,
    ) -> Progress {
        session.advance(self, scratch, input, out, bytes)
    }

    #[cfg(feature = "dispatch")]
    fn apply_own(
        &self,
        window: &[WindowOperation<'_>],
        results: &mut WriteResults,
        counters: &mut Counters,
    ) {
        self.apply_ungrouped(window, results, counters);
    }

    #[cfg(feature = "dispatch")]
    fn apply_for_batch(&self, window: UngroupedWindow<'_>, answers: &mut BatchAnswers) -> usize {
        apply_window(self, window, answers)
    }

    #[cfg(feature = "resp")]
    fn apply_for_redis(
        &self,
        window: UngroupedWindow<'_>,
        replies: &mut ReplySink<'_, '_>,
    ) -> usize {
        apply_window(self, window, replies)
    }
}

/// Operations that belong to no group.
#[cfg(feature = "dispatch")]
pub struct UngroupedWindow<'a> {
    pub(crate) operations: &'a [WindowOperation<'a>],
    /// Present on a member, which executes only reads this way.
    pub(crate) replicas: Option<&'a mut ConfirmedReplicas>,
    pub(crate) counters: &'a mut Counters,
}

/// Returns the number of executed operations.
#[cfg(feature = "dispatch")]
pub(crate) fn apply_window(
    executor: &impl Executor,
    window: UngroupedWindow<'_>,
    answers: &mut impl AnswerSink,
) -> usize {
    match window.replicas {
        Some(replicas) => {
            executor.read_confirmed(replicas, window.operations, answers, window.counters)
        }
        None => executor.apply_ungrouped(window.operations, answers, window.counters),
    }
}
