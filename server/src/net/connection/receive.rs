//! A connection's wait for input, and what ends that wait: other work, a timeout, or the server's stop.

use std::time::{Duration, Instant};

use batchkv_protocol::limits::REQUEST_FRAME_BYTES;
use tokio::sync::watch;

use super::protocol::Protocol;
use super::reservations::stall_limit;
use super::wakeups::Wakeup;
use super::{Connection, ConnectionEnd};
use crate::budget::Pressure;
use crate::budget::buffers::InputBuffer;
use crate::budget::connection_limit::RESERVE_HELLO_TIME;
use crate::budget::lanes::Purpose;
use crate::net::dyn_executor::DynExecutor;
use crate::stats::CloseReason;

/// Capacity for requests: one full frame and the next.
const INPUT_BYTES: usize = 2 * REQUEST_FRAME_BYTES;
/// While the budget allows large steps, a full input buffer grows up to this capacity.
/// A load of puts then needs fewer writes of answers.
const LARGE_STEP_INPUT_BYTES: usize = 8 * REQUEST_FRAME_BYTES;
/// The capacity to which the input of a pipeline grows while reads fill it.
const PIPELINE_BYTES: usize = 256 << 10;
/// A connection that is quiet for this long frees its buffers.
const QUIET_TIME: Duration = Duration::from_secs(1);

impl<X: DynExecutor + ?Sized, P: Protocol<X>> Connection<'_, X, P> {
    /// Waits for a change of the partition map, if the client is sent maps.
    pub(super) async fn map_changed(maps: &mut Option<watch::Receiver<()>>) {
        let gone = match maps {
            Some(maps) => maps.changed().await.is_err(),
            None => true,
        };
        if gone {
            std::future::pending().await
        }
    }

    /// Waits for more input, `notified`, or other work. There is no timeout between frames, and one inside a frame.
    pub(super) async fn receive(
        &mut self,
        notified: impl Future<Output = ()>,
    ) -> Result<(), ConnectionEnd> {
        if let Some(need) = self.prepare_input() {
            return self.await_input_need(need, notified).await;
        }
        // A peer that always sends more must not delay the stop.
        if self.context.is_stopping() {
            return self.shut_down().await;
        }
        let inside_frame = !self.input.is_empty() || self.session.is_mid_frame();
        if inside_frame || !self.session.is_greeted() {
            self.frame_since.get_or_insert_with(Instant::now);
        } else {
            self.frame_since = None;
        }
        let is_long = self.reservation.has(Purpose::Request);
        let deadline = match self.frame_since {
            Some(since) if self.refusal().is_some() => since + RESERVE_HELLO_TIME,
            Some(since) => since + self.context.time_limit,
            None => self.quiet_since + QUIET_TIME,
        };
        let completed = self.session.completed();
        let input_bytes = self.choose_input_bytes();
        // `late` waits without a stall limit, so it must not run during a long transaction.
        let has_deadline = self.frame_since.is_some() || !is_long;
        let stalled = stall_limit(&self.context.budget, is_long);
        let spare = self.input.spare_within(input_bytes);
        let read = self.ahead.read(&mut self.stream, spare);
        let received = tokio::select! {
            // Most wake-ups bring input. The step after a read also handles completions, delayed answers and maps.
            biased;
            received = read => received?,
            () = completed => return Ok(()),
            () = notified => return Ok(()),
            () = Self::map_changed(&mut self.maps) => return Ok(()),
            wakeup = self.wakeups.next(has_deadline.then_some(deadline)) => return match wakeup {
                Wakeup::Stop => self.shut_down().await,
                Wakeup::Deadline => self.late().await,
            },
            () = stalled, if is_long => return Err(self.refuse_stalled_request()),
        };
        self.take(received)
    }

    /// The capacity to which the input may grow, unless a single request needs more.
    fn choose_input_bytes(&mut self) -> usize {
        let budget = &self.context.budget;
        if P::IS_PIPELINED && budget.pressure() == Pressure::Low {
            PIPELINE_BYTES
        } else if budget.allows_large_steps() {
            self.has_large_step_input = true;
            LARGE_STEP_INPUT_BYTES
        } else {
            INPUT_BYTES
        }
    }

    /// The server stops: pending groups are still answered, and delayed answers are still sent.
    pub(super) async fn shut_down(&mut self) -> Result<(), ConnectionEnd> {
        if !self.held.is_empty() {
            return Ok(());
        }
        if !self.session.has_pending() {
            return Err(ConnectionEnd::Shutdown);
        }
        self.session.completed().await;
        Ok(())
    }

    /// No input came in time. A peer inside a frame or without a hello gets an error; a quiet peer's buffers are
    /// freed.
    async fn late(&mut self) -> Result<(), ConnectionEnd> {
        if self.frame_since.is_some() {
            let seconds = self.context.time_limit.as_secs_f64();
            let text = if let Some(reason) = self.refusal() {
                reason.to_string()
            } else if self.session.is_greeted() {
                let request = P::REQUEST;
                format!("a {request} was not complete within {seconds} s of its first byte")
            } else {
                format!("the hello was not complete within {seconds} s")
            };
            P::write_error(&text, &mut self.output);
            return Err(ConnectionEnd::ClosedWithReason(CloseReason::Late));
        }
        self.input.release();
        self.set_quiet(true);
        self.update_charge();
        self.quiet_since = Instant::now();
        if !self.held.is_empty() {
            return Ok(());
        }
        let completed = self.session.completed();
        tokio::select! {
            ready = self.stream.socket().readable() => return Ok(ready?),
            () = completed => return Ok(()),
            () = Self::map_changed(&mut self.maps) => return Ok(()),
            () = self.wakeups.stop() => {}
        }
        self.shut_down().await
    }

    fn take(&mut self, received: usize) -> Result<(), ConnectionEnd> {
        if received == 0 {
            return Err(ConnectionEnd::PeerClosed);
        }
        self.read_at = Instant::now();
        self.quiet_since = self.read_at;
        self.session.read_at(self.read_at);
        self.socket_buffer.received(self.stream.socket(), received);
        self.set_quiet(false);
        self.input.filled(received);
        self.bytes_received += received as u64;
        Ok(())
    }
}
