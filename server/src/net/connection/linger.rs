//! The orderly end of a connection.

use std::io;
use std::time::Duration;

use batchkv_protocol::limits::FRAME_BYTES;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::Connection;
use super::protocol::Protocol;
use crate::budget::buffers::InputBuffer;
use crate::net::dyn_executor::DynExecutor;

/// Time and bytes that a peer gets to read the last answers before the connection closes. Its input is discarded.
const LINGER_TIME: Duration = Duration::from_secs(2);
const LINGER_BYTES_MAX: usize = 16 << 20;

impl<X: DynExecutor + ?Sized, P: Protocol<X>> Connection<'_, X, P> {
    /// Frees everything but the output. Requests that a member was about to forward are not sent.
    pub(super) fn without_requests(self) -> Self {
        Self {
            output: self.output,
            open: self.open,
            client: self.client,
            ..Self::new(self.stream, self.context)
        }
    }

    /// Sends the remaining output and half-closes. Then discards input until the peer closes: closing with unread
    /// input would reset the connection and destroy the last answers.
    pub(super) async fn linger(&mut self) {
        let farewell = async {
            self.write_rest().await.ok();
            self.publish_counters();
            self.stream.shutdown().await?;
            let mut discarded = 0;
            while discarded < LINGER_BYTES_MAX {
                match self
                    .stream
                    .read(self.input.spare_within(FRAME_BYTES))
                    .await?
                {
                    0 => break,
                    received => discarded += received,
                }
            }
            io::Result::Ok(())
        };
        // A peer that does not close in time is disconnected.
        let _ = timeout(LINGER_TIME, farewell).await;
    }
}
