//! Drops a write whose client has departed. hyper does not read while an HTTP request waits, and it hides the socket.

use std::sync::{Mutex, PoisonError};

use batchkv_client::protocol::interruptions::{
    DEPARTURE_CHECK_TIME, DEPARTURE_TEXT, NOTICE_TIME, Presence,
};
use tokio::net::TcpStream;
use tokio::time::sleep;

use crate::fault::{Fault, FaultKind};
use crate::metered_stream::SharedStream;

/// Tells whether the peer has closed this socket around an [interruption](batchkv_client::protocol::interruptions) of the member.
pub type DepartureCheck = Box<dyn FnMut(&TcpStream) -> Presence + Send>;

/// Watches one connection. Only a member has a check.
pub(crate) struct DepartureWatch {
    check: Option<Mutex<DepartureCheck>>,
    stream: SharedStream,
}

impl DepartureWatch {
    pub(crate) fn new(check: Option<DepartureCheck>, stream: SharedStream) -> Self {
        let check = check.map(Mutex::new);
        Self { check, stream }
    }

    /// Runs `write`, unless the client departs first.
    pub(crate) async fn unless_departed<T>(
        &self,
        write: impl Future<Output = T>,
    ) -> Result<T, Fault> {
        let Some(check) = &self.check else {
            return Ok(write.await);
        };
        let presence = || {
            let mut check = check.lock().unwrap_or_else(PoisonError::into_inner);
            check(self.stream.lock().socket())
        };
        let mut current = presence();
        if current == Presence::Uncertain {
            sleep(NOTICE_TIME).await;
            current = presence();
        }
        let departure = async {
            while current != Presence::Departed {
                sleep(DEPARTURE_CHECK_TIME).await;
                current = presence();
            }
        };
        tokio::select! {
            biased;
            () = departure => Err(Fault::new(FaultKind::Unknown, DEPARTURE_TEXT)),
            result = write => Ok(result),
        }
    }
}
