//! The memory of all connections together. `limits.rs` divides it between the buffers and the lanes.
//!
//! 1. A long request or answer waits until it has a reservation in a lane. A short one never waits.
//! 2. All other memory is charged to the buffers, after it was allocated.
//! 3. The pressure on the buffers decides whether a connection may take memory that only makes it faster. No work waits for that.
//! 4. A stalled peer is closed if others need its memory, see `Budget::stall_limit`. So is a connection that overfills the buffers.
//!
//! A peer that stops reading occupies its input, the answers of one step, its TLS session, and the socket's buffers.
//! The more peers are stalled, the less is answered at once. `socket_buffer.rs` bounds the sockets' receive buffers.
//! Their send buffers keep their size: with 16 KiB, each write to a slow reader waits 40 ms.
//!
//! | buffer | size |
//! |---|---|
//! | socket, to send | 256 KiB, of which 16 KiB unsent |
//! | socket, to receive | 16 to 192 KiB, by its use |
//! | input | 32 KiB per connection; about 128 KiB while at most 64 are open, and 256 KiB for Redis clients under low pressure |
//! | engine chunk of 64 operations | about 12 KiB per thread |
//! | answers | up to 512 KiB per thread; with short values only 288 KiB of them become resident |

pub(crate) mod answer_limit;
pub(crate) mod buffers;
pub(crate) mod connection_limit;
pub(crate) mod lanes;
pub(crate) mod limits;
pub(crate) mod reservation;
pub(crate) mod socket_buffer;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use batchkv_protocol::limits::{BUFFER_BYTES_MAX, FRAME_BYTES, REQUEST_FRAME_BYTES};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use self::lanes::Lanes;
use self::limits::{BUFFER_SIXTEENTHS, SHORT_BYTES_MAX};
use self::socket_buffer::SocketBufferPool;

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

/// The kernel's memory for the socket of a stalled peer. Control groups of version 2 count it for the container.
const STALLED_SOCKET_BYTES: u64 = 32 << 10;
/// The limit is long because a client thread with hundreds of connections may not serve one of them for over 5 s.
const STALL_TIME_MAX: Duration = Duration::from_secs(20);
const STALL_CHECK_TIME: Duration = Duration::from_secs(1);

/// Pending groups may take one part in this many of the buffers.
const PENDING_PART: u64 = 3;
/// Beside a limit for records they take at most one part in this many of it, or the second number if that is more.
const RECORDS_PART: u64 = 16;
const PENDING_BYTES_MIN: u64 = 12 << 20;

/// The memory of a server's connections.
#[derive(Debug)]
pub struct Budget {
    bytes_max: u64,
    buffer_bytes_max: u64,
    pending_bytes_max: u64,
    /// Whether the engine keeps its records in files, so that a get may wait for the disk.
    has_engine_files: bool,
    buffer_bytes: AtomicU64,
    /// Bytes of pending groups and delayed answers, which are part of `buffer_bytes`.
    pending_bytes: AtomicU64,
    /// Open connections of batchkv's and Redis' protocols.
    connections: AtomicUsize,
    stalled_peers: AtomicUsize,
    lanes: Lanes,
    /// Permits for the bytes of TLS handshakes, which may take half of the buffers.
    pub(crate) handshakes: Semaphore,
    /// Permits for the fixed bytes of HTTP and gRPC connections, which may take three quarters of the buffers.
    #[cfg(feature = "gateway")]
    pub(crate) gateway_connections: Semaphore,
    pub(crate) socket_buffers: Arc<SocketBufferPool>,
}

/// How full the buffers are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pressure {
    /// Below an eighth. Connections enlarge their buffers to be faster, and keep them.
    Low,
    /// Below a half. Connections may read ahead, and await the values of many operations at once.
    Moderate,
    /// Connections take only what their next step needs.
    High,
}

/// Counts a connection as open until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectedPeer<'a>(&'a Budget);

/// A peer that must read its answers before the server executes more of its requests.
#[derive(Debug)]
pub(crate) struct StalledPeer<'a>(&'a Budget);

/// Bytes that count among the buffers until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    budget: Arc<Budget>,
    bytes: u64,
}

impl Budget {
    /// A budget of `bytes_max`, or of [`BUFFER_BYTES_MAX`] if that is less.
    #[must_use]
    pub fn new(bytes_max: u64) -> Self {
        let bytes_max = bytes_max.min(BUFFER_BYTES_MAX);
        let buffer_bytes_max = bytes_max / 16 * BUFFER_SIXTEENTHS;
        Self {
            bytes_max,
            buffer_bytes_max,
            pending_bytes_max: buffer_bytes_max / PENDING_PART,
            has_engine_files: false,
            buffer_bytes: AtomicU64::new(0),
            pending_bytes: AtomicU64::new(0),
            connections: AtomicUsize::new(0),
            stalled_peers: AtomicUsize::new(0),
            lanes: Lanes::new(bytes_max as usize),
            handshakes: Semaphore::new(buffer_bytes_max as usize / 2),
            #[cfg(feature = "gateway")]
            gateway_connections: Semaphore::new(buffer_bytes_max as usize / 4 * 3),
            socket_buffers: Arc::default(),
        }
    }

    /// Makes connections wait sooner on a server whose records have a limit.
    pub(crate) fn beside_records(mut self, max_memory_bytes: Option<u64>) -> Self {
        let share = max_memory_bytes.unwrap_or(u64::MAX) / RECORDS_PART;
        self.pending_bytes_max = self.pending_bytes_max.min(share.max(PENDING_BYTES_MIN));
        self
    }

    /// Keeps the steps of connections small if the engine has files. The thread's other connections wait during a step.
    pub(crate) fn beside_engine_files(mut self, has_engine_files: bool) -> Self {
        self.has_engine_files = has_engine_files;
        self
    }

    pub(crate) fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// The part of the budget that is not in the lanes.
    pub(crate) fn buffer_bytes_max(&self) -> u64 {
        self.buffer_bytes_max
    }

    /// The most bytes of answers that one connection should reserve for work that it can split.
    pub(crate) fn answer_share_bytes(&self) -> usize {
        self.lanes.answer_share_bytes()
    }

    /// The longest transaction that the exclusive lane covers, and also its longest replies. One longest value always fits.
    #[cfg(feature = "resp")]
    pub(crate) fn transaction_bytes_max(&self) -> usize {
        let one_value_bytes = batchkv_protocol::limits::FRAME_BYTES_MAX + SHORT_BYTES_MAX;
        (self.bytes_max as usize / limits::TRANSACTION_PART).max(one_value_bytes)
    }

    #[cfg(feature = "gateway")]
    pub(crate) fn new_share(&self) -> Arc<lanes::Share> {
        Arc::new(self.lanes.new_share())
    }

    /// Bytes of pending groups and delayed answers.
    #[must_use]
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.pending_bytes.load(Relaxed)
    }

    /// Whether a connection that has pending bytes may add this many more. Otherwise it first waits for its own.
    pub(crate) fn may_add_pending(&self, bytes: u64) -> bool {
        self.pending_bytes() + bytes <= self.pending_bytes_max
    }

    pub(crate) fn add_pending(&self, bytes: u64) {
        self.pending_bytes.fetch_add(bytes, Relaxed);
        self.buffer_bytes.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn remove_pending(&self, bytes: u64) {
        self.buffer_bytes.fetch_sub(bytes, Relaxed);
        self.pending_bytes.fetch_sub(bytes, Relaxed);
    }

    #[inline]
    pub(crate) fn pressure(&self) -> Pressure {
        match self.bytes_with_sockets() {
            bytes if bytes < self.buffer_bytes_max / 8 => Pressure::Low,
            bytes if bytes < self.buffer_bytes_max / 2 => Pressure::Moderate,
            _ => Pressure::High,
        }
    }

    #[inline]
    fn bytes_with_sockets(&self) -> u64 {
        let stalled_peers = self.stalled_peers.load(Relaxed) as u64;
        self.buffer_bytes.load(Relaxed) + stalled_peers * STALLED_SOCKET_BYTES
    }

    /// The last eighth of the buffers is left to short requests, so that peers that do not read cannot lock them out.
    fn shared_bytes_max(&self) -> u64 {
        self.buffer_bytes_max / 8 * 7
    }

    /// Whether a connection may read, execute and answer more before it yields. Each write wakes the client, so fewer writes save
    /// time on both sides.
    pub(crate) fn allows_large_steps(&self) -> bool {
        !self.has_engine_files
            && self.has_few_connections()
            && self.stalled_peers.load(Relaxed) <= LARGE_STEP_STALLED_PEERS_MAX
            && self.pressure() == Pressure::Low
    }

    /// Whether connections may keep the input buffers of large steps.
    pub(crate) fn has_few_connections(&self) -> bool {
        self.connections.load(Relaxed) <= LARGE_STEP_CONNECTIONS_MAX
    }

    /// Counts a connection as open.
    pub(crate) fn connected(&self) -> ConnectedPeer<'_> {
        self.connections.fetch_add(1, Relaxed);
        ConnectedPeer(self)
    }

    /// The error text for a connection that needs more memory than is free.
    pub(crate) fn refusal(&self, free_bytes: u64, needed_bytes: usize) -> String {
        format!(
            "the server's memory for connections is used up: {} of {} KiB are free, and this connection needs {} KiB; try again later, \
             open fewer connections, or give the server's container more memory",
            free_bytes >> 10,
            self.buffer_bytes_max >> 10,
            needed_bytes.div_ceil(1 << 10)
        )
    }

    /// Counts a peer as stalled.
    pub(crate) fn stalled(&self) -> StalledPeer<'_> {
        self.stalled_peers.fetch_add(1, Relaxed);
        StalledPeer(self)
    }

    /// Call it when a peer stalls. It is ready when that peer must be closed: after a second if the buffers are nearly full,
    /// and after [`STALL_TIME_MAX`] if it `has_reservation` while others wait in a lane.
    pub(crate) async fn stall_limit(&self, has_reservation: bool) {
        let began = Instant::now();
        loop {
            sleep(STALL_CHECK_TIME).await;
            let blocks_others = has_reservation && self.lanes.have_waiters();
            if self.bytes_with_sockets() > self.shared_bytes_max()
                || blocks_others && began.elapsed() >= STALL_TIME_MAX
            {
                return;
            }
        }
    }

    /// About how many bytes of answers a connection produces at present before it writes them. They stay in memory if
    /// the peer stops reading.
    pub(crate) fn answer_bytes(&self) -> usize {
        let [few, some] = STALLED_PEERS_MAX;
        match self.stalled_peers.load(Relaxed) {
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
    pub(crate) fn bytes(&self) -> usize {
        self.bytes as usize
    }

    /// Records that the owner now occupies `bytes`. Returns `false` if it has grown, and the buffers are too full for that.
    pub(crate) fn set(&mut self, bytes: usize) -> bool {
        let budget = &self.budget;
        let before = std::mem::replace(&mut self.bytes, bytes as u64);
        if self.bytes <= before {
            if self.bytes < before {
                budget.buffer_bytes.fetch_sub(before - self.bytes, Relaxed);
            }
            return true;
        }
        let more = self.bytes - before;
        budget.buffer_bytes.fetch_add(more, Relaxed) + more <= self.all_bytes_max()
    }

    /// The bytes of all buffers up to which a charge of this size may grow.
    fn all_bytes_max(&self) -> u64 {
        if self.bytes() <= SHORT_BYTES_MAX {
            self.budget.buffer_bytes_max
        } else {
            self.budget.shared_bytes_max()
        }
    }

    /// The reason for a connection that has grown too much.
    pub(crate) fn refusal(&self) -> String {
        let others_bytes = self
            .budget
            .buffer_bytes
            .load(Relaxed)
            .saturating_sub(self.bytes);
        let free_bytes = self.all_bytes_max().saturating_sub(others_bytes);
        self.budget.refusal(free_bytes, self.bytes())
    }

    /// Whether a connection that is closed for its memory may keep this charge until its peer has read the reason.
    pub(crate) fn may_linger(&self) -> bool {
        self.bytes() <= SHORT_BYTES_MAX
            || self.budget.buffer_bytes.load(Relaxed) <= self.budget.buffer_bytes_max
    }
}

impl Drop for ConnectedPeer<'_> {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Relaxed);
    }
}

impl Drop for StalledPeer<'_> {
    fn drop(&mut self) {
        self.0.stalled_peers.fetch_sub(1, Relaxed);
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

    #[tokio::test(start_paused = true)]
    async fn stalled_peers_whose_sockets_fill_the_buffers_are_closed_after_a_second() {
        let budget = Budget::new(16 << 20);
        let mut stalled = Vec::from_iter((0..196).map(|_| budget.stalled()));
        let limit = tokio::time::timeout(Duration::from_secs(3600), budget.stall_limit(false));
        assert!(limit.await.is_err());
        stalled.push(budget.stalled());
        let began = Instant::now();
        budget.stall_limit(false).await;
        assert_eq!(began.elapsed().as_secs(), 1);
    }

    #[test]
    fn the_last_eighth_of_the_buffers_is_left_to_short_requests() {
        let budget = Arc::new(Budget::new(16 << 20));
        let mut others = budget.charge();
        assert!(others.set(49 << 17));
        assert!(!budget.charge().set(SHORT_BYTES_MAX + 1));
        assert!(budget.charge().set(SHORT_BYTES_MAX));
    }

    #[test]
    fn large_steps_need_few_connections_few_stalled_peers_low_pressure_and_an_engine_in_memory() {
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
