//! Reads ahead while the socket is not writable.
//!
//! Many clients of Redis write a whole pipeline before they read. If the server stopped reading, both sides would wait. The
//! server keeps the input and executes none of it, so the answers, which may be far longer, still take no memory.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use batchkv_security::SecureStream;
use tokio::io::{AsyncRead, AsyncReadExt as _, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::protocol::Protocol;
use super::reservations::stall_limit;
use super::{Connection, ConnectionEnd};
use crate::budget::{Budget, Charge, Pressure};
use crate::net::dyn_executor::DynExecutor;
use crate::stats::CloseReason;

/// Upper bound on the input that a connection reads ahead.
const READ_AHEAD_BYTES_MAX: usize = 64 << 20;
/// The unit in which memory is taken and returned.
const CHUNK_BYTES: usize = 64 << 10;
/// How long a socket is full before the connection reads ahead. A peer that reads while it writes thus costs no memory.
const STALL_TIME: Duration = Duration::from_millis(10);
/// How long a peer at the limit may take to read an answer. One that reads in time only gets back-pressure.
const FULL_TIME: Duration = Duration::from_secs(2);

/// Received bytes, oldest first.
#[derive(Default)]
pub(super) struct ReadAhead(VecDeque<Chunk>);

/// Memory that counts in the budget until it is dropped. `bytes[start..end]` is unread.
struct Chunk {
    bytes: Box<[u8]>,
    start: usize,
    end: usize,
    _charge: Charge,
}

impl ReadAhead {
    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|chunk| chunk.start == chunk.end)
    }

    /// Reads the oldest bytes, or from `stream` if there are none. Cancelling it loses nothing.
    #[inline]
    pub(super) async fn read(
        &mut self,
        stream: &mut SecureStream<TcpStream>,
        space: &mut [u8],
    ) -> io::Result<usize> {
        while let Some(chunk) = self.0.front_mut() {
            // As a socket does, this lets the thread's other connections run.
            tokio::task::coop::consume_budget().await;
            let count = space.len().min(chunk.end - chunk.start);
            space[..count].copy_from_slice(&chunk.bytes[chunk.start..][..count]);
            chunk.start += count;
            if chunk.start == chunk.end {
                self.0.pop_front();
            }
            if count > 0 {
                return Ok(count);
            }
        }
        stream.read(space).await
    }

    /// The last chunk, which has space left. `None` at the limit of the connection or of the server.
    fn unfilled(&mut self, budget: &Arc<Budget>) -> Option<&mut Chunk> {
        if self.0.back().is_none_or(|last| last.end == CHUNK_BYTES) {
            if self.0.len() == READ_AHEAD_BYTES_MAX / CHUNK_BYTES
                || budget.pressure() == Pressure::High
            {
                return None;
            }
            let mut charge = budget.charge();
            charge.set(CHUNK_BYTES);
            self.0.push_back(Chunk {
                bytes: vec![0; CHUNK_BYTES].into(),
                start: 0,
                end: 0,
                _charge: charge,
            });
        }
        self.0.back_mut()
    }
}

impl<X: DynExecutor + ?Sized, P: Protocol<X>> Connection<'_, X, P> {
    /// As [`drain`](Self::drain), and reads ahead meanwhile.
    #[cold]
    pub(super) async fn drain_reading_ahead(&mut self) -> Result<(), ConnectionEnd> {
        loop {
            if let Ok(drained) = timeout(STALL_TIME, self.drain()).await {
                return drained;
            }
            self.read_until_writable().await?;
        }
    }

    /// Completes when a read returns the end of the input or an error. It stays pending once the read-ahead buffer is full.
    /// Cancelling it loses nothing.
    pub(super) async fn read_ahead_to_end(&mut self) {
        // The chunk is allocated only when the socket is readable, so that an idle connection uses no read-ahead memory.
        while self.session.may_read_ahead()
            && self.stream.socket().readable().await.is_ok()
            && let Some(chunk) = self.ahead.unfilled(&self.context.budget)
        {
            match self.stream.read(&mut chunk.bytes[chunk.end..]).await {
                Ok(0) | Err(_) => return,
                Ok(count) => chunk.end += count,
            }
        }
        std::future::pending().await
    }

    async fn read_until_writable(&mut self) -> Result<(), ConnectionEnd> {
        let time_limit = self.context.time_limit;
        let has_reservation = self.reservation.bytes() > 0;
        while let Some(chunk) = self.ahead.unfilled(&self.context.budget) {
            let read = read_unless_writable(&mut self.stream, &mut chunk.bytes[chunk.end..]);
            let read = tokio::select! {
                biased;
                read = timeout(time_limit, read) => read,
                () = stall_limit(&self.context.budget, has_reservation) => return Err(ConnectionEnd::Stalled),
            };
            match read {
                Ok(Some(count)) => chunk.end += count,
                Ok(None) => return Ok(()),
                Err(_) => return Err(ConnectionEnd::WriteTimeout),
            }
        }
        match timeout(FULL_TIME.min(time_limit), self.stream.socket().writable()).await {
            Ok(writable) => Ok(writable?),
            Err(_) => Err(self.refuse_pipeline().await),
        }
    }

    /// Discards the rest of the pipeline, so that the peer gets to read the error.
    async fn refuse_pipeline(&mut self) -> ConnectionEnd {
        let bytes = std::mem::take(&mut self.ahead).0.len() * CHUNK_BYTES;
        let text = format!(
            "the pipeline was executed only in part: {bytes} bytes of commands waited for the client to read replies. \
             Allowed are {READ_AHEAD_BYTES_MAX}, or fewer if other clients use that memory. Send shorter pipelines"
        );
        P::write_error(&text, &mut self.output);
        let mut space = vec![0; CHUNK_BYTES];
        let discard = async {
            while read_unless_writable(&mut self.stream, &mut space)
                .await
                .is_some()
            {}
        };
        // A peer that never reads is disconnected.
        let _ = timeout(self.context.time_limit, discard).await;
        ConnectionEnd::ClosedWithReason(CloseReason::Exhausted)
    }
}

/// Reads at least one byte. `None` as soon as the socket is writable.
async fn read_unless_writable(
    stream: &mut SecureStream<TcpStream>,
    space: &mut [u8],
) -> Option<usize> {
    poll_fn(|context| {
        if stream.socket().poll_write_ready(context).is_ready() {
            return Poll::Ready(None);
        }
        let mut space = ReadBuf::new(space);
        // After the end of the input the peer may still read. The next write reports a socket that has failed.
        let _ = Pin::new(&mut *stream).poll_read(context, &mut space);
        match space.filled().len() {
            0 => Poll::Pending,
            count => Poll::Ready(Some(count)),
        }
    })
    .await
}
