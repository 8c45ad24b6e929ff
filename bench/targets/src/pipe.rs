//! The way between the driver and its relay: two buffers that both share.
//!
//! The relay has no task. It runs inside the driver's reads, so no operation waits for the scheduler on its way to the socket.
//!
//! 1. The driver tries to read after each write, and until a read is pending. So the relay needs no waker for the buffers.
//! 2. The relay runs only when the driver has all earlier answers, and a write waits for the frames before it. So no buffer grows.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use batchkv_protocol::{ReceiveBuffer, SendBuffer};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(crate) type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

#[derive(Debug, Default)]
pub(crate) struct PipeBuffers {
    pub(crate) requests: ReceiveBuffer,
    pub(crate) answers: SendBuffer,
    /// The number of the member that has given the latest answers.
    pub(crate) member: Option<u16>,
}

impl PipeBuffers {
    fn takes_requests(&self) -> bool {
        matches!(self.requests.body(), Ok(None))
    }
}

/// The relay's end of a pipe. Nobody ever waits for its lock, which only lets the pipe move between threads.
#[derive(Debug, Default, Clone)]
pub(crate) struct DriverLink(Arc<Mutex<PipeBuffers>>);

impl DriverLink {
    pub(crate) fn lock(&self) -> MutexGuard<'_, PipeBuffers> {
        self.0.lock().expect("a panic of the relay ends its pipe")
    }
}

/// Tells the driver which member a relay uses.
#[derive(Debug, Clone)]
pub struct MemberInUse(DriverLink);

impl MemberInUse {
    /// The member's number; `None` if the store has no members.
    #[must_use]
    pub fn number(&self) -> Option<u16> {
        self.0.lock().member
    }
}

/// The driver's end of a pipe. Dropping it ends the relay, and closes the connections to the store.
pub(crate) struct Pipe {
    buffers: DriverLink,
    /// `None` after its end.
    relay: Option<BoxFuture<()>>,
    waiting_writer: Option<Waker>,
}

impl Pipe {
    pub(crate) fn new(relay: impl FnOnce(DriverLink) -> BoxFuture<()>) -> Self {
        let buffers = DriverLink::default();
        Self {
            relay: Some(relay(buffers.clone())),
            buffers,
            waiting_writer: None,
        }
    }

    pub(crate) fn member_in_use(&self) -> MemberInUse {
        MemberInUse(self.buffers.clone())
    }
}

impl AsyncRead for Pipe {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let pipe = self.get_mut();
        let has_answers = !pipe.buffers.lock().answers.is_empty();
        if !has_answers
            && let Some(relay) = &mut pipe.relay
            && relay.as_mut().poll(context).is_ready()
        {
            pipe.relay = None;
        }
        let has_ended = pipe.relay.is_none();
        let mut buffers = pipe.buffers.lock();
        if let Some(writer) = pipe
            .waiting_writer
            .take_if(|_| has_ended || buffers.takes_requests())
        {
            writer.wake();
        }
        let answers = buffers.answers.pending();
        if answers.is_empty() && !has_ended {
            return Poll::Pending;
        }
        let count = answers.len().min(buffer.remaining());
        buffer.put_slice(&answers[..count]);
        buffers.answers.sent(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let pipe = self.get_mut();
        // An error here would keep the writer from reading the relay's reason.
        if pipe.relay.is_none() {
            return Poll::Ready(Ok(bytes.len()));
        }
        let mut buffers = pipe.buffers.lock();
        if !buffers.takes_requests() {
            pipe.waiting_writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let mut rest = bytes;
        while !rest.is_empty() {
            buffers.requests.fill_from(&mut rest);
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.relay = None;
        Poll::Ready(Ok(()))
    }
}
