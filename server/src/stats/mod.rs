//! The server's counters. Each thread writes only its own; a reader adds them up.

mod peer_addresses;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use batchkv_protocol::{Counters, Refusal};

use batchkv_store::Usage;

use crate::stats::peer_addresses::PeerAddresses;

/// Counters of all threads, cumulative over the server's life.
#[derive(Debug)]
pub struct Stats {
    threads: Box<[ThreadStats]>,
    closed: [AtomicU64; CloseReason::ALL.len()],
    clients: Mutex<ConnectedClients>,
    /// The open connections that do not count against the limit for clients.
    pub(crate) reserved_connections: AtomicU64,
    pub(crate) addresses: PeerAddresses,
}

/// The connected clients.
#[derive(Debug, Default)]
struct ConnectedClients {
    /// Open connections of each client.
    connections: HashMap<[u8; 16], u64>,
    newest: [u8; 16],
}

/// Why the server closed a connection. The peer gets the reason in an error frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// The peer broke the protocol, or the server could not tell the outcome of a request.
    Broken,
    /// The buffers of all connections, or a pipeline whose client did not read, had reached their bound.
    Exhausted,
    /// A hello or a frame was not complete in time.
    Late,
    /// The maximum number of connections was open.
    Crowded,
    /// The process may open no more files.
    NoDescriptor,
    /// The peer had no TLS, a wrong token, or not the role that a request needs.
    NotAllowed,
}

impl CloseReason {
    /// All reasons, in the order of [`Snapshot::closed`].
    pub const ALL: [Self; 6] = [
        Self::Broken,
        Self::Exhausted,
        Self::Late,
        Self::Crowded,
        Self::NoDescriptor,
        Self::NotAllowed,
    ];

    /// The reason's name in metrics.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Broken => "broken_protocol",
            Self::Exhausted => "buffers_exhausted",
            Self::Late => "late",
            Self::Crowded => "too_many_connections",
            Self::NoDescriptor => "no_file_descriptor",
            Self::NotAllowed => "not_allowed",
        }
    }
}

/// One thread's counters, on cache lines of their own.
///
/// The owning thread writes the counters that [`add`](Self::add) changes; the dispatcher also adds to those of the first thread.
/// `OpenConnection` writes the other counters.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct ThreadStats {
    gets: AtomicU64,
    hits: AtomicU64,
    puts: AtomicU64,
    deletes: AtomicU64,
    refused: AtomicU64,
    wrong_owner: AtomicU64,
    frames: AtomicU64,
    ruled_out: AtomicU64,
    bytes_received: AtomicU64,
    bytes_sent: AtomicU64,
    pub(crate) dropped: AtomicU64,
    pub(crate) connections: AtomicU64,
    /// Those of them that have sent nothing for a while.
    pub(crate) quiet_connections: AtomicU64,
    service: [AtomicU64; SERVICE_BUCKETS],
    service_nanos: AtomicU64,
}

/// Number of buckets of [`ServiceTimes`]. The last ends at 8 s.
pub const SERVICE_BUCKETS: usize = 24;

/// The time from reading a frame until its answers were written, for all frames.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServiceTimes {
    /// Frames by time. Bucket k counts the frames below 2^k microseconds that no earlier bucket counts. The last one
    /// also counts all slower frames.
    pub buckets: [u64; SERVICE_BUCKETS],
    /// The sum of all times.
    pub nanos: u64,
}

impl ServiceTimes {
    /// The upper end of a bucket.
    #[must_use]
    pub fn bound(bucket: usize) -> Duration {
        Duration::from_micros(1 << bucket)
    }

    fn bucket(time: Duration) -> usize {
        let micros = time.as_micros();
        let bits = (u128::BITS - micros.leading_zeros()) as usize;
        bits.min(SERVICE_BUCKETS - 1)
    }

    /// The upper end of the bucket that contains the quantile `part`, 0 to 1. `None` without frames.
    #[must_use]
    pub fn reached(&self, part: f64) -> Option<Duration> {
        let frames: u64 = self.buckets.iter().sum();
        let wanted = ((frames as f64 * part).ceil() as u64).max(1);
        let mut sum = 0;
        let reached = |count: &u64| {
            sum += count;
            sum >= wanted
        };
        self.buckets.iter().position(reached).map(Self::bound)
    }
}

/// A connection's counters since its last report.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ConnectionDelta {
    pub(crate) counters: Counters,
    pub(crate) frames: u64,
    pub(crate) ruled_out: u64,
    pub(crate) bytes_received: u64,
    pub(crate) bytes_sent: u64,
}

/// The whole server's counters at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// Operations by kind and outcome.
    pub counters: Counters,
    /// Refused operations that did not reach the engine. Their group had an unsupported flag, its partition had no leader,
    /// or its outcome was not settled. The other refused operations are puts for which the engine had no memory.
    pub ruled_out: u64,
    /// Records that this server has chosen for eviction.
    pub evicted: u64,
    /// Complete frames that were used: requests, hellos and control requests.
    pub frames: u64,
    /// Connections open now.
    pub connections: u64,
    /// Bytes read from sockets.
    pub bytes_received: u64,
    /// Bytes that were written to sockets.
    pub bytes_sent: u64,
    /// Connections that ended with answers unsent or a frame unfinished, without an error frame to the peer.
    pub dropped: u64,
    /// Connections that the server closed with an error frame, by reason as in [`CloseReason::ALL`].
    pub closed: [u64; CloseReason::ALL.len()],
    /// Number of different clients with open connections.
    pub clients: u64,
    /// The id of the client that connected last; zeros before the first. The last eight bytes of a load driver's id
    /// are its run's id, little-endian.
    pub newest_client: [u8; 16],
    /// The server's time per frame.
    pub service: ServiceTimes,
    /// Connections and threads that ended in a panic. Known only after the server has stopped.
    pub panics: u64,
    /// Bytes of pending groups and of answers to them.
    pub pending_bytes: u64,
    /// Records and memory of the engine.
    pub usage: Usage,
    /// Whether the server's own memory is so full that it refuses puts, or at least the longest ones.
    pub is_memory_full: bool,
    /// The reason why the server's disk takes no writes, if there is one.
    pub disk_refusal: Option<Refusal>,
    /// The ids of the cluster's servers whose memory is full. `None` outside a cluster.
    pub full_servers: Option<Vec<u64>>,
    /// The ids of the cluster's servers whose disk is full. `None` outside a cluster.
    pub full_disks: Option<Vec<u64>>,
}

impl Snapshot {
    /// Puts that were refused because the engine had no memory for them.
    #[must_use]
    pub fn out_of_memory(&self) -> u64 {
        self.counters.refused.saturating_sub(self.ruled_out)
    }
}

impl Stats {
    /// Counters for this number of threads.
    #[must_use]
    pub fn new(threads: usize) -> Self {
        Self {
            threads: (0..threads).map(|_| ThreadStats::default()).collect(),
            closed: Default::default(),
            clients: Mutex::default(),
            reserved_connections: AtomicU64::new(0),
            addresses: PeerAddresses::default(),
        }
    }

    /// Counts a connection that the server closes for this reason.
    pub(crate) fn closed(&self, reason: CloseReason) {
        self.closed[reason as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a connection of a client until the returned guard is dropped.
    pub(crate) fn meet(self: &Arc<Self>, client: [u8; 16]) -> ClientConnection {
        let mut clients = self.clients();
        *clients.connections.entry(client).or_default() += 1;
        clients.newest = client;
        drop(clients);
        ClientConnection {
            stats: self.clone(),
            client,
        }
    }

    fn clients(&self) -> std::sync::MutexGuard<'_, ConnectedClients> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn thread(&self, index: usize) -> &ThreadStats {
        &self.threads[index]
    }

    /// The thread with the fewest active connections. Equal threads take turns: `last` got the previous connection.
    pub(crate) fn idlest(&self, last: usize) -> usize {
        // Quiet ones count a little, since they may all become active.
        const QUIET_PER_ACTIVE: u64 = 16;
        let active = |index: &usize| {
            let thread = &self.threads[*index];
            let quiet = thread.quiet_connections.load(Ordering::Relaxed);
            thread
                .connections
                .load(Ordering::Relaxed)
                .saturating_sub(quiet - quiet / QUIET_PER_ACTIVE)
        };
        (last + 1..self.threads.len())
            .chain(0..=last)
            .min_by_key(active)
            .unwrap_or(0)
    }

    /// Connections open now.
    pub(crate) fn connections(&self) -> u64 {
        self.threads
            .iter()
            .map(|thread| thread.connections.load(Ordering::Relaxed))
            .sum()
    }

    /// The sums of all threads' counters. The store's figures stay empty.
    pub(crate) fn snapshot(&self) -> Snapshot {
        let mut all = Snapshot {
            closed: std::array::from_fn(|reason| self.closed[reason].load(Ordering::Relaxed)),
            ..Snapshot::default()
        };
        let clients = self.clients();
        (all.clients, all.newest_client) = (clients.connections.len() as u64, clients.newest);
        drop(clients);
        for thread in &self.threads {
            let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
            all.counters += Counters {
                gets: read(&thread.gets),
                hits: read(&thread.hits),
                puts: read(&thread.puts),
                deletes: read(&thread.deletes),
                refused: read(&thread.refused),
                wrong_owner: read(&thread.wrong_owner),
            };
            all.frames += read(&thread.frames);
            all.ruled_out += read(&thread.ruled_out);
            all.connections += read(&thread.connections);
            all.bytes_received += read(&thread.bytes_received);
            all.bytes_sent += read(&thread.bytes_sent);
            all.dropped += read(&thread.dropped);
            for (sum, bucket) in all.service.buckets.iter_mut().zip(&thread.service) {
                *sum += read(bucket);
            }
            all.service.nanos += read(&thread.service_nanos);
        }
        all
    }
}

/// Most additions are 0, and need no atomic operation.
fn add(counter: &AtomicU64, more: u64) {
    if more != 0 {
        counter.fetch_add(more, Ordering::Relaxed);
    }
}

impl ThreadStats {
    /// Records that the answers to `frames` frames were written, `time` after the frames were read.
    pub(crate) fn served(&self, frames: u64, time: Duration) {
        add(&self.service[ServiceTimes::bucket(time)], frames);
        add(&self.service_nanos, frames * time.as_nanos() as u64);
    }

    pub(crate) fn add(&self, delta: &ConnectionDelta) {
        add(&self.gets, delta.counters.gets);
        add(&self.hits, delta.counters.hits);
        add(&self.puts, delta.counters.puts);
        add(&self.deletes, delta.counters.deletes);
        add(&self.refused, delta.counters.refused);
        add(&self.wrong_owner, delta.counters.wrong_owner);
        add(&self.frames, delta.frames);
        add(&self.ruled_out, delta.ruled_out);
        add(&self.bytes_received, delta.bytes_received);
        add(&self.bytes_sent, delta.bytes_sent);
    }
}

/// Counts a connection of a client until it is dropped.
#[derive(Debug)]
pub(crate) struct ClientConnection {
    stats: Arc<Stats>,
    client: [u8; 16],
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        let clients = &mut self.stats.clients().connections;
        if let Some(connections) = clients.get_mut(&self.client) {
            *connections -= 1;
            if *connections == 0 {
                clients.remove(&self.client);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_times_are_below_the_ends_of_their_buckets() {
        let stats = Stats::new(2);
        assert_eq!(stats.snapshot().service.reached(0.5), None);
        let micros = Duration::from_micros;
        for (thread, frames, time) in [
            (0, 97, Duration::from_nanos(900)),
            (1, 2, micros(64)),
            (1, 1, Duration::from_secs(60)),
        ] {
            stats.thread(thread).served(frames, time);
        }
        let service = stats.snapshot().service;
        assert_eq!(service.reached(0.97), Some(micros(1)));
        assert_eq!(service.reached(0.98), Some(micros(128)));
        assert_eq!(
            service.reached(1.0),
            Some(ServiceTimes::bound(SERVICE_BUCKETS - 1))
        );
        assert_eq!(service.nanos, 97 * 900 + 2 * 64_000 + 60_000_000_000);
    }
}
