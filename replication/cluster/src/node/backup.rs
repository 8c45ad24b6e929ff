//! Backup: snapshots of partitions for operators, and the version counter that a cluster needs when it is restored from
//! them.
//!
//! 1. A snapshot contains everything that was acknowledged before the request, and is the state at one entry of the
//!    partition's log.
//! 2. The operator reads it in chunks. Between chunks the server pauses, as it does when it copies partitions to
//!    members.
//! 3. A snapshot that is no longer read ends after a timeout: its operator is presumed gone.

use super::Node;
use super::admin::refused;
use crate::mutex::Mutex;
use crate::proposal::Proposal;
use crate::state_machines::{PartitionSnapshot, ProposalContext};
use batchkv_consensus::limits::{COPY_REST_MAX, IMPORT_IDLE_MAX};
use batchkv_consensus::{LeaderCheck, SnapshotStream};
use batchkv_protocol::operator::OperatorAnswer;
use batchkv_store::Exportable;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

/// Minimum pause between chunks. Shorter pauses are accumulated, because a short sleep takes longer than requested.
const REST_MIN: Duration = Duration::from_millis(5);

/// Receives the next chunk; `None` after the last one.
type ChunkReply = oneshot::Sender<Option<Bytes>>;

/// The snapshots that operators read from this server.
pub(super) struct Snapshots {
    /// Maximum rate in bytes a second; `None`: half of the free capacity.
    bytes_per_second: Option<u64>,
    last: AtomicU64,
    open: Arc<Mutex<Open>>,
}

/// The channel for chunk requests of each open snapshot, by its number.
type Open = BTreeMap<u64, mpsc::Sender<ChunkReply>>;

impl Snapshots {
    pub(super) fn new(bytes_per_second: Option<u64>) -> Self {
        Self {
            bytes_per_second,
            last: AtomicU64::new(0),
            open: Arc::default(),
        }
    }

    /// Starts a task that serves the snapshot until it ends; returns the snapshot's number.
    fn open<E: Exportable>(&self, snapshot: PartitionSnapshot<E>) -> u64 {
        let number = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        let (ask, asked) = mpsc::channel(1);
        self.open.lock().insert(number, ask);
        let (open, rate) = (Arc::clone(&self.open), self.bytes_per_second);
        tokio::spawn(async move {
            serve(snapshot, asked, rate).await;
            open.lock().remove(&number);
        });
        number
    }

    /// The next chunk of a snapshot, `Some(None)` after the last one; `None` if the snapshot has ended.
    async fn next(&self, number: u64) -> Option<Option<Bytes>> {
        let ask = self.open.lock().get(&number).cloned()?;
        let (reply, chunk) = oneshot::channel();
        ask.send(reply).await.ok()?;
        chunk.await.ok()
    }
}

async fn serve<E: Exportable>(
    mut snapshot: PartitionSnapshot<E>,
    mut asked: mpsc::Receiver<ChunkReply>,
    rate: Option<u64>,
) {
    let mut owed = Duration::ZERO;
    while let Ok(Some(reply)) = timeout(IMPORT_IDLE_MAX, asked.recv()).await {
        let began = Instant::now();
        let chunk = snapshot.next().await;
        let bytes = chunk.as_ref().map_or(0, Bytes::len);
        // The requester may have disconnected.
        let _told = reply.send(chunk);
        if bytes == 0 {
            return;
        }
        owed += rest(rate, bytes, began.elapsed());
        if snapshot.is_falling_behind() {
            owed = Duration::ZERO;
        }
        if owed >= REST_MIN {
            sleep(std::mem::take(&mut owed)).await;
        }
    }
}

/// How long to pause after a chunk that took `took` to produce.
fn rest(rate: Option<u64>, bytes: usize, took: Duration) -> Duration {
    match rate {
        None => took.min(COPY_REST_MAX),
        Some(rate) => {
            let due = Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
            due.saturating_sub(took).min(IMPORT_IDLE_MAX / 3)
        }
    }
}

impl<E: Exportable, P: ProposalContext> Node<E, P> {
    /// Begins a snapshot of a partition that this server leads.
    pub(super) async fn begin_snapshot(&self, partition: u32) -> OperatorAnswer {
        let group = match self.led(partition) {
            Ok(group) => group,
            Err(answer) => return *answer,
        };
        // Earlier leaders may have acknowledged entries that are not applied here yet.
        let applied = match group.read_point(LeaderCheck::Confirm).await {
            Ok(point) => group.wait_applied(point).await,
            Err(error) => Err(error),
        };
        if let Err(error) = applied {
            return refused(error.to_string());
        }
        let replica = self
            .shared
            .groups
            .with(partition, |running| running.replica.clone());
        let snapshot = match replica {
            Some(replica) => replica.snapshot().await,
            None => None,
        };
        match snapshot {
            Some(snapshot) => OperatorAnswer::Snapshot {
                snapshot: self.shared.snapshots.open(snapshot),
            },
            None => refused(format!("partition {partition} has just left this server")),
        }
    }

    /// The next chunk of a snapshot that was begun on this server.
    pub(super) async fn next_chunk(&self, snapshot: u64) -> OperatorAnswer {
        match self.shared.snapshots.next(snapshot).await {
            Some(Some(chunk)) if chunk.is_empty() => refused(
                "the partition was written to faster than its snapshot was read, or has left this server"
                    .to_owned(),
            ),
            Some(chunk) => {
                let bytes = chunk.map(Vec::from).unwrap_or_default();
                let crc = crc32c::crc32c(&bytes);
                OperatorAnswer::Chunk { crc, bytes }
            }
            None => refused(format!("snapshot {snapshot} has ended: begin another")),
        }
    }

    /// Makes a partition that this server leads assign only versions above `version`.
    pub(super) async fn raise_versions(&self, partition: u32, version: u64) -> OperatorAnswer {
        let group = match self.led(partition) {
            Ok(group) => group,
            Err(answer) => return *answer,
        };
        let raise = match (Proposal::RaiseVersions { version }).encode() {
            Ok(raise) => raise,
            Err(error) => return refused(error.to_string()),
        };
        match group.propose(raise.into(), None).await {
            Ok(_) => OperatorAnswer::Done,
            Err(error) => refused(error.to_string()),
        }
    }
}
