//! The open snapshots of a backup. A task serves each one in throttled chunks, until it ends or is idle for too long.

use crate::mutex::Mutex;
use crate::state_machines::PartitionSnapshot;
use batchkv_consensus::SnapshotStream;
use batchkv_consensus::limits::{COPY_REST_MAX, IMPORT_IDLE_MAX};
use batchkv_store::Exportable;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

/// Minimum pause between chunks. Shorter pauses are accumulated, because a short sleep takes longer than requested.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// Receives the next chunk; `None` after the last one.
type ChunkReply = oneshot::Sender<Option<Bytes>>;

/// The snapshots that operators read from this server.
pub(super) struct Snapshots {
    /// Maximum rate in bytes a second; `None`: half of the free capacity.
    bytes_per_second: Option<u64>,
    last: AtomicU64,
    open: Arc<Mutex<OpenSnapshots>>,
}

/// The channel for chunk requests of each open snapshot, by its number.
type OpenSnapshots = BTreeMap<u64, mpsc::Sender<ChunkReply>>;

impl Snapshots {
    pub(super) fn new(bytes_per_second: Option<u64>) -> Self {
        Self {
            bytes_per_second,
            last: AtomicU64::new(0),
            open: Arc::default(),
        }
    }

    /// Starts a task that serves the snapshot until it ends; returns the snapshot's number.
    pub(super) fn open<E: Exportable>(&self, snapshot: PartitionSnapshot<E>) -> u64 {
        let number = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        let (sender, requests) = mpsc::channel(1);
        self.open.lock().insert(number, sender);
        let (open, rate) = (Arc::clone(&self.open), self.bytes_per_second);
        tokio::spawn(async move {
            serve(snapshot, requests, rate).await;
            open.lock().remove(&number);
        });
        number
    }

    /// The next chunk of a snapshot, `Some(None)` after the last one; `None` if the snapshot has ended.
    pub(super) async fn next(&self, number: u64) -> Option<Option<Bytes>> {
        let sender = self.open.lock().get(&number).cloned()?;
        let (reply, chunk) = oneshot::channel();
        sender.send(reply).await.ok()?;
        chunk.await.ok()
    }
}

async fn serve<E: Exportable>(
    mut snapshot: PartitionSnapshot<E>,
    mut requests: mpsc::Receiver<ChunkReply>,
    rate: Option<u64>,
) {
    let mut owed = Duration::ZERO;
    while let Ok(Some(reply)) = timeout(IMPORT_IDLE_MAX, requests.recv()).await {
        let began = Instant::now();
        let chunk = snapshot.next().await;
        let bytes = chunk.as_ref().map_or(0, Bytes::len);
        // The requester may have disconnected.
        let _sent = reply.send(chunk);
        if bytes == 0 {
            return;
        }
        owed += pause_after(rate, bytes, began.elapsed());
        if snapshot.is_falling_behind() {
            owed = Duration::ZERO;
        }
        if owed >= PAUSE_MIN {
            sleep(std::mem::take(&mut owed)).await;
        }
    }
}

/// How long to pause after a chunk that took `took` to produce.
fn pause_after(rate: Option<u64>, bytes: usize, took: Duration) -> Duration {
    match rate {
        None => took.min(COPY_REST_MAX),
        Some(rate) => {
            let due = Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
            due.saturating_sub(took).min(IMPORT_IDLE_MAX / 3)
        }
    }
}
