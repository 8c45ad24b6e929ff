//! A stream that reports each read, so that the server can size its socket's receive buffer.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use batchkv_security::SecureStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Gets a connection's socket and the bytes of each read, just before the next read.
pub type ReadMeter = Box<dyn FnMut(&TcpStream, usize) + Send>;

pub(crate) struct MeteredStream {
    pub(crate) stream: SecureStream<TcpStream>,
    meter: ReadMeter,
    /// Until the meter has got them.
    last_read_bytes: Option<usize>,
}

impl MeteredStream {
    pub(crate) fn new(stream: SecureStream<TcpStream>, meter: ReadMeter) -> Self {
        Self {
            stream,
            meter,
            last_read_bytes: None,
        }
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if let Some(bytes) = this.last_read_bytes.take() {
            (this.meter)(this.stream.socket(), bytes);
        }
        let before = room.filled().len();
        ready!(Pin::new(&mut this.stream).poll_read(context, room))?;
        this.last_read_bytes = Some(room.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MeteredStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
