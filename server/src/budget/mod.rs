//! Bounds on the memory of all connections together.
//!
//! A peer that stops reading occupies memory: its input, the answers of one step, its TLS session, and the
//! socket's buffers in both directions. The more peers are stalled, the less is answered at once.
//! `socket_buffer.rs` bounds the sockets' receive buffers. Their send buffers keep their size: with 16 KiB, each write to a slow
//! reader waits 40 ms.
//!
//! | buffer | size |
//! |---|---|
//! | socket, to send | 256 KiB, of which 16 KiB unsent |
//! | socket, to receive | 16 to 192 KiB, by its use |
//! | input | 32 KiB per connection; about 128 KiB while at most 64 are open, and 256 KiB for Redis clients while memory is plentiful |
//! | engine chunk of 64 operations | about 12 KiB per thread |
//! | answers | up to 512 KiB per thread; with short values only 288 KiB of them become resident |
//!
//! Long requests and answers wait for `reservations` of memory. A connection is closed only if its other memory grows beyond the budget.
//!
//! Several limits bound a server's buffers. They are independent, so they add up.
//!
//! | buffers | limit | defined in |
//! |---|---|---|
//! | connections of all protocols | one shared budget | this file |
//! | receive buffers of clients' sockets | 16 KiB each, and a pool of 13 MiB | `server/src/budget/socket_buffer.rs` |
//! | commands that Redis connections read ahead | half of that budget | `server/src/net/connection/read_ahead.rs` |
//! | long requests and answers | half of that budget, and five eighths for medium ones | `server/src/budget/reservations.rs` |
//! | short ones of an HTTP or gRPC connection | a quarter of that budget; 256 KiB once it is nearly used up | this file |
//! | values that a member awaits from leaders | 2,048, and fewer long ones | `server/src/dispatch/value_budget.rs` |

pub(crate) mod answer_limit;
pub(crate) mod buffers;
pub(crate) mod connection_limit;
pub(crate) mod reservations;
#[cfg(feature = "dispatch")]
pub(crate) mod shared_reservation;
pub(crate) mod socket_buffer;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use batchkv_protocol::limits::{FRAME_BYTES, REQUEST_FRAME_BYTES};
use tokio::sync::Notify;

use crate::budget::reservations::ReservationQueues;
use crate::budget::socket_buffer::SocketBufferPool;

/// With more stalled peers than the first number, answers are sent frame by frame; with more than the second, in small
/// frames. Counting the bytes of all buffers instead would halve the throughput of a thousand healthy connections.
const STALLED_PEERS_MAX: [usize; 2] = [32, 128];
/// Bytes of answers that are written at once while few peers are stalled. One frame per write costs a tenth of the throughput.
const ANSWER_BYTES: usize = 2 * FRAME_BYTES;
/// Bytes of answers that a [large step](Budget::allows_large_steps) writes at once: a socket's capacity.
const LARGE_STEP_ANSWER_BYTES: usize = 4 * FRAME_BYTES;
/// A thread frees an empty buffer for answers above this capacity. The last frame of a write may double the buffer.
pub(crate) const ANSWER_BUFFER_BYTES_MAX: usize = 2 * LARGE_STEP_ANSWER_BYTES;

/// The most open connections and stalled peers that allow large steps. These bounds keep the memory of a thousand stalled peers low.
const LARGE_STEP_CONNECTIONS_MAX: usize = 64;
const LARGE_STEP_STALLED_PEERS_MAX: usize = 4;

/// The most memory that an empty input buffer keeps: while a quarter of the budget is in use, while half is, and beyond that.
pub(crate) const KEPT_BYTES_MAX: [usize; 3] = [4 * FRAME_BYTES, 2 * REQUEST_FRAME_BYTES, 4 << 10];

/// Pending groups may take one part in this many of all bytes.
const PENDING_SHARE: u64 = 4;
/// Beside a limit for records they take at most one part in this many of it, or the second number if that is more.
const RECORDS_SHARE: u64 = 16;
const PENDING_BYTES_MIN: u64 = 12 << 20;
/// Input that is read ahead may take one part in this many of all bytes. Long pipelines thus leave memory for all other connections.
const READ_AHEAD_SHARE: u64 = 2;
/// Connections that are being closed may exceed the budget by this much, unless they are small.
const LINGERING_BYTES_MAX: u64 = 4 << 20;

/// The bytes that connections occupy, their upper bound, and the number of stalled peers.
#[derive(Debug)]
pub struct Budget {
    bytes_max: u64,
    pending_bytes_max: u64,
    /// Whether the engine keeps its records in files, so that a get may wait for the disk.
    has_engine_files: bool,
    bytes: AtomicU64,
    /// Bytes of pending groups and their answers, which are part of `bytes`.
    pending_bytes: AtomicU64,
    /// The part of `pending_bytes` that does not count against their bound.
    exempt_bytes: AtomicU64,
    /// Bytes of input that was read ahead, which are part of `bytes`.
    read_ahead_bytes: AtomicU64,
    /// Wakes connections that wait until pending groups of others are answered.
    finished: Notify,
    /// Open connections of batchkv's and Redis' protocols.
    connections: AtomicUsize,
    stalled_peers: AtomicUsize,
    reservations: ReservationQueues,
    /// Permits for the fixed buffers of HTTP and gRPC connections: three quarters of the budget.
    #[cfg(feature = "gateway")]
    pub(crate) gateway_connections: tokio::sync::Semaphore,
    pub(crate) socket_buffers: Arc<SocketBufferPool>,
}

/// Counts a connection as open until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectedPeer<'a>(&'a Budget);

/// A peer that must read its answers before the server executes more of its requests.
#[derive(Debug)]
pub(crate) struct StalledPeer<'a>(&'a Budget);

/// Pending bytes that do not count against their bound until this is dropped.
#[derive(Debug)]
pub(crate) struct PendingExemption<'a> {
    budget: &'a Budget,
    bytes: u64,
}

/// One connection's share of a [`Budget`], released on drop.
#[derive(Debug)]
pub(crate) struct Charge {
    budget: Arc<Budget>,
    bytes: u64,
}

impl Budget {
    /// A budget of `bytes_max` bytes, of which pending groups may take a quarter.
    #[must_use]
    pub fn new(bytes_max: u64) -> Self {
        Self {
            bytes_max,
            pending_bytes_max: bytes_max / PENDING_SHARE,
            has_engine_files: false,
            bytes: AtomicU64::new(0),
            pending_bytes: AtomicU64::new(0),
            exempt_bytes: AtomicU64::new(0),
            read_ahead_bytes: AtomicU64::new(0),
            finished: Notify::new(),
            connections: AtomicUsize::new(0),
            stalled_peers: AtomicUsize::new(0),
            reservations: ReservationQueues::new(bytes_max),
            #[cfg(feature = "gateway")]
            gateway_connections: tokio::sync::Semaphore::new(
                (bytes_max / 4 * 3).min(u32::MAX.into()) as usize,
            ),
            socket_buffers: Arc::default(),
        }
    }

    /// Makes connections wait sooner on a server whose records have a limit.
    pub(crate) fn beside_records(mut self, max_memory_bytes: Option<u64>) -> Self {
        let share = max_memory_bytes.unwrap_or(u64::MAX) / RECORDS_SHARE;
        self.pending_bytes_max = self.pending_bytes_max.min(share.max(PENDING_BYTES_MIN));
        self
    }

    /// Keeps the steps of connections small if the engine has files. The thread's other connections wait during a step.
    pub(crate) fn beside_engine_files(mut self, has_engine_files: bool) -> Self {
        self.has_engine_files = has_engine_files;
        self
    }

    /// Bytes of pending groups and of answers to them.
    #[must_use]
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.pending_bytes.load(Ordering::Relaxed)
    }

    /// Whether this many more bytes may be pending. Always true if none are.
    pub(crate) fn may_add_pending(&self, bytes: u64) -> bool {
        let exempt = self.exempt_bytes.load(Ordering::Relaxed);
        let pending = self.pending_bytes().saturating_sub(exempt);
        pending == 0 || pending + bytes <= self.pending_bytes_max
    }

    pub(crate) fn exempt_pending(&self, bytes: u64) -> PendingExemption<'_> {
        if bytes > 0 {
            self.exempt_bytes.fetch_add(bytes, Ordering::Relaxed);
            self.finished.notify_waiters();
        }
        PendingExemption {
            budget: self,
            bytes,
        }
    }

    pub(crate) fn add_pending(&self, bytes: u64) {
        self.pending_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn remove_pending(&self, bytes: u64) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.pending_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.finished.notify_waiters();
    }

    /// Counts more input that is read ahead. Returns `false`, and counts nothing, if it does not fit.
    pub(crate) fn add_read_ahead(&self, bytes: u64) -> bool {
        let ahead = self.read_ahead_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let all = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let fits = ahead <= self.bytes_max / READ_AHEAD_SHARE && all <= self.bytes_max;
        if !fits {
            self.remove_read_ahead(bytes);
        }
        fits
    }

    pub(crate) fn remove_read_ahead(&self, bytes: u64) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.read_ahead_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Ready when pending bytes were released after the call.
    pub(crate) fn finished(&self) -> impl Future<Output = ()> {
        self.finished.notified()
    }

    /// Whether connections may enlarge their buffers to be faster.
    pub(crate) fn is_plentiful(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) < self.pending_bytes_max.min(self.bytes_max / 16)
    }

    /// Whether a connection may read, execute and answer more before it yields. Each write wakes the client, so fewer writes save
    /// time on both sides.
    pub(crate) fn allows_large_steps(&self) -> bool {
        let has_few_stalled =
            self.stalled_peers.load(Ordering::Relaxed) <= LARGE_STEP_STALLED_PEERS_MAX;
        !self.has_engine_files
            && self.has_few_connections()
            && has_few_stalled
            && self.is_plentiful()
    }

    /// Whether connections may keep the input buffers of large steps.
    pub(crate) fn has_few_connections(&self) -> bool {
        self.connections.load(Ordering::Relaxed) <= LARGE_STEP_CONNECTIONS_MAX
    }

    /// Counts a connection as open.
    pub(crate) fn connected(&self) -> ConnectedPeer<'_> {
        self.connections.fetch_add(1, Ordering::Relaxed);
        ConnectedPeer(self)
    }

    #[inline]
    fn used_bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// The most memory that a connection's input buffer may keep between two requests.
    pub(crate) fn kept_input_bytes(&self) -> usize {
        let [plenty, some, little] = KEPT_BYTES_MAX;
        match self.used_bytes() {
            used if used <= self.bytes_max / 4 => plenty,
            used if used <= self.bytes_max / 2 => some,
            _ => little,
        }
    }

    /// The error text for a connection that needs more memory than is free.
    pub(crate) fn refusal(&self, free_bytes: u64, needed_bytes: usize) -> String {
        format!(
            "the server's memory for connections is used up: {} of {} KiB are free, and this connection needs {} KiB; try again later, \
             open fewer connections, or give the server's container more memory",
            free_bytes >> 10,
            self.bytes_max >> 10,
            needed_bytes.div_ceil(1 << 10)
        )
    }

    /// Counts a peer as stalled.
    pub(crate) fn stalled(&self) -> StalledPeer<'_> {
        self.stalled_peers.fetch_add(1, Ordering::Relaxed);
        StalledPeer(self)
    }

    /// About how many bytes of answers a connection produces at present before it writes them. They stay in memory if
    /// the peer stops reading.
    pub(crate) fn answer_bytes(&self) -> usize {
        let [few, some] = STALLED_PEERS_MAX;
        match self.stalled_peers.load(Ordering::Relaxed) {
            _ if self.allows_large_steps() => LARGE_STEP_ANSWER_BYTES,
            stalled if stalled <= few => ANSWER_BYTES,
            stalled if stalled <= some => FRAME_BYTES,
            _ => REQUEST_FRAME_BYTES,
        }
    }

    pub(crate) fn charge(self: &Arc<Self>) -> Charge {
        Charge {
            budget: self.clone(),
            bytes: 0,
        }
    }
}

impl Charge {
    fn bytes(&self) -> usize {
        self.bytes as usize
    }

    /// Records that the connection now occupies `bytes`. Returns `false` if it grew beyond the budget.
    pub(crate) fn set(&mut self, bytes: usize) -> bool {
        let (before, now) = (self.bytes, bytes as u64);
        self.bytes = now;
        if now <= before {
            if now < before {
                self.budget.bytes.fetch_sub(before - now, Ordering::Relaxed);
            }
            return true;
        }
        let more = now - before;
        self.budget.bytes.fetch_add(more, Ordering::Relaxed) + more <= self.budget.bytes_max
    }

    /// The reason for a connection that has grown beyond the budget.
    pub(crate) fn refusal(&self) -> String {
        let others_bytes = self.budget.used_bytes().saturating_sub(self.bytes);
        let free_bytes = self.budget.bytes_max.saturating_sub(others_bytes);
        self.budget.refusal(free_bytes, self.bytes())
    }

    /// Whether a connection that is closed for the budget may keep its memory until its peer has read the reason.
    pub(crate) fn may_linger(&self) -> bool {
        let all = self.budget.bytes.load(Ordering::Relaxed);
        self.bytes <= FRAME_BYTES as u64
            || all.saturating_sub(self.budget.bytes_max) <= LINGERING_BYTES_MAX
    }

    /// Like [`set`](Self::set), for a connection with many requests at a time. It may take a quarter of the budget. The last eighth
    /// of the budget is left to small connections, so that peers that do not read cannot lock them out.
    #[cfg(feature = "gateway")]
    pub(crate) fn set_within_share(&mut self, bytes: usize) -> bool {
        const SMALL_BYTES: usize = 256 << 10;
        let fits = self.set(bytes);
        let (all, max) = (
            self.budget.bytes.load(Ordering::Relaxed),
            self.budget.bytes_max,
        );
        fits && (bytes <= SMALL_BYTES || self.bytes <= max / 4 && all <= max / 8 * 7)
    }
}

impl Drop for ConnectedPeer<'_> {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for StalledPeer<'_> {
    fn drop(&mut self) {
        self.0.stalled_peers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for PendingExemption<'_> {
    fn drop(&mut self) {
        self.budget
            .exempt_bytes
            .fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn less_is_answered_at_once_the_more_peers_are_stalled() {
        let budget = Budget::new(0);
        let mut stalled: Vec<StalledPeer<'_>> = Vec::new();
        let sizes = [ANSWER_BYTES, FRAME_BYTES, REQUEST_FRAME_BYTES];
        for (peers_max, sizes) in STALLED_PEERS_MAX.into_iter().zip(sizes.windows(2)) {
            stalled.resize_with(peers_max, || budget.stalled());
            assert_eq!(budget.answer_bytes(), sizes[0]);
            stalled.push(budget.stalled());
            assert_eq!(budget.answer_bytes(), sizes[1]);
        }
        stalled.truncate(1);
        assert_eq!(budget.answer_bytes(), ANSWER_BYTES);
    }

    #[test]
    fn large_steps_need_few_connections_few_stalled_peers_plentiful_memory_and_an_engine_in_memory()
    {
        assert!(
            !Budget::new(1 << 30)
                .beside_engine_files(true)
                .allows_large_steps()
        );
        let budget = Arc::new(Budget::new(1 << 30));
        let _connected: Vec<_> = (0..LARGE_STEP_CONNECTIONS_MAX)
            .map(|_| budget.connected())
            .collect();
        let _stalled: Vec<_> = (0..LARGE_STEP_STALLED_PEERS_MAX)
            .map(|_| budget.stalled())
            .collect();
        let another = budget.connected();
        assert!(!budget.allows_large_steps());
        drop(another);
        let another = budget.stalled();
        assert!(!budget.allows_large_steps());
        drop(another);
        let mut charge = budget.charge();
        assert!(charge.set(64 << 20));
        assert!(!budget.allows_large_steps());
        drop(charge);
        assert_eq!(budget.answer_bytes(), LARGE_STEP_ANSWER_BYTES);
    }
}
