//! Ends a connection whose peer has [departed](crate::net::departure_check), before any more of its requests are executed.

use batchkv_protocol::interruptions::{DEPARTURE_TEXT, NOTICE_TIME, Presence};
use tokio::time::timeout;

use super::protocol::Protocol;
use super::{Connection, ConnectionEnd};
use crate::budget::buffers::InputBuffer as _;
use crate::net::dyn_executor::DynExecutor;

impl<X: DynExecutor + ?Sized, P: Protocol<X>> Connection<'_, X, P> {
    /// Checks the peer before its input is executed.
    #[inline]
    pub(super) fn presence(&mut self) -> Presence {
        if self.input.is_empty() && !self.session.has_pending() {
            return Presence::Connected;
        }
        self.check_departure()
    }

    /// Reads on for a moment, because the peer's close may follow the input that has arrived.
    #[cold]
    pub(super) async fn has_departed_after_input(&mut self) -> bool {
        // Our own library resets the connection, and a reset overtakes the input.
        if !P::IS_PIPELINED {
            return false;
        }
        let has_ended = timeout(NOTICE_TIME, self.read_ahead_to_end()).await.is_ok();
        has_ended || self.check_departure() == Presence::Departed
    }

    /// Waits until the session has further answers, unless the peer departs first.
    pub(super) async fn await_session(&mut self) -> Result<(), ConnectionEnd> {
        let completed = self.session.completed();
        tokio::select! {
            biased;
            () = completed => Ok(()),
            () = self.await_departure() => Err(self.drop_requests()),
        }
    }

    /// Never ready on a single server.
    async fn await_departure(&mut self) {
        while let Some(check) = &mut self.departure_check {
            check.next_check().await;
            match check.check_waiting(self.stream.socket()) {
                Presence::Departed => return,
                Presence::Uncertain if self.has_departed_after_input().await => return,
                Presence::Uncertain | Presence::Connected => {}
            }
        }
        std::future::pending().await
    }

    #[inline]
    fn check_departure(&mut self) -> Presence {
        let departure_check = self.departure_check.as_mut();
        departure_check.map_or(Presence::Connected, |it| it.check(self.stream.socket()))
    }

    /// A peer that still reads learns why its requests get no answers.
    #[cold]
    pub(super) fn drop_requests(&mut self) -> ConnectionEnd {
        P::write_error(DEPARTURE_TEXT, &mut self.output);
        ConnectionEnd::Departed
    }
}
