//! The bytes of a connection: a socket, or a pipe to a server in the same process.

use std::io;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll};

use batchkv_security::SecureStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::net::system::{self, TcpStream};

pub(crate) enum Transport {
    Socket(SecureStream<TcpStream>),
    /// The mutex is never locked. It keeps the public types that hold a transport `Sync`.
    Pipe(Mutex<Box<dyn ByteStream>>),
}

pub(crate) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

impl Transport {
    pub(crate) fn pipe(pipe: impl ByteStream + 'static) -> Self {
        Self::Pipe(Mutex::new(Box::new(pipe)))
    }

    /// Keeps undelivered requests from arriving late, after their callers have moved on.
    pub(crate) fn discard_at_close(&self) {
        if let Self::Socket(stream) = self {
            let _failed_socket_sends_nothing = system::discard_at_close(stream.socket());
        }
    }
}

fn pinned(pipe: &mut Mutex<Box<dyn ByteStream>>) -> Pin<&mut Box<dyn ByteStream>> {
    Pin::new(pipe.get_mut().unwrap_or_else(PoisonError::into_inner))
}

impl AsyncRead for Transport {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        read_buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Socket(socket) => Pin::new(socket).poll_read(cx, read_buffer),
            Self::Pipe(pipe) => pinned(pipe).poll_read(cx, read_buffer),
        }
    }
}

impl AsyncWrite for Transport {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Socket(socket) => Pin::new(socket).poll_write(cx, bytes),
            Self::Pipe(pipe) => pinned(pipe).poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Socket(socket) => Pin::new(socket).poll_flush(cx),
            Self::Pipe(pipe) => pinned(pipe).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Socket(socket) => Pin::new(socket).poll_shutdown(cx),
            Self::Pipe(pipe) => pinned(pipe).poll_shutdown(cx),
        }
    }
}
