//! Notices that the client of a waiting HTTP request has departed. hyper does not read meanwhile, and hides the socket.
//!
//! gRPC needs none of this, because a client cancels its calls by frames, which hyper always reads.

use std::sync::{Mutex, PoisonError};

use batchkv_client::protocol::interruptions::{DEPARTURE_CHECK_TIME, DEPARTURE_TEXT};
use tokio::net::TcpStream;
use tokio::time::sleep;

use crate::fault::{Fault, FaultKind};
use crate::metered_stream::SharedStream;

/// Tells whether the peer has closed this socket around an [interruption](batchkv_client::protocol::interruptions) of the member.
pub type DepartureTest = Box<dyn FnMut(&TcpStream) -> bool + Send>;

pub(crate) struct Departure {
    test: Mutex<DepartureTest>,
    stream: SharedStream,
}

impl Departure {
    pub(crate) fn new(test: DepartureTest, stream: SharedStream) -> Self {
        Self {
            test: Mutex::new(test),
            stream,
        }
    }

    /// Ready with the error for the request, as soon as its client has departed.
    pub(crate) async fn noticed(&self) -> Fault {
        while !self.has_happened() {
            sleep(DEPARTURE_CHECK_TIME).await;
        }
        Fault::new(FaultKind::Unknown, DEPARTURE_TEXT)
    }

    fn has_happened(&self) -> bool {
        let mut test = self.test.lock().unwrap_or_else(PoisonError::into_inner);
        test(self.stream.lock().socket())
    }
}
