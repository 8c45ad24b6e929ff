//! Drops a write whose client has departed. hyper does not notice a close while a request waits, so this module polls the socket.

use std::sync::{Mutex, MutexGuard, PoisonError};

use batchkv_client::protocol::interruptions::{
    CLOSE_ARRIVAL_TIME, CallerState, DEPARTURE_CHECK_TIME, DEPARTURE_TEXT,
};
use tokio::net::TcpStream;
use tokio::time::sleep;

use crate::fault::{Fault, FaultKind};
use crate::metered_stream::SharedStream;

/// The server implements this for each connection of a member.
pub trait DepartureDetector: Send {
    /// Tells whether the peer has closed `socket` around an [interruption](batchkv_client::protocol::interruptions) of the member.
    /// It may shorten the socket's timeouts.
    fn check_waiting(&mut self, socket: &TcpStream) -> CallerState;

    /// Restores the socket's timeouts.
    fn end_wait(&mut self, socket: &TcpStream);
}

/// Watches one connection. Only a member has a detector.
pub(crate) struct DepartureWatch {
    detector: Option<Mutex<Box<dyn DepartureDetector>>>,
    stream: SharedStream,
}

/// The wait of one write. It ends on drop, because a gRPC client may cancel its call and keep the connection.
struct WriteWait<'a> {
    detector: &'a Mutex<Box<dyn DepartureDetector>>,
    stream: &'a SharedStream,
}

impl DepartureWatch {
    pub(crate) fn new(detector: Option<Box<dyn DepartureDetector>>, stream: SharedStream) -> Self {
        let detector = detector.map(Mutex::new);
        Self { detector, stream }
    }

    /// Runs `write`, unless the client departs first.
    pub(crate) async fn unless_departed<T>(
        &self,
        write: impl Future<Output = T>,
    ) -> Result<T, Fault> {
        let Some(detector) = &self.detector else {
            return Ok(write.await);
        };
        let wait = WriteWait {
            detector,
            stream: &self.stream,
        };
        let mut state = wait.check();
        if state == CallerState::Uncertain {
            sleep(CLOSE_ARRIVAL_TIME).await;
            state = wait.check();
        }
        let departure = async {
            while state != CallerState::Departed {
                sleep(DEPARTURE_CHECK_TIME).await;
                state = wait.check();
            }
        };
        tokio::select! {
            biased;
            () = departure => Err(Fault::new(FaultKind::Unknown, DEPARTURE_TEXT)),
            result = write => Ok(result),
        }
    }
}

impl WriteWait<'_> {
    fn check(&self) -> CallerState {
        self.detector().check_waiting(self.stream.lock().socket())
    }

    fn detector(&self) -> MutexGuard<'_, Box<dyn DepartureDetector>> {
        self.detector.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for WriteWait<'_> {
    fn drop(&mut self) {
        self.detector().end_wait(self.stream.lock().socket());
    }
}
