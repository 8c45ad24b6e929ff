//! Ends a connection whose peer has [departed](crate::net::departure_check), before any more of its requests are executed.

use batchkv_protocol::interruptions::{
    CLOSE_ARRIVAL_TIME, CallerState, DEPARTURE_CHECK_TIME, DEPARTURE_TEXT,
};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::protocol::Protocol;
use super::{Connection, ConnectionEnd};
use crate::budget::buffers::InputBuffer as _;
use crate::net::departure_check::DepartureCheck;
use crate::net::dyn_executor::DynExecutor;

impl<X: DynExecutor + ?Sized, P: Protocol<X>> Connection<'_, X, P> {
    /// Checks the peer before its input is executed.
    #[inline]
    pub(super) fn caller_state(&mut self) -> CallerState {
        if self.input.is_empty() && !self.session.has_pending() {
            return CallerState::Connected;
        }
        self.ask(DepartureCheck::check)
    }

    /// Reads on for a moment, because the peer's close may follow the input that has arrived.
    #[cold]
    pub(super) async fn has_departed_after_input(&mut self) -> bool {
        // A native client that gives up a request resets its connection, and a reset does not wait for undelivered input.
        // A Redis client's ordinary close does, so only that protocol needs the wait.
        if !P::IS_PIPELINED {
            return false;
        }
        let has_ended = timeout(CLOSE_ARRIVAL_TIME, self.read_ahead_to_end())
            .await
            .is_ok();
        has_ended || self.ask(DepartureCheck::check) == CallerState::Departed
    }

    /// Waits until the session has further answers, unless the peer departs first.
    pub(super) async fn await_session(&mut self) -> Result<(), ConnectionEnd> {
        let completed = self.session.completed();
        if self.departure_check.is_none() {
            completed.await;
            return Ok(());
        }
        tokio::select! {
            biased;
            () = completed => {}
            () = self.await_departure() => return Err(self.drop_requests()),
        }
        if let Some(check) = &mut self.departure_check {
            check.end_wait(self.stream.socket());
        }
        Ok(())
    }

    async fn await_departure(&mut self) {
        loop {
            sleep(DEPARTURE_CHECK_TIME).await;
            match self.ask(DepartureCheck::check_waiting) {
                CallerState::Departed => return,
                CallerState::Uncertain if self.has_departed_after_input().await => return,
                CallerState::Uncertain | CallerState::Connected => {}
            }
        }
    }

    #[inline]
    fn ask(&mut self, check: fn(&mut DepartureCheck, &TcpStream) -> CallerState) -> CallerState {
        let departure_check = self.departure_check.as_mut();
        departure_check.map_or(CallerState::Connected, |it| check(it, self.stream.socket()))
    }

    /// A peer that still reads learns why its requests get no answers.
    #[cold]
    pub(super) fn drop_requests(&mut self) -> ConnectionEnd {
        P::write_error(DEPARTURE_TEXT, &mut self.output);
        ConnectionEnd::Departed
    }
}
