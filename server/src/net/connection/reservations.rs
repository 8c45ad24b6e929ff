//! A connection's waits for the [reservations](crate::budget::reservations) of its long requests and answers.
//!
//! A request's reservation lasts until it is answered, or until the peer sends more. Until then, logs hold copies of the request.
//! On a member, a write that will return long values takes a request's reservation for them.
//! A request that the session keeps, such as a command of a Redis transaction, counts as incomplete.
//! An answer's reservation lasts until the socket has taken the answer, also if the answer waits for the disk.

use std::time::Instant;

use batchkv_protocol::limits::FRAME_BYTES_MAX;

use super::protocol::Protocol;
use super::{Connection, ConnectionEnd};
use crate::budget::buffers::{InputBuffer, OutputBuffer};
use crate::budget::reservations::{BufferReservation, MEDIUM_BYTES_MAX, SHORT_BYTES_MAX};
use crate::budget::{Budget, KEPT_BYTES_MAX};
use crate::native::session::Progress;
use crate::net::dyn_executor::DynExecutor;
use crate::stats::CloseReason;

#[derive(Default)]
pub(super) struct ConnectionReservations {
    request: Option<BufferReservation>,
    /// The session's frames when that reservation began. Once it has more, the request is complete.
    request_frames: u64,
    answer: Option<BufferReservation>,
}

impl ConnectionReservations {
    /// The memory that they have reserved.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.request
            .iter()
            .chain(&self.answer)
            .map(BufferReservation::bytes)
            .sum()
    }
}

/// Ready when a stalled peer must be closed. It is never ready unless the peer `holds_much` memory.
pub(super) async fn stall_limit(budget: &Budget, holds_much: bool) {
    if !holds_much {
        return std::future::pending().await;
    }
    // The box keeps the timers out of every connection's own future.
    Box::pin(budget.stall_limit()).await;
}

impl<X: DynExecutor + ?Sized, P: Protocol<X>> Connection<'_, X, P> {
    /// Keeps the session's next step within the connection's reservations.
    #[inline]
    pub(super) fn limit_session(&mut self) {
        let request = self.reservations.request.as_ref();
        // The holder of a long reservation must never wait for another one.
        let long_request = request.filter(|reservation| reservation.is_long());
        let reservation = long_request
            .or(self.reservations.answer.as_ref())
            .or(request);
        self.session
            .limit_answers(self.context.budget.answer_bytes_max(reservation));
        self.session
            .limit_request(BufferReservation::answer_bytes_max(request));
    }

    /// Ends the reservations and frees the input memory that the next read does not need.
    /// Returns the length of the next request if that must wait for a reservation.
    #[inline]
    pub(super) fn prepare_input(&mut self) -> Result<Option<usize>, ConnectionEnd> {
        let charged = (self.reservations.bytes(), self.input.capacity());
        if self.held.is_empty() {
            self.reservations.answer = None;
        }
        let is_answered = !self.session.has_pending() && self.held.is_empty();
        if is_answered || !self.input.is_empty() {
            self.end_request_reservation();
        }
        let request_bytes = self.session.request_bytes(&self.input);
        let kept_bytes = self.context.budget.kept_input_bytes();
        if self.input.is_empty() && self.input.capacity() > kept_bytes {
            self.input.release();
        }
        let is_oversized = self.input.capacity() > KEPT_BYTES_MAX[1].max(2 * self.input.len());
        let is_memory_short = kept_bytes < KEPT_BYTES_MAX[0];
        let is_from_large_steps =
            self.has_large_step_input && !self.context.budget.has_few_connections();
        if is_oversized
            && (is_memory_short || is_from_large_steps)
            && self.reservations.request.is_none()
        {
            self.has_large_step_input = false;
            self.input.shrink();
        }
        let has_changed = charged != (self.reservations.bytes(), self.input.capacity());
        // A Redis transaction may outgrow its reservation.
        if has_changed && !self.update_charge() && self.session.held_bytes() > SHORT_BYTES_MAX {
            return Err(self.refuse_for_memory());
        }
        // A later argument or command may need more than the request's first reservation.
        let needs_reservation =
            request_bytes > BufferReservation::answer_bytes_max(self.reservations.request.as_ref());
        Ok(needs_reservation.then_some(request_bytes))
    }

    /// Ends the reservation of a complete request, unless the session keeps that request.
    ///
    /// A growing transaction keeps its medium reservation while it waits for a long one, which limits the number of open transactions.
    /// If it outgrows the long reservation too, it must give that up before it can wait again.
    #[inline]
    pub(super) fn end_request_reservation(&mut self) {
        let Some(reservation) = &self.reservations.request else {
            return;
        };
        let frames = self.session.frames();
        let held_bytes = self.session.held_bytes();
        let is_outgrown = reservation.is_long() && held_bytes > reservation.bytes();
        if held_bytes > SHORT_BYTES_MAX && !is_outgrown {
            self.reservations.request_frames = frames;
        } else if frames != self.reservations.request_frames {
            self.reservations.request = None;
        }
    }

    /// Waits for a request's reservation, for `notified`, or for other work.
    #[cold]
    pub(super) async fn await_request_reservation(
        &mut self,
        bytes: usize,
        notified: impl Future<Output = ()>,
    ) -> Result<(), ConnectionEnd> {
        let completed = self.session.completed();
        // A request that the session keeps may grow further, and the holder of a long reservation cannot wait for more.
        let is_kept_and_long = self.session.held_bytes() > 0 && bytes > MEDIUM_BYTES_MAX;
        let needs_longest = is_kept_and_long || self.reservations.request.is_some();
        let bytes = if needs_longest {
            FRAME_BYTES_MAX
        } else {
            bytes
        };
        let reservation = Box::pin(self.context.budget.reserve_request(bytes));
        tokio::select! {
            biased;
            () = self.wakeups.stop() => return self.shut_down().await,
            reservation = reservation => self.reservations.request = Some(reservation),
            () = completed => {}
            () = notified => {}
            () = Self::map_changed(&mut self.maps) => {}
        }
        self.reservations.request_frames = self.session.frames();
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
        // If the values are longer than expected, the earlier reservation is still held. The next one must then allow any length.
        let has_reservation = self.reservations.bytes() > 0;
        self.flush().await?;
        let budget = &self.context.budget;
        // A long put keeps its reservation while it waits for the bound on pending groups. This connection's groups must not block it.
        let _exemption = budget.exempt_pending(self.session.pending_bytes());
        tokio::select! {
            biased;
            reservation = Box::pin(budget.reserve_answer(bytes, has_reservation)) => self.reservations.answer = Some(reservation),
            () = self.session.completed() => {}
        }
        Ok(())
    }

    /// Call it after a flush. It ends the answer's reservation, unless the session still holds long values, such as the rest of an `MGET`.
    #[inline]
    pub(super) fn end_answer_reservation(&mut self) {
        if self.reservations.answer.is_some() && self.session.held_bytes() <= SHORT_BYTES_MAX {
            self.reservations.answer = None;
        }
        self.update_charge();
    }

    /// Whether the request that has the reservation is incomplete.
    pub(super) fn has_long_input(&self) -> bool {
        self.reservations.request.is_some()
            && self.session.frames() == self.reservations.request_frames
    }

    pub(super) fn has_long_output(&self) -> bool {
        self.output.capacity() > SHORT_BYTES_MAX || self.reservations.bytes() > 0
    }

    pub(super) fn refuse_stalled_request(&mut self) -> ConnectionEnd {
        let text = "a long request or transaction has stalled while other clients waited for its memory: send it without a pause";
        P::write_error(text, &mut self.output);
        ConnectionEnd::ClosedWithReason(CloseReason::Exhausted)
    }
}
