//! A connection's operations, from their commands to their replies. They keep their order.

use std::sync::Arc;

use batchkv_protocol::partition_map::Partitioning;
use batchkv_store::WINDOW_OPERATIONS;

use super::answers::{ReplySink, Tally};
use super::bytes::Bytes;
use super::fast_path;
use super::replies::Replies;
use super::staging::Staging;
use crate::dispatch::{Dispatcher, Drained, Pipeline, Store as _};
use crate::dyn_executor::DynExecutor;
use crate::native::session::WindowBuffer;

/// Operations wait in `staging` until they fill a window, and then in `pipeline` until they are answered.
pub(super) struct Operations<X: ?Sized> {
    pub(super) staging: Staging,
    pub(super) pipeline: Pipeline<X>,
    pub(super) tally: Tally,
    partitioning: Partitioning,
}

/// The commands of one window of the fast path.
pub(super) struct FastWindow {
    pub(super) read: usize,
    /// The others stay in the input.
    pub(super) submitted: usize,
}

impl<X: DynExecutor + ?Sized> Operations<X> {
    pub(super) fn new(dispatcher: &Arc<Dispatcher<X>>) -> Self {
        Self {
            staging: Staging::default(),
            pipeline: Pipeline::new(Arc::clone(dispatcher)),
            tally: Tally::default(),
            partitioning: dispatcher.partitioning(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.staging.is_empty() && self.pipeline.is_empty()
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.pipeline.held_bytes() + self.staging.bytes()
    }

    /// Submits a window of gets and sets straight from `input`. Nothing may be staged.
    #[inline]
    pub(super) fn submit_from(
        &mut self,
        input: &mut Bytes,
        scratch: &mut WindowBuffer,
        replies: &mut Replies<'_>,
    ) -> FastWindow {
        let mut window = scratch.take();
        let mut ends = [0; WINDOW_OPERATIONS];
        fast_path::fill(input.held(), self.partitioning, &mut window, &mut ends);
        let read = window.len();
        let mut submitted = 0;
        if read > 0 {
            let tally = &mut self.tally;
            submitted = self.pipeline.submit_by(
                X::apply_for_redis,
                &window,
                &mut ReplySink { replies, tally },
            );
        }
        scratch.give_back(window);
        if submitted > 0 {
            input.consume(ends[submitted - 1] as usize);
        }
        FastWindow { read, submitted }
    }

    /// Submits the staged operations, as far as the pipeline and the replies have room.
    pub(super) fn submit_staged(&mut self, scratch: &mut WindowBuffer, replies: &mut Replies<'_>) {
        if self.staging.is_empty() {
            return;
        }
        let mut window = scratch.take();
        window.extend(self.staging.window(self.partitioning));
        let tally = &mut self.tally;
        let submitted = self.pipeline.submit_by(
            X::apply_for_redis,
            &window,
            &mut ReplySink { replies, tally },
        );
        scratch.give_back(window);
        self.staging.consume(submitted);
    }

    /// Answers all operations, as far as possible.
    pub(super) fn drain(
        &mut self,
        scratch: &mut WindowBuffer,
        replies: &mut Replies<'_>,
    ) -> Drained {
        while !self.is_empty() {
            self.submit_staged(scratch, replies);
            if !self.staging.is_empty() && self.pipeline.is_empty() {
                return Drained::Full;
            }
            let tally = &mut self.tally;
            let drained = self
                .pipeline
                .drain_by(X::apply_for_redis, &mut ReplySink { replies, tally });
            if drained != Drained::All {
                return drained;
            }
        }
        Drained::All
    }
}
