//! An executor as a trait object, so that the Redis session is not compiled for each executor.

use super::answers::ReplySink;
use crate::dispatch::batch_executor::{BatchExecutor, UngroupedWindow, apply_window};
use crate::executor::Executor;

/// Executes operations for a Redis session, without type parameters. Every [`Executor`] implements it.
pub trait RedisExecutor: BatchExecutor {
    /// Executes a window of a Redis client.
    fn apply_for_redis(
        &self,
        window: UngroupedWindow<'_>,
        replies: &mut ReplySink<'_, '_>,
    ) -> usize;
}

impl<X: Executor> RedisExecutor for X {
    fn apply_for_redis(
        &self,
        window: UngroupedWindow<'_>,
        replies: &mut ReplySink<'_, '_>,
    ) -> usize {
        apply_window(self, window, replies)
    }
}
