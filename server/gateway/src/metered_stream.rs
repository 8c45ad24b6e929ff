//! A stream that reports each read, so that the server can size its socket's receive buffer.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use batchkv_security::SecureStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Gets a connection's socket and the bytes of each read.
pub type ReadMeter = Box<dyn FnMut(&TcpStream, usize) + Send>;

pub(crate) struct MeteredStream {
    pub(crate) stream: SecureStream<TcpStream>,
    pub(crate) meter: ReadMeter,
}

impl AsyncRead for MeteredStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, meter } = self.get_mut();
        let before = room.filled().len();
        ready!(Pin::new(&mut *stream).poll_read(context, room))?;
        meter(stream.socket(), room.filled().len() - before);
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
