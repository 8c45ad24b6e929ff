//! A connection's waits for the [turns](crate::budget::turns) of its long requests and answers.
//!
//! A request's turn lasts until it is answered, or until the peer sends more. Until then, logs hold copies of the request.
//! On a member, a write that will return long values takes a request's turn for them.
//! A request that the session keeps, such as a command of a Redis transaction, counts as incomplete.
//! An answer's turn lasts until the socket has taken the answer, also if the answer waits for the disk.

use std::time::Instant;

use batchkv_protocol::limits::FRAME_BYTES_MAX;

use super::protocol::Protocol;
use super::{Connection, ConnectionEnd};
use crate::budget::buffers::{InputBuffer, OutputBuffer};
use crate::budget::turns::{MEDIUM_BYTES_MAX, SHORT_BYTES_MAX, Turn};
use crate::budget::{Budget, KEPT_BYTES_MAX};
use crate::native::session::Progress;
use crate::net::dyn_executor::DynExecutor;
use crate::stats::CloseReason;

#[derive(Default)]
pub(super) struct ConnectionTurns {
    request: Option<Turn>,
    /// The session's frames when that turn began. Once it has more, the request is complete.
    request_frames: u64,
    answer: Option<Turn>,
}

impl ConnectionTurns {
    /// The memory that they have reserved.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.request
            .iter()
            .chain(&self.answer)
            .map(Turn::bytes)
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
    /// Keeps the session's next step within the connection's turns.
    #[inline]
    pub(super) fn limit_session(&mut self) {
        let request = self.turns.request.as_ref();
        // The holder of a long turn must never wait for another one.
        let long_request = request.filter(|turn| turn.is_long());
        let turn = long_request.or(self.turns.answer.as_ref()).or(request);
        self.session
            .limit_answers(self.context.budget.answer_bytes_max(turn));
        self.session.limit_request(Turn::answer_bytes_max(request));
    }

    /// Ends the turns and frees the input memory that the next read does not need.
    /// Returns the length of the next request if that must wait for a turn.
    #[inline]
    pub(super) fn prepare_input(&mut self) -> Result<Option<usize>, ConnectionEnd> {
        let charged = (self.turns.bytes(), self.input.capacity());
        if self.held.is_empty() {
            self.turns.answer = None;
        }
        let is_answered = !self.session.has_pending() && self.held.is_empty();
        if is_answered || !self.input.is_empty() {
            self.end_request_turn();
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
        if is_oversized && (is_memory_short || is_from_large_steps) && self.turns.request.is_none()
        {
            self.has_large_step_input = false;
            self.input.shrink();
        }
        let has_changed = charged != (self.turns.bytes(), self.input.capacity());
        // A Redis transaction may outgrow its turn.
        if has_changed && !self.update_charge() && self.session.held_bytes() > SHORT_BYTES_MAX {
            return Err(self.refuse_for_memory());
        }
        // A later argument or command may need more than the request's first turn.
        let needs_turn = request_bytes > Turn::answer_bytes_max(self.turns.request.as_ref());
        Ok(needs_turn.then_some(request_bytes))
    }

    /// Ends the turn of a complete request, unless the session keeps that request.
    ///
    /// A growing transaction keeps its medium turn while it waits for a long one, which limits the number of open transactions.
    /// If it outgrows the long turn too, it must give that up before it can wait again.
    #[inline]
    pub(super) fn end_request_turn(&mut self) {
        let Some(turn) = &self.turns.request else {
            return;
        };
        let frames = self.session.frames();
        let held_bytes = self.session.held_bytes();
        let is_outgrown = turn.is_long() && held_bytes > turn.bytes();
        if held_bytes > SHORT_BYTES_MAX && !is_outgrown {
            self.turns.request_frames = frames;
        } else if frames != self.turns.request_frames {
            self.turns.request = None;
        }
    }

    /// Waits for the turn of a request, for `notified`, or for other work.
    #[cold]
    pub(super) async fn await_request_turn(
        &mut self,
        bytes: usize,
        notified: impl Future<Output = ()>,
    ) -> Result<(), ConnectionEnd> {
        let completed = self.session.completed();
        // A request that the session keeps may grow further, and the holder of a long turn cannot wait for more.
        let is_kept_and_long = self.session.held_bytes() > 0 && bytes > MEDIUM_BYTES_MAX;
        let needs_longest = is_kept_and_long || self.turns.request.is_some();
        let bytes = if needs_longest {
            FRAME_BYTES_MAX
        } else {
            bytes
        };
        let turn = Box::pin(self.context.budget.request_turn(bytes));
        tokio::select! {
            biased;
            () = self.wakeups.stop() => return self.shut_down().await,
            turn = turn => self.turns.request = Some(turn),
            () = completed => {}
            () = notified => {}
            () = Self::map_changed(&mut self.maps) => {}
        }
        self.turns.request_frames = self.session.frames();
        // The wait was not the peer's fault.
        self.frame_since = Some(Instant::now());
        Ok(())
    }

    /// Sends the earlier answers, and then waits for the turn of one that was withheld, or for a pending group's completion.
    #[cold]
    pub(super) async fn await_answer_turn(&mut self, bytes: usize) -> Result<(), ConnectionEnd> {
        if !self.held.is_empty() {
            return self.wait_at_gate(Progress::Waiting).await;
        }
        // A turn for an expected length is still there if the values are longer. The next one must then allow any length.
        let has_turn = self.turns.bytes() > 0;
        self.flush().await?;
        let budget = &self.context.budget;
        // A long put keeps its turn while it waits for the bound on pending groups. This connection's groups must not block it.
        let _exemption = budget.exempt_pending(self.session.pending_bytes());
        tokio::select! {
            biased;
            turn = Box::pin(budget.answer_turn(bytes, has_turn)) => self.turns.answer = Some(turn),
            () = self.session.completed() => {}
        }
        Ok(())
    }

    /// Call it after a flush. It ends the answer's turn, unless the session still holds long values, such as the rest of an `MGET`.
    #[inline]
    pub(super) fn end_answer_turn(&mut self) {
        if self.turns.answer.is_some() && self.session.held_bytes() <= SHORT_BYTES_MAX {
            self.turns.answer = None;
        }
        self.update_charge();
    }

    /// Whether the request that has the turn is incomplete.
    pub(super) fn has_long_input(&self) -> bool {
        self.turns.request.is_some() && self.session.frames() == self.turns.request_frames
    }

    pub(super) fn has_long_output(&self) -> bool {
        self.output.capacity() > SHORT_BYTES_MAX || self.turns.bytes() > 0
    }

    pub(super) fn refuse_stalled_request(&mut self) -> ConnectionEnd {
        let text = "a long request or transaction has stalled while other clients waited for its memory: send it without a pause";
        P::write_error(text, &mut self.output);
        ConnectionEnd::ClosedWithReason(CloseReason::Exhausted)
    }
}
