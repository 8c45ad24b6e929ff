//! A stream that reports each read, so that the server can size its socket's receive buffer.
//!
//! It also keeps hyper's buffers small, which never shrink: it reads in pieces, and takes a long response without a copy.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use batchkv_security::SecureStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

const QUIET_TIME: Duration = Duration::from_secs(2);
/// hyper doubles its buffer whenever a read fills it.
const READ_BYTES_MAX: usize = (16 << 10) - 1;
/// Parts of a response are joined up to this length, so that they share a packet.
const JOINED_BYTES_MAX: usize = 32 << 10;

/// Gets a connection's socket and the bytes of each read, just before the next read. After 2 s without input it gets 0 bytes.
pub type ReadMeter = Box<dyn FnMut(&TcpStream, usize) + Send>;

/// A stream that hyper shares with a [`DepartureWatch`](crate::departure::DepartureWatch).
/// One thread uses both, so the lock is always free.
#[derive(Clone)]
pub(crate) struct SharedStream(Arc<Mutex<SecureStream<TcpStream>>>);

impl SharedStream {
    pub(crate) fn lock(&self) -> MutexGuard<'_, SecureStream<TcpStream>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) struct MeteredStream {
    pub(crate) stream: SharedStream,
    meter: ReadMeter,
    sent_bytes: Arc<AtomicU64>,
    /// Until the meter has got them.
    last_read_bytes: Option<usize>,
    /// Runs from the last read. `None` once the meter knows that the connection is quiet.
    quiet: Option<Pin<Box<Sleep>>>,
}

impl MeteredStream {
    /// `sent_bytes` counts the bytes that the socket takes.
    pub(crate) fn new(
        stream: SecureStream<TcpStream>,
        meter: ReadMeter,
        sent_bytes: Arc<AtomicU64>,
    ) -> Self {
        Self {
            stream: SharedStream(Arc::new(Mutex::new(stream))),
            meter,
            sent_bytes,
            last_read_bytes: None,
            quiet: None,
        }
    }

    fn note_read(&mut self, bytes: usize) {
        self.last_read_bytes = Some(bytes);
        match &mut self.quiet {
            Some(quiet) => quiet.as_mut().reset(Instant::now() + QUIET_TIME),
            None => self.quiet = Some(Box::pin(sleep(QUIET_TIME))),
        }
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        read_buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if let Some(bytes) = this.last_read_bytes.take() {
            (this.meter)(this.stream.lock().socket(), bytes);
        }
        let mut piece = ReadBuf::new(
            read_buffer.initialize_unfilled_to(read_buffer.remaining().min(READ_BYTES_MAX)),
        );
        let read = Pin::new(&mut *this.stream.lock()).poll_read(context, &mut piece);
        let bytes = piece.filled().len();
        read_buffer.advance(bytes);
        if read.is_ready() {
            this.note_read(bytes);
        } else if let Some(quiet) = &mut this.quiet
            && quiet.as_mut().poll(context).is_ready()
        {
            this.quiet = None;
            (this.meter)(this.stream.lock().socket(), 0);
        }
        read
    }
}

impl AsyncWrite for MeteredStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut *self.stream.lock()).poll_write(context, bytes);
        if let Poll::Ready(Ok(bytes)) = written {
            self.sent_bytes.fetch_add(bytes as u64, Relaxed);
        }
        written
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        let joined_bytes = bytes.min(JOINED_BYTES_MAX);
        if let Some(first) = parts.first().filter(|first| first.len() >= joined_bytes) {
            return self.poll_write(context, first);
        }
        let mut joined = Vec::with_capacity(joined_bytes);
        for part in parts {
            joined.extend_from_slice(&part[..part.len().min(joined_bytes - joined.len())]);
        }
        self.poll_write(context, &joined)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.lock()).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.lock()).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt as _, copy, sink};
    use tokio::net::TcpListener;
    use tokio::sync::mpsc;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn the_meter_gets_each_read_and_then_the_silence() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut peer = TcpStream::connect(address).await.unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        let (sender, mut reads) = mpsc::unbounded_channel();
        let meter: ReadMeter = Box::new(move |_, bytes| sender.send(bytes).unwrap());
        let mut stream = MeteredStream::new(SecureStream::plain(socket), meter, Arc::default());
        tokio::spawn(async move { copy(&mut stream, &mut sink()).await });
        peer.write_all(b"apple").await.unwrap();
        for bytes in [5, 0] {
            let read = timeout(Duration::from_secs(60), reads.recv()).await;
            assert_eq!(read, Ok(Some(bytes)));
        }
    }
}
