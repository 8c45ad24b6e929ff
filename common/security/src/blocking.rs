//! A blocking connection that is plain or TLS, for programs without a runtime.

use std::io::{self, Read, Write};
use std::net::TcpStream;

use tokio::io::ReadBuf;

use crate::credentials::{Credentials, advised};
use crate::tls::TlsSession;

/// Most bytes that are read at once: one full TLS record.
const READ_BYTES: usize = 16 << 10;

/// A socket, and its TLS session if it has one.
#[derive(Debug)]
pub struct BlockingStream {
    socket: TcpStream,
    session: Option<Box<TlsSession>>,
}

impl BlockingStream {
    /// Does the TLS handshake over a connected socket, if there is to be one. `address` is `host:port`.
    ///
    /// # Errors
    /// As [`Credentials::connect`].
    pub fn connect(
        socket: TcpStream,
        address: &str,
        credentials: &Credentials,
    ) -> io::Result<Self> {
        let session = credentials.session(address)?.map(Box::new);
        let mut stream = Self { socket, session };
        stream.handshake().map_err(advised)?;
        Ok(stream)
    }

    fn handshake(&mut self) -> io::Result<()> {
        self.flush()?;
        while let Some(session) = &mut self.session
            && session.is_handshaking()
        {
            if receive(&mut self.socket, session, &mut ReadBuf::new(&mut []))? == 0 {
                let reason = "it closes the connection during the TLS handshake";
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, reason));
            }
            self.flush()?;
        }
        Ok(())
    }
}

/// Reads from the socket once. Returns the number of sealed bytes.
fn receive(
    socket: &mut TcpStream,
    session: &mut TlsSession,
    plain: &mut ReadBuf<'_>,
) -> io::Result<usize> {
    let mut sealed = [0; READ_BYTES];
    let bytes = uninterrupted(|| socket.read(&mut sealed))?;
    session.receive(&sealed[..bytes], plain)?;
    Ok(bytes)
}

/// Linux does not restart a call on a socket with a timeout, even after Ctrl-Z and `fg`.
fn uninterrupted<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

impl Read for BlockingStream {
    fn read(&mut self, plain: &mut [u8]) -> io::Result<usize> {
        let Some(session) = &mut self.session else {
            return uninterrupted(|| self.socket.read(plain));
        };
        let mut plain = ReadBuf::new(plain);
        while !session.take(&mut plain)? && plain.filled().is_empty() && plain.remaining() > 0 {
            receive(&mut self.socket, session, &mut plain)?;
            if !plain.filled().is_empty() {
                break;
            }
        }
        Ok(plain.filled().len())
    }
}

impl Write for BlockingStream {
    fn write(&mut self, plain: &[u8]) -> io::Result<usize> {
        let Some(session) = &mut self.session else {
            return self.socket.write(plain);
        };
        let taken = session.seal(plain)?;
        self.flush()?;
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        if let Some(session) = &mut self.session {
            while session.has_unsent() {
                uninterrupted(|| session.send(&mut self.socket))?;
            }
        }
        Ok(())
    }
}
