//! A connection's operations, from their chunks to their replies. They keep their order.

use std::sync::Arc;

use batchkv_protocol::partition_map::Partitioning;
use batchkv_store::ChunkOperation;

use super::answers::{ReplySink, Tally};
use super::replies::Replies;
use crate::budget::answer_limit::AnswerLimit;
use crate::dispatch::{Dispatcher, Drained, Pipeline, Store as _};
use crate::resp::redis_executor::RedisExecutor;

/// Operations wait in `pipeline` until they are answered.
pub(super) struct Operations<X: ?Sized> {
    pub(super) pipeline: Pipeline<X>,
    pub(super) tally: Tally,
    pub(super) partitioning: Partitioning,
}

impl<X: RedisExecutor + ?Sized> Operations<X> {
    pub(super) fn new(dispatcher: &Arc<Dispatcher<X>>) -> Self {
        let store = Arc::clone(dispatcher);
        Self {
            pipeline: Pipeline::new(Arc::clone(dispatcher)),
            tally: Tally::new(Box::new(move |refusal| store.shortage(refusal))),
            partitioning: dispatcher.partitioning(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pipeline.is_empty()
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.pipeline.held_bytes()
    }

    /// Returns the number of operations for which pipeline and replies had space.
    pub(super) fn submit(
        &mut self,
        chunk: &[ChunkOperation<'_>],
        replies: &mut Replies<'_>,
    ) -> usize {
        if chunk.is_empty() {
            return 0;
        }
        let tally = &mut self.tally;
        self.pipeline
            .submit(X::apply_for_redis, chunk, &mut ReplySink { replies, tally })
    }

    /// Answers all operations, as far as possible.
    pub(super) fn drain(&mut self, replies: &mut Replies<'_>) -> Drained {
        let tally = &mut self.tally;
        self.pipeline.limit = AnswerLimit::new(replies.limit.bytes_max);
        let drained = self
            .pipeline
            .drain(X::apply_for_redis, &mut ReplySink { replies, tally });
        if self.pipeline.limit.withheld_bytes > 0 {
            replies.limit = self.pipeline.limit;
        }
        drained
    }
}
