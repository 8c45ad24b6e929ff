//! A connection's use of its [reservation](crate::budget::reservation).
//!
//! A request's part lasts until the request is complete, and the session keeps it no longer. A Redis transaction keeps its commands.
//! An answer's part lasts until the socket has taken the answer, and the session holds or awaits no further long values.

use std::time::Instant;

use batchkv_protocol::limits::{FRAME_BYTES, REQUEST_FRAME_BYTES};

use super::protocol::Protocol;
use super::{Connection, ConnectionEnd};
use crate::budget::buffers::InputBuffer;
use crate::budget::lanes::Purpose::{Answer, Request};
use crate::budget::limits::SHORT_BYTES_MAX;
use crate::budget::{Budget, Pressure};
use crate::native::session::Progress;
use crate::net::dyn_executor::DynExecutor;
use crate::stats::CloseReason;

/// The most memory that an empty input buffer keeps, for each level of [`Pressure`].
const KEPT_BYTES_MAX: [usize; 3] = [4 * FRAME_BYTES, 2 * REQUEST_FRAME_BYTES, 4 << 10];

/// What a connection needs before it may read.
pub(super) enum InputNeed {
    /// A reservation for a request of this length.
    Reservation(usize),
    /// The answer to the long request that has the reservation. The pending groups of all connections have no memory for it.
    Answer,
}

/// [`Budget::stall_limit`] in a box, which keeps its timer out of every connection's own future.
pub(super) async fn stall_limit(budget: &Budget, has_reservation: bool) {
    Box::pin(budget.stall_limit(has_reservation)).await;
}

impl<X: DynExecutor + ?Sized, P: Protocol<X>> Connection<'_, X, P> {
    /// Ends the reservations and frees the input memory that the next read does not need, and reserves what it needs.
    #[inline]
    pub(super) fn prepare_input(&mut self) -> Option<InputNeed> {
        let charged = (self.reservation.bytes(), self.input.capacity());
        if self.held.is_empty() {
            self.reservation
                .shrink(Answer, self.session.held_answer_bytes());
        }
        let frames = self.session.frames();
        let request_bytes = self.session.request_bytes(&self.input);
        let is_complete = frames != self.request_frames || request_bytes <= SHORT_BYTES_MAX;
        if self.reservation.has(Request) && is_complete && !self.session.keeps_long_request() {
            let is_pending = self.session.pending_bytes() > SHORT_BYTES_MAX as u64;
            if is_pending && !self.context.budget.may_add_pending(0) {
                return Some(InputNeed::Answer);
            }
            self.reservation.shrink(Request, 0);
        }
        self.request_frames = frames;
        let is_covered = self.reservation.try_cover(Request, request_bytes);
        self.trim_input(is_covered);
        if charged != (self.reservation.bytes(), self.input.capacity()) {
            // No memory was allocated, so the connection stays even if the buffers are full.
            self.update_charge();
        }
        (!is_covered).then_some(InputNeed::Reservation(request_bytes))
    }

    #[inline]
    fn trim_input(&mut self, is_covered: bool) {
        let budget = &self.context.budget;
        let pressure = budget.pressure();
        if self.input.is_empty() && self.input.capacity() > KEPT_BYTES_MAX[pressure as usize] {
            self.input.release();
        }
        let useful_bytes = KEPT_BYTES_MAX[Pressure::Moderate as usize].max(2 * self.input.len());
        let is_from_large_steps = self.has_large_step_input && !budget.has_few_connections();
        if self.input.capacity() > useful_bytes
            && (pressure > Pressure::Low || is_from_large_steps || !is_covered)
            && !self.reservation.has(Request)
        {
            self.has_large_step_input = false;
            self.input.shrink();
        }
    }

    /// Waits until the need is met, for `notified`, or for other work.
    #[cold]
    pub(super) async fn await_input_need(
        &mut self,
        need: InputNeed,
        notified: impl Future<Output = ()>,
    ) -> Result<(), ConnectionEnd> {
        let completed = self.session.completed();
        let grant = match need {
            InputNeed::Reservation(bytes) => Some(Box::pin(self.reservation.wait(Request, bytes))),
            InputNeed::Answer => None,
        };
        tokio::select! {
            biased;
            () = self.wakeups.stop() => return self.shut_down().await,
            Some(grant) = async { Some(grant?.await) } => self.reservation.accept(grant),
            () = completed => {}
            () = notified => {}
            () = Self::map_changed(&mut self.maps) => {}
        }
        // The wait was not the peer's fault.
        self.frame_since = Some(Instant::now());
        Ok(())
    }

    /// Sends the earlier answers, and then waits for the reservation of one that was withheld, or for a pending group's completion.
    #[cold]
    pub(super) async fn await_answer_reservation(
        &mut self,
        bytes: usize,
    ) -> Result<(), ConnectionEnd> {
        if !self.held.is_empty() {
            return self.wait_at_gate(Progress::Waiting).await;
        }
        self.flush().await?;
        if self.reservation.try_cover(Answer, bytes) {
            return Ok(());
        }
        tokio::select! {
            biased;
            grant = Box::pin(self.reservation.wait(Answer, bytes)) => self.reservation.accept(grant),
            () = self.session.completed() => {}
        }
        Ok(())
    }

    pub(super) fn refuse_stalled_request(&mut self) -> ConnectionEnd {
        let text = "a long request or transaction has stalled while other clients waited for its memory: send it without a pause";
        P::write_error(text, &mut self.output);
        ConnectionEnd::ClosedWithReason(CloseReason::Exhausted)
    }
}
