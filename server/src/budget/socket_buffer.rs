//! Sizes the kernel's receive buffer of each connection, and so the window that its peer may fill.
//!
//! A peer that stops reading leaves that buffer full, so the buffers of all connections share a pool. A buffer begins small, and
//! doubles while its connection receives in bulk. Apart from the first few, other connections take nothing from the pool.
//!
//! A buffer never shrinks. Its peer may send as much as it was once offered, and a dropped segment waits 200 ms for a timer.
//! The kernel's own tuning would break the bound: it begins with 128 KiB, which a peer fills before it is seen to stall.
//!
//! All sizes are those that a program asks for. The kernel uses up to twice as much memory.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use batchkv_protocol::limits::{REQUEST_FRAME_BYTES, SOCKET_RECEIVE_BYTES};
use nix::sys::socket::{setsockopt, sockopt::SetUsize};
use nix::{libc, setsockopt_impl};
use socket2::SockRef;

/// The size that every connection has. The pool has the bytes beyond it.
const BYTES_MIN: usize = REQUEST_FRAME_BYTES;
const POOL_BYTES: usize = 13 << 20;
/// A connection takes at most this share of what the others have left. So later ones get gradually less.
const POOL_SHARE: usize = 48;
/// While less of the pool is taken, a connection gets the full size at once. That is enough for 16.
const FULL_AT_ONCE_BYTES_MAX: usize = 16 * (SOCKET_RECEIVE_BYTES - BYTES_MIN);
/// Where windows cannot grow beyond 64 KiB, so many connections begin with the full size.
const UNSCALED_FULL_CONNECTIONS_MAX: u64 = 48;
/// Shorter reads do not count as bulk: their peer does not wait for the window.
const BULK_READ_BYTES_MIN: usize = 4 << 10;
/// A buffer's size is reviewed when it has received this many times its size in bulk.
const REVIEW_FILLS: usize = 4;

// No library has these two options. nix's macro calls `setsockopt` in an `unsafe` block.
// SAFETY: both options take an `int`, which is what `SetUsize` passes.
#[derive(Clone)]
struct BufferLocks;
setsockopt_impl!(
    BufferLocks,
    libc::SOL_SOCKET,
    libc::SO_BUF_LOCK,
    usize,
    SetUsize
);

#[derive(Clone)]
struct WindowClamp;
setsockopt_impl!(
    WindowClamp,
    libc::IPPROTO_TCP,
    libc::TCP_WINDOW_CLAMP,
    usize,
    SetUsize
);

/// Makes a listener's sockets begin small. That must precede their handshake: a peer may send as much as it was once offered.
///
/// # Errors
/// Before Linux 5.15, which needs [`prepare_unscaled_listener`] instead.
pub(crate) fn prepare_listener(listener: &impl AsFd) -> io::Result<()> {
    SockRef::from(listener).set_recv_buffer_size(BYTES_MIN)?;
    // With a small size that is locked, the handshake agrees on no window scaling. No window could then exceed 64 KiB.
    Ok(setsockopt(listener, BufferLocks, &0)?)
}

/// Sets the size of a listener's next sockets, given `connections` open ones.
pub(crate) fn prepare_unscaled_listener(listener: &impl AsFd, connections: u64) -> io::Result<()> {
    let is_early = connections < UNSCALED_FULL_CONNECTIONS_MAX;
    SockRef::from(listener).set_recv_buffer_size(if is_early {
        SOCKET_RECEIVE_BYTES
    } else {
        BYTES_MIN
    })
}

/// The bytes that all receive buffers have beyond [`BYTES_MIN`].
#[derive(Debug, Default)]
pub(crate) struct SocketBufferPool(AtomicUsize);

impl SocketBufferPool {
    fn free_bytes(&self) -> usize {
        POOL_BYTES.saturating_sub(self.0.load(Relaxed))
    }

    /// The next size of a busy connection's buffer, which has `bytes`.
    fn next_bytes(&self, bytes: usize) -> usize {
        let share = BYTES_MIN + (self.free_bytes() + bytes - BYTES_MIN) / POOL_SHARE;
        share.clamp(bytes, 2 * bytes).min(SOCKET_RECEIVE_BYTES)
    }
}

/// One connection's part of the pool, which it returns when it is dropped.
#[derive(Debug)]
pub(crate) struct SocketBuffer {
    pool: Arc<SocketBufferPool>,
    bytes: usize,
    /// Received since the size was last reviewed.
    bulk_bytes: usize,
}

impl SocketBuffer {
    /// Locks the size of a new socket's buffer, so that the kernel does not enlarge it.
    pub(crate) fn new(pool: Arc<SocketBufferPool>, socket: &impl AsFd) -> Self {
        let mut buffer = Self {
            pool,
            bytes: BYTES_MIN,
            bulk_bytes: 0,
        };
        let bytes = if buffer.pool.0.load(Relaxed) < FULL_AT_ONCE_BYTES_MAX {
            SOCKET_RECEIVE_BYTES
        } else {
            SockRef::from(socket)
                .recv_buffer_size()
                .map_or(0, |doubled| doubled / 2)
        };
        buffer.resize(socket, bytes.clamp(BYTES_MIN, SOCKET_RECEIVE_BYTES));
        buffer
    }

    /// Counts a read of `bytes`.
    #[inline]
    pub(crate) fn received(&mut self, socket: &impl AsFd, bytes: usize) {
        if bytes < BULK_READ_BYTES_MIN {
            return;
        }
        self.bulk_bytes += bytes;
        if self.bulk_bytes < REVIEW_FILLS * self.bytes {
            return;
        }
        self.bulk_bytes = 0;
        let next = self.pool.next_bytes(self.bytes);
        if next > self.bytes {
            self.resize(socket, next);
        }
    }

    fn resize(&mut self, socket: &impl AsFd, bytes: usize) {
        self.pool.0.fetch_add(bytes - self.bytes, Relaxed);
        self.bytes = bytes;
        let resized = SockRef::from(socket).set_recv_buffer_size(bytes);
        // The kernel derives the largest window from the buffer only during the handshake.
        if let Err(error) =
            resized.and_then(|()| Ok(setsockopt(socket, WindowClamp, &(2 * bytes))?))
        {
            tracing::debug!("a socket's receive buffer was not resized: {error}");
        }
    }
}

impl Drop for SocketBuffer {
    fn drop(&mut self) {
        self.pool.0.fetch_sub(self.bytes - BYTES_MIN, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// The server's socket of a connection, and its peer.
    fn late_socket() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let _old_kernel = prepare_listener(&listener);
        let peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (listener.accept().unwrap().0, peer)
    }

    /// The buffers of so many connections that take turns with reads of `read_bytes`.
    fn work(
        pool: &Arc<SocketBufferPool>,
        socket: &TcpStream,
        count: usize,
        read_bytes: usize,
    ) -> Vec<SocketBuffer> {
        let new = |_| {
            SockRef::from(socket)
                .set_recv_buffer_size(BYTES_MIN)
                .unwrap();
            SocketBuffer::new(Arc::clone(pool), socket)
        };
        let mut buffers: Vec<_> = (0..count).map(new).collect();
        for read in 0..100 * count {
            buffers[read % count].received(socket, read_bytes);
        }
        buffers
    }

    #[test]
    fn connections_that_receive_in_bulk_share_the_pool() {
        let (socket, _peer) = late_socket();
        let pool = Arc::default();
        let with_short_requests = work(&pool, &socket, 1000, BULK_READ_BYTES_MIN - 1);
        for (count, kib_min) in [(4, 192), (68, 64), (132, 48), (1000, 16)] {
            let buffers = work(&pool, &socket, count, 32 << 10);
            assert!(
                buffers.iter().all(|it| it.bytes >> 10 >= kib_min),
                "{count}"
            );
            assert!(buffers.iter().map(|it| it.bytes - BYTES_MIN).sum::<usize>() <= POOL_BYTES);
        }
        drop(with_short_requests);
        assert_eq!(pool.free_bytes(), POOL_BYTES);
    }

    #[test]
    fn connections_that_came_first_leave_memory_for_later_ones() {
        let (socket, _peer) = late_socket();
        let pool = Arc::default();
        let buffers: Vec<_> = (0..150)
            .flat_map(|_| work(&pool, &socket, 1, 32 << 10))
            .collect();
        for (place, kib_min) in [(20, 192), (50, 120), (100, 50), (149, 28)] {
            assert!(
                buffers[place].bytes >> 10 >= kib_min,
                "{:?}",
                buffers[place]
            );
        }
    }
}
