//! An executor as a trait object, so that the Redis session is not compiled for each executor.

use super::answers::ReplySink;
use crate::dispatch::batch_executor::{BatchExecutor, UngroupedChunk, apply_chunk};
use crate::executor::Executor;

/// Executes operations for a Redis session, without type parameters. Every [`Executor`] implements it.
pub trait RedisExecutor: BatchExecutor {
    /// Executes a chunk of a Redis client.
    fn apply_for_redis(&self, chunk: UngroupedChunk<'_>, replies: &mut ReplySink<'_, '_>) -> usize;
}

impl<X: Executor> RedisExecutor for X {
    fn apply_for_redis(&self, chunk: UngroupedChunk<'_>, replies: &mut ReplySink<'_, '_>) -> usize {
        apply_chunk(self, chunk, replies)
    }
}
