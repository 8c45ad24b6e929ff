//! Ends a connection whose peer has [departed](crate::net::departure_check), before any more of its requests are executed.

use batchkv_protocol::interruptions::{DEPARTURE_CHECK_TIME, DEPARTURE_TEXT};
use tokio::io::Interest;
use tokio::time::sleep;

use super::protocol::Protocol;
use super::{Connection, ConnectionEnd};
use crate::net::dyn_executor::DynExecutor;

impl<X: DynExecutor + ?Sized, P: Protocol<X>> Connection<'_, X, P> {
    /// An isolated member still answers questions about itself. Its writes have to wait, so `await_session` drops them.
    #[inline]
    pub(super) fn has_departed(&mut self) -> bool {
        let check = self.departure_check.as_mut();
        check.is_some_and(|check| {
            !check.is_only_isolated() && check.has_departed(self.stream.socket())
        })
    }

    /// Waits until the session has further answers, unless the peer departs first.
    pub(super) async fn await_session(&mut self) -> Result<(), ConnectionEnd> {
        let completed = self.session.completed();
        let Some(check) = &mut self.departure_check else {
            completed.await;
            return Ok(());
        };
        let socket = self.stream.socket();
        let departure = async {
            // This interest ignores unread input, and is ready when the peer has closed or reset its side.
            let _failed_socket_is_closed = socket.ready(Interest::PRIORITY).await;
            while !check.has_departed(socket) {
                sleep(DEPARTURE_CHECK_TIME).await;
            }
        };
        tokio::select! {
            biased;
            () = completed => Ok(()),
            () = departure => Err(self.drop_requests()),
        }
    }

    /// A peer that still reads learns why its requests get no answers.
    #[cold]
    pub(super) fn drop_requests(&mut self) -> ConnectionEnd {
        if self.is_clean() {
            return ConnectionEnd::PeerClosed;
        }
        P::write_error(DEPARTURE_TEXT, &mut self.output);
        ConnectionEnd::Departed
    }
}
