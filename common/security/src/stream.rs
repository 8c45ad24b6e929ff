//! A connection that is plain or TLS, for programs that read and write plain bytes.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::tls::TlsSession;

/// A full TLS record.
const RECORD_BYTES: usize = PLAIN_BYTES + 22;
const PLAIN_BYTES: usize = 16 << 10;
/// Most bytes that are read at once. Single records would cost more system calls, and rustls would grow its buffer for each.
const READ_BYTES: usize = 4 * RECORD_BYTES;

/// A socket, and its TLS session if it has one. A plain stream does nothing but call its socket.
///
/// A sealed stream that has taken bytes may still hold them: flush it, or read from it. Both send what waits.
#[derive(Debug)]
pub struct SecureStream<S> {
    socket: S,
    session: Option<Box<TlsSession>>,
}

impl<S> SecureStream<S> {
    /// A stream without TLS.
    pub fn plain(socket: S) -> Self {
        let session = None;
        Self { socket, session }
    }

    pub(crate) fn sealed(socket: S, session: TlsSession) -> Self {
        let session = Some(Box::new(session));
        Self { socket, session }
    }

    /// The socket. Only sealed bytes may be read from it or written to it.
    pub fn socket(&self) -> &S {
        &self.socket
    }

    pub(crate) fn into_socket(self) -> S {
        self.socket
    }

    /// Whether taken bytes wait to be sent.
    #[inline]
    pub fn has_unsent(&self) -> bool {
        let session = self.session.as_ref();
        session.is_some_and(|session| session.has_unsent())
    }

    /// Bytes of memory that TLS takes; 0 for a plain stream.
    #[inline]
    pub fn held_bytes(&self) -> usize {
        let session = self.session.as_ref();
        session.map_or(0, |session| session.held_bytes())
    }

    /// On a server: the host name that the client has sent in its TLS handshake.
    pub fn requested_name(&self) -> Option<&str> {
        self.session.as_ref()?.requested_name()
    }

    /// Whether the peer has shown a certificate.
    pub(crate) fn has_certificate(&self) -> bool {
        let session = self.session.as_ref();
        session.is_some_and(|session| session.has_certificate())
    }
}

impl SecureStream<TcpStream> {
    /// Writes as many bytes as the socket takes at once.
    ///
    /// # Errors
    /// `WouldBlock` if it takes none; errors of the connection.
    #[inline]
    pub fn try_write(&mut self, plain: &[u8]) -> io::Result<usize> {
        match self.session {
            None => self.socket.try_write(plain),
            Some(_) => self.try_write_sealed(plain),
        }
    }

    fn try_write_sealed(&mut self, plain: &[u8]) -> io::Result<usize> {
        // The caller waits for the socket later, so nothing is to be woken now.
        let context = &mut Context::from_waker(Waker::noop());
        let mut written = 0;
        while written < plain.len() {
            match Pin::new(&mut *self).poll_write(context, &plain[written..]) {
                Poll::Ready(Ok(0)) => break,
                Poll::Ready(bytes) => written += bytes?,
                Poll::Pending if written == 0 => return Err(io::ErrorKind::WouldBlock.into()),
                Poll::Pending => break,
            }
        }
        Ok(written)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> SecureStream<S> {
    /// Does the TLS handshake, if there is to be one.
    pub(crate) async fn handshake(&mut self) -> io::Result<()> {
        poll_fn(|context| self.poll_handshake(context)).await
    }

    fn poll_handshake(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(session) = &mut self.session else {
            return Poll::Ready(Ok(()));
        };
        loop {
            ready!(poll_send(&mut self.socket, session, context))?;
            if !session.is_handshaking() {
                return Poll::Ready(Ok(()));
            }
            let mut nothing = ReadBuf::new(&mut []);
            if ready!(poll_receive(
                &mut self.socket,
                session,
                context,
                &mut nothing
            ))? == 0
            {
                let reason = "it closes the connection during the TLS handshake";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::UnexpectedEof, reason)));
            }
        }
    }
}

/// Sends the sealed bytes that wait.
fn poll_send<S: AsyncWrite + Unpin>(
    socket: &mut S,
    session: &mut TlsSession,
    context: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    while session.has_unsent() {
        match session.send(&mut PollWriter { socket, context }) {
            Ok(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Poll::Pending,
            Err(error) => return Poll::Ready(Err(error)),
        }
    }
    Poll::Ready(Ok(()))
}

/// Reads from the socket once. Returns the number of sealed bytes.
fn poll_receive<S: AsyncRead + AsyncWrite + Unpin>(
    socket: &mut S,
    session: &mut TlsSession,
    context: &mut Context<'_>,
    plain: &mut ReadBuf<'_>,
) -> Poll<io::Result<usize>> {
    let mut space = [const { MaybeUninit::uninit() }; READ_BYTES];
    // Bytes that do not fit into `plain` would have to be copied.
    let records = (plain.remaining() / PLAIN_BYTES).clamp(1, READ_BYTES / RECORD_BYTES);
    let mut sealed = ReadBuf::uninit(&mut space[..records * RECORD_BYTES]);
    ready!(Pin::new(&mut *socket).poll_read(context, &mut sealed))?;
    let received = session.receive(sealed.filled(), plain);
    if received.is_err() {
        // The peer is told why. If that fails, the first error still says more.
        let _ = poll_send(socket, session, context);
    }
    Poll::Ready(received.map(|()| sealed.filled().len()))
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for SecureStream<S> {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        plain: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { socket, session } = self.get_mut();
        let Some(session) = session else {
            return Pin::new(socket).poll_read(context, plain);
        };
        let before = plain.filled().len();
        loop {
            let is_over = session.take(plain)?;
            if is_over || plain.filled().len() > before || plain.remaining() == 0 {
                return Poll::Ready(Ok(()));
            }
            // Answers of TLS itself, and bytes that the socket did not take.
            if let Poll::Ready(sent) = poll_send(socket, session, context) {
                sent?;
            }
            ready!(poll_receive(socket, session, context, plain))?;
            if plain.filled().len() > before {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for SecureStream<S> {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        plain: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Self { socket, session } = self.get_mut();
        let Some(session) = session else {
            return Pin::new(socket).poll_write(context, plain);
        };
        ready!(poll_send(socket, session, context))?;
        let taken = session.seal(plain)?;
        if let Poll::Ready(sent) = poll_send(socket, session, context) {
            sent?;
        }
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { socket, session } = self.get_mut();
        if let Some(session) = session {
            ready!(poll_send(socket, session, context))?;
        }
        Pin::new(socket).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { socket, session } = self.get_mut();
        if let Some(session) = session {
            session.close();
            ready!(poll_send(socket, session, context))?;
        }
        Pin::new(socket).poll_shutdown(context)
    }
}

/// Lets rustls write to an asynchronous socket.
struct PollWriter<'a, 'c, S> {
    socket: &'a mut S,
    context: &'a mut Context<'c>,
}

impl<S: AsyncWrite + Unpin> io::Write for PollWriter<'_, '_, S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        blocking(Pin::new(&mut *self.socket).poll_write(self.context, bytes))
    }

    fn write_vectored(&mut self, parts: &[io::IoSlice<'_>]) -> io::Result<usize> {
        blocking(Pin::new(&mut *self.socket).poll_write_vectored(self.context, parts))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn blocking(polled: Poll<io::Result<usize>>) -> io::Result<usize> {
    match polled {
        Poll::Ready(written) => written,
        Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
    }
}
