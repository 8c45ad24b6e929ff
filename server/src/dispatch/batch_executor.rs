//! An executor as a trait object, so that the dispatcher is not compiled for each executor.

use batchkv_protocol::{AnswerSink, Counters};
use batchkv_store::ChunkOperation;

use crate::executor::Executor;
use crate::executor::batch_answers::BatchAnswers;
use crate::executor::confirmed_replicas::ConfirmedReplicas;
use crate::executor::own_operations::WriteResults;

/// Executes operations for the dispatcher's receivers of answers, without type parameters. Every [`Executor`] implements it.
pub trait BatchExecutor: Executor {
    /// [`Executor::apply_ungrouped`] for the server's own writes.
    fn apply_own(
        &self,
        chunk: &[ChunkOperation<'_>],
        results: &mut WriteResults,
        counters: &mut Counters,
    );

    /// Executes a chunk of a whole batch.
    fn apply_for_batch(&self, chunk: UngroupedChunk<'_>, answers: &mut BatchAnswers) -> usize;
}

impl<X: Executor> BatchExecutor for X {
    fn apply_own(
        &self,
        chunk: &[ChunkOperation<'_>],
        results: &mut WriteResults,
        counters: &mut Counters,
    ) {
        self.apply_ungrouped(chunk, results, counters);
    }

    fn apply_for_batch(&self, chunk: UngroupedChunk<'_>, answers: &mut BatchAnswers) -> usize {
        apply_chunk(self, chunk, answers)
    }
}

/// Operations that belong to no group.
pub struct UngroupedChunk<'a> {
    pub(crate) operations: &'a [ChunkOperation<'a>],
    /// The confirmed replicas of a member, which executes only reads by this path. `None` outside a cluster.
    pub(crate) replicas: Option<&'a mut ConfirmedReplicas>,
    pub(crate) counters: &'a mut Counters,
}

/// Returns the number of executed operations.
pub(crate) fn apply_chunk(
    executor: &impl Executor,
    chunk: UngroupedChunk<'_>,
    answers: &mut impl AnswerSink,
) -> usize {
    match chunk.replicas {
        Some(replicas) => {
            executor.read_confirmed(replicas, chunk.operations, answers, chunk.counters)
        }
        None => executor.apply_ungrouped(chunk.operations, answers, chunk.counters),
    }
}
